//! The free capacity of a node, and how tasks change it.

use super::{Devices, GpuModel, GpuNeed, Gpus, TaskShape};

/// The free capacity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FreeCapacity {
    /// The free CPU, in the same unit that the caller uses for [`TaskShape::cpu`].
    pub cpu: u64,
    pub memory_mib: u64,
    pub gpus: Gpus,
    /// GPU model, if it is known.
    pub model: Option<GpuModel>,
}

impl FreeCapacity {
    /// Returns `true` if a task of `shape` fits.
    pub fn fits(&self, shape: &TaskShape) -> bool {
        let (count, each) = shape.gpu.parts();
        shape.cpu <= self.cpu
            && shape.memory_mib <= self.memory_mib
            && shape.models.accept(self.model)
            && (count == 0 || self.gpus.with(each).0 >= count)
    }

    /// Returns the number of tasks of `shape` that fit at the same time.
    pub fn times(&self, shape: &TaskShape) -> u32 {
        if !shape.models.accept(self.model) {
            return 0;
        }
        let part = |have: u64, want: u64| have.checked_div(want).unwrap_or(u64::MAX);
        let free = self.gpus.free().iter();
        let by_gpu = match shape.gpu {
            GpuNeed::None => u64::MAX,
            GpuNeed::Share(milli) => free.map(|free| u64::from(free / milli)).sum(),
            GpuNeed::Whole(count) => {
                part(free.filter(|free| **free == Gpus::WHOLE).count() as u64, count.into())
            }
        };
        let min = part(self.cpu, shape.cpu).min(part(self.memory_mib, shape.memory_mib)).min(by_gpu);
        u32::try_from(min).unwrap_or(u32::MAX)
    }

    /// Returns the devices for a task that shares no GPU, which are the first unused ones. Returns `None` if there are
    /// too few, or if `need` is a share of a GPU.
    pub fn unshared(&self, need: GpuNeed) -> Option<Devices> {
        match need {
            GpuNeed::None => Some(Devices::default()),
            GpuNeed::Whole(count) => self.gpus.unused(count.into()),
            GpuNeed::Share(_) => None,
        }
    }

    /// Returns the capacity that remains after placing a task of `shape` on `devices`, or `None` if the task does not
    /// fit there.
    pub fn minus(&self, shape: &TaskShape, devices: Devices) -> Option<FreeCapacity> {
        Some(FreeCapacity {
            cpu: self.cpu.checked_sub(shape.cpu)?,
            memory_mib: self.memory_mib.checked_sub(shape.memory_mib)?,
            gpus: self.gpus.minus(shape.gpu, devices)?,
            model: shape.models.accept(self.model).then_some(self.model)?,
        })
    }

    /// Returns the free capacity after a task of `shape` has left `devices`, or `None` if the task cannot have held
    /// them.
    pub fn plus(&self, shape: &TaskShape, devices: Devices) -> Option<FreeCapacity> {
        Some(FreeCapacity {
            cpu: self.cpu.checked_add(shape.cpu)?,
            memory_mib: self.memory_mib.checked_add(shape.memory_mib)?,
            gpus: self.gpus.plus(shape.gpu, devices)?,
            model: self.model,
        })
    }

    /// Returns the distinct placements of a task of `shape`, each as its devices and the remaining capacity. A task
    /// that shares a GPU has one placement for each distinct free amount, the fullest device first.
    pub fn ways<'a>(&'a self, shape: &'a TaskShape) -> impl Iterator<Item = (Devices, FreeCapacity)> + 'a {
        let mut min = self.fits(shape).then_some(shape.gpu.parts().1);
        std::iter::from_fn(move || {
            let from = min.take()?;
            let devices = match shape.gpu {
                GpuNeed::None | GpuNeed::Whole(_) => self.unshared(shape.gpu)?,
                GpuNeed::Share(_) => {
                    let level = self.gpus.free().iter().copied().filter(|free| *free >= from).min()?;
                    min = level.checked_add(1);
                    self.gpus.at_level(level)?
                }
            };
            Some((devices, self.minus(shape, devices)?))
        })
    }

    /// Returns a normal form that is equal for all nodes that are interchangeable for placement.
    pub(super) fn canonical(&self) -> FreeCapacity {
        FreeCapacity { gpus: self.gpus.sorted(), ..*self }
    }
}
