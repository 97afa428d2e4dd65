//! Divides a job of a given total size into equal instances.

use tidegate_scheduler::resources::Resources;

use super::super::RowRule;

pub(crate) const ROUNDED: RowRule =
    RowRule("its size cannot be divided by its nodes; each node counts with the larger part");
pub(crate) const NOTHING: RowRule = RowRule("it asks for no processor and no GPU");

/// The size of a job as a trace states it, summed over all the job's nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) nodes: Option<u32>,
    pub(crate) cpus: u32,
    pub(crate) gpus: u32,
    pub(crate) memory_mib: u64,
}

/// Equal instances that together have the size of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Instances {
    pub(crate) count: u32,
    pub(crate) needs: Resources,
    /// Whether the instances were rounded up, so that together they are larger than the job.
    pub(crate) rounded: bool,
}

impl Size {
    /// Divides the job into equal instances.
    ///
    /// If the number of nodes is unknown, each instance takes the largest number of GPUs, up to `node_gpus`, that
    /// divides the job's GPUs evenly. If the number of CPUs is unknown, each GPU counts with one.
    pub(crate) fn divide(&self, node_gpus: u32) -> Result<Instances, RowRule> {
        let cpus = if self.cpus == 0 { self.gpus } else { self.cpus };
        if cpus == 0 {
            return Err(NOTHING);
        }
        let whole = |each: &u32| self.gpus.is_multiple_of(*each);
        let count = match self.nodes.filter(|nodes| *nodes > 0) {
            Some(nodes) => nodes,
            None if self.gpus <= node_gpus => 1,
            None => self.gpus / (1..=node_gpus.clamp(1, 1024)).rev().find(whole).unwrap_or(1),
        };
        let needs = Resources {
            vcpu: cpus.div_ceil(count),
            memory_mib: self.memory_mib.div_ceil(u64::from(count)),
            gpu_milli: self.gpus.div_ceil(count).saturating_mul(1000),
        };
        let rounded = !cpus.is_multiple_of(count) || !self.gpus.is_multiple_of(count);
        Ok(Instances { count, needs, rounded })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn divide(nodes: Option<u32>, cpus: u32, gpus: u32) -> (u32, u32, u32, bool) {
        let parts = Size { nodes, cpus, gpus, memory_mib: 0 }.divide(8).unwrap();
        (parts.count, parts.needs.vcpu, parts.needs.gpu_milli, parts.rounded)
    }

    #[test]
    fn gpus_are_divided_evenly_over_eight_gpu_nodes() {
        assert_eq!(divide(None, 0, 4), (1, 4, 4000, false));
        assert_eq!(divide(None, 0, 64), (8, 8, 8000, false));
        assert_eq!(divide(None, 0, 12), (2, 6, 6000, false));
        assert_eq!(divide(None, 22, 11), (11, 2, 1000, false));
    }

    #[test]
    fn a_known_number_of_nodes_is_kept() {
        assert_eq!(divide(Some(2), 16, 0), (2, 8, 0, false));
        assert_eq!(divide(Some(4), 10, 0), (4, 3, 0, true));
        assert_eq!(Size::default().divide(8), Err(NOTHING));
    }
}
