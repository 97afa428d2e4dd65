//! Types for the free capacity of each GPU of a node, sets of GPUs, and the GPUs that a run needs.

use serde::{Deserialize, Serialize};

/// The free capacity of each GPU of a node, in thousandths of a GPU and in device order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Gpus {
    count: u8,
    free: [u16; Gpus::COUNT],
}

/// A set of a node's GPUs: bit `n` stands for device `n`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Devices(u16);

/// The GPUs that one element needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GpuNeed {
    None,
    /// Part of one GPU, in thousandths from 1 to 999.
    Share(u16),
    /// Whole GPUs that no other run shares.
    Whole(u8),
}

impl GpuNeed {
    /// Returns the number of GPUs needed, and the thousandths needed of each.
    #[inline]
    pub fn parts(self) -> (usize, u16) {
        match self {
            GpuNeed::None => (0, 0),
            GpuNeed::Share(milli) => (1, milli),
            GpuNeed::Whole(count) => (count.into(), Gpus::WHOLE),
        }
    }

    /// Returns the total need, in thousandths of a GPU.
    #[inline]
    pub fn milli(self) -> u32 {
        let (count, each) = self.parts();
        count as u32 * u32::from(each)
    }
}

impl Devices {
    /// The empty set.
    pub const NONE: Devices = Devices(0);
    /// Every device that a node can have.
    pub const ALL: Devices = Devices(u16::MAX);

    /// Returns all devices of a node with `count` GPUs.
    #[inline]
    pub fn first(count: usize) -> Devices {
        Devices::one(count).map_or(Devices::ALL, |next| Devices(next.0 - 1))
    }

    /// Returns the set that contains only device `n`, or `None` if `n` is too large for any node.
    #[inline]
    pub fn one(n: usize) -> Option<Devices> {
        (n < Gpus::COUNT).then(|| Devices(1 << n))
    }

    /// Returns the devices that are in either set.
    #[must_use]
    #[inline]
    pub fn union(self, other: Devices) -> Devices {
        Devices(self.0 | other.0)
    }

    /// Returns the devices that are in both sets.
    #[must_use]
    #[inline]
    pub fn intersection(self, other: Devices) -> Devices {
        Devices(self.0 & other.0)
    }

    /// Returns the devices that are not in `other`.
    #[must_use]
    #[inline]
    pub fn difference(self, other: Devices) -> Devices {
        Devices(self.0 & !other.0)
    }

    /// Returns whether every device in this set is also in `other`.
    #[inline]
    pub fn is_subset(self, other: Devices) -> bool {
        self.difference(other).is_empty()
    }

    /// Returns whether the set has no device.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the number of devices.
    #[inline]
    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Returns whether the set contains the device number `device`.
    #[inline]
    pub fn contains(self, device: usize) -> bool {
        Devices::one(device).is_some_and(|one| self.0 & one.0 != 0)
    }

    /// Returns an iterator over the device numbers, in ascending order.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let first = left.trailing_zeros();
            // Clear the lowest bit.
            left &= left.checked_sub(1)?;
            Some(first as usize)
        })
    }
}

/// Collects device numbers into a set, ignoring numbers that are too large for any node.
impl FromIterator<usize> for Devices {
    fn from_iter<I: IntoIterator<Item = usize>>(devices: I) -> Devices {
        devices.into_iter().filter_map(Devices::one).fold(Devices::NONE, Devices::union)
    }
}

impl Gpus {
    /// The maximum number of GPUs that a node may have.
    pub const COUNT: usize = 16;
    /// The free thousandths of an unused GPU.
    pub const WHOLE: u16 = 1000;

    /// Creates a `Gpus` from the free thousandths of each GPU. Returns `None` if there are more than `Gpus::COUNT`
    /// values, or one exceeds 1000.
    #[inline]
    pub fn new(free: &[u16]) -> Option<Gpus> {
        let mut gpus = Gpus { count: free.len() as u8, ..Gpus::default() };
        gpus.free.get_mut(..free.len())?.copy_from_slice(free);
        free.iter().all(|free| *free <= Gpus::WHOLE).then_some(gpus)
    }

    /// Creates `count` unused GPUs. Returns `None` if `count` exceeds `Gpus::COUNT`.
    #[inline]
    pub fn idle(count: usize) -> Option<Gpus> {
        Gpus::new([Gpus::WHOLE; Gpus::COUNT].get(..count)?)
    }

    /// Returns the free thousandths of each GPU, in device order.
    #[inline]
    pub fn free(&self) -> &[u16] {
        &self.free[..self.count.into()]
    }

    /// Returns the free thousandths of all GPUs together.
    #[inline]
    pub fn milli(&self) -> u32 {
        self.free().iter().map(|free| u32::from(*free)).sum()
    }

    /// Returns the number of GPUs that have at least `each` thousandths free, and the sum of their free thousandths.
    #[inline]
    pub fn with(&self, each: u16) -> (usize, u32) {
        let with = self.free().iter().filter(|free| **free >= each);
        with.fold((0, 0), |(count, milli), free| (count + 1, milli + u32::from(*free)))
    }

    /// Returns the first device with exactly `level` thousandths free, or `None` if there is none.
    #[inline]
    pub fn at_level(&self, level: u16) -> Option<Devices> {
        Devices::one(self.free().iter().position(|free| *free == level)?)
    }

    /// Returns the first `count` unused devices, or `None` if there are fewer.
    #[inline]
    pub fn unused(&self, count: usize) -> Option<Devices> {
        let unused = (0..self.free().len()).filter(|device| self.free[*device] == Gpus::WHOLE).take(count);
        let (found, devices) = unused.fold((0, 0), |(found, bits), device| (found + 1, bits | 1 << device));
        (found == count).then_some(Devices(devices))
    }

    /// Returns the free capacity after `need` is taken from `devices`. Returns `None` if `need` does not fit, or the
    /// number of devices does not match it.
    #[inline]
    pub fn minus(mut self, need: GpuNeed, devices: Devices) -> Option<Gpus> {
        self.change(need, devices, |free, each| free.checked_sub(each))?;
        Some(self)
    }

    /// Returns the free capacity after `need` is given back to `devices`. Returns `None` if `need` cannot have been
    /// taken from them.
    #[inline]
    pub fn plus(mut self, need: GpuNeed, devices: Devices) -> Option<Gpus> {
        self.change(need, devices, |free, each| free.checked_add(each).filter(|free| *free <= Gpus::WHOLE))?;
        Some(self)
    }

    /// Returns the free capacity with `devices` counted as full.
    #[doc(hidden)]
    #[inline]
    pub fn without(mut self, devices: Devices) -> Gpus {
        devices.iter().for_each(|device| self.free[device] = 0);
        self
    }

    /// Sorts the GPUs, the fullest first, so that nodes compare equal if only the order of their GPUs differs.
    #[doc(hidden)]
    #[inline]
    pub fn sorted(mut self) -> Gpus {
        self.free[..self.count.into()].sort_unstable();
        self
    }

    fn change(
        &mut self,
        need: GpuNeed,
        devices: Devices,
        to: impl Fn(u16, u16) -> Option<u16>,
    ) -> Option<()> {
        let (count, each) = need.parts();
        if devices.0.count_ones() as usize != count {
            return None;
        }
        for n in devices.iter() {
            let free = self.free[..self.count.into()].get_mut(n)?;
            *free = to(*free, each)?;
        }
        Some(())
    }
}

impl std::fmt::Debug for Gpus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.free())
    }
}
