//! The kinds of node in a pool, and which of them can hold a job.

use tidegate_scheduler::gpu_model::{self, GpuMatch};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::resources::Resources;

use crate::scenario::{PlannedGpu, PlannedMachine, PlannedPool, PricedSize, Scenario};
use crate::workload::WorkloadJob;

/// The nodes of a pool that have the same size and the same GPUs.
#[derive(Debug)]
pub(super) struct EqualNodes<'a> {
    pub(super) size: &'a PricedSize,
    pub(super) count: u64,
    gpus: Vec<PlannedGpu>,
}

/// A job's requirements for the GPUs of a pool of machines. The default accepts any GPU.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GpuWish<'a> {
    pub(super) model: Option<&'a str>,
    pub(super) memory_mib: u64,
}

impl<'a> EqualNodes<'a> {
    /// Groups the nodes that `pool` can have by size and GPUs.
    pub(super) fn group(scenario: &'a Scenario, pool: &PlannedPool) -> Vec<EqualNodes<'a>> {
        if !pool.has_machines() {
            let of_size = |size| {
                let gpus = PlannedMachine::default().list_gpus(size);
                EqualNodes { size, count: pool.max_nodes.into(), gpus }
            };
            return scenario.size(&pool.size).map(of_size).into_iter().collect();
        }
        let mut kinds: Vec<EqualNodes<'a>> = Vec::new();
        for (machine, size) in scenario.list_machines(pool) {
            let gpus = machine.list_gpus(size);
            match kinds.iter_mut().find(|kind| kind.size.name == size.name && kind.gpus == gpus) {
                Some(kind) => kind.count += 1,
                None => kinds.push(EqualNodes { size, count: 1, gpus }),
            }
        }
        kinds
    }

    /// Returns the number of instances of `job` that fit on one node of this group, if each instance requires `needs`
    /// and GPUs that match `wish`.
    pub(super) fn count_instances(&self, job: &WorkloadJob, needs: &Resources, wish: GpuWish<'_>) -> u64 {
        let mut capacity = self.size.capacity;
        if wish.model.is_some() || wish.memory_mib > 0 {
            let is_suitable = |gpu: &&PlannedGpu| {
                wish.model.is_none_or(|wanted| gpu_model::matches(&gpu.model, gpu.memory_mib, wanted))
                    && gpu_model::has_memory(&gpu.model, gpu.memory_mib, wish.memory_mib)
            };
            capacity.gpu_milli = self.gpus.iter().filter(is_suitable).count() as u32 * 1000;
            if capacity.gpu_milli == 0 {
                return 0;
            }
        }
        let count = capacity.times(needs);
        if job.whole_node { count.min(1) } else { count }
    }
}

/// Chooses the GPU requirements of `job` for the nodes in `kinds`: the job's own GPU model if the nodes can hold the
/// job on it, or else the most similar model.
///
/// A job from a trace may have run on other hardware, so any model is accepted if none is similar.
pub(super) fn choose_gpus<'a>(kinds: &'a [EqualNodes<'_>], job: &'a WorkloadJob) -> GpuWish<'a> {
    let any = GpuWish { model: None, memory_mib: job.gpu_memory_mib };
    let Some(wanted) = job.find_requested_model().filter(|wanted| wanted.len() <= agreed::LABEL_BYTES) else {
        return any;
    };
    let is_held = |model: &&str| {
        let wish = GpuWish { model: Some(model), ..any };
        let counts =
            kinds.iter().map(|kind| kind.count_instances(job, &job.needs, wish).saturating_mul(kind.count));
        counts.fold(0, u64::saturating_add) >= job.instances.into()
    };
    let find_nearest = || {
        let models = kinds.iter().flat_map(|kind| &kind.gpus).map(|gpu| gpu.model.as_str());
        let compared = models.map(|model| (gpu_model::compare(wanted, model), model));
        let near = compared.filter(|(nearness, model)| *nearness > GpuMatch::Other && is_held(model));
        near.max().map(|(_, model)| model)
    };
    GpuWish { model: Some(wanted).filter(is_held).or_else(find_nearest), ..any }
}
