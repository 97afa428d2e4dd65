//! Reduces the CPUs and memory of a GPU job to fit the VM size that its GPUs select.
//!
//! A trace records the resources that a job was given, which are mostly its share of some other server.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tidegate_scheduler::resources::Resources;

use super::{Workload, WorkloadJob};
use crate::scenario::PricedSize;
use crate::summary::text::number;

/// The CPUs and memory that a job with GPUs may keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutTo {
    /// The share of the node that comes with the job's GPUs, so that the job leaves no other GPU of the node unusable.
    ShareOfGpus,
    /// Everything that the job had, if any of the sizes can hold that.
    WholeNode,
}

impl Workload {
    /// Returns the workload with each GPU job reduced to fit `sizes`, or `None` if no job changes.
    pub fn cut_for(&self, sizes: &[&PricedSize], limit: CutTo) -> Option<Workload> {
        let mut of_shape = BTreeMap::new();
        let mut cuts = Vec::new();
        for (at, job) in self.jobs.iter().enumerate().filter(|(_, job)| job.needs.gpu_milli > 0) {
            let needs = of_shape.entry((job.needs, &job.gpu_model)).or_insert_with(|| cut(job, sizes, limit));
            cuts.extend(needs.filter(|needs| *needs != job.needs).map(|needs| (at, needs)));
        }
        let (deepest, kept) =
            *cuts.iter().max_by_key(|(at, kept)| self.jobs[*at].needs.dominant_part(kept))?;
        let mut workload = self.clone();
        workload.reading.cuts = Some(format!(
            "The CPUs or memory of {} of {} runs were cut to what comes with their GPUs, at most from {} to {}.",
            number(cuts.len() as f64),
            number(self.jobs.len() as f64),
            format_needs(&self.jobs[deepest].needs),
            format_needs(&kept)
        ));
        for (at, needs) in cuts {
            workload.jobs[at].needs = needs;
        }
        Some(workload)
    }
}

/// Returns the resources that `job` keeps on the size that suits it best, or `None` if no size has enough GPUs.
fn cut(job: &WorkloadJob, sizes: &[&PricedSize], limit: CutTo) -> Option<Resources> {
    let gpus = job.needs.gpu_milli.div_ceil(1000);
    let on = |size: &&PricedSize| {
        let Resources { vcpu, memory_mib, gpu_milli } = size.capacity;
        let of_node = Some(gpu_milli / 1000).filter(|of_node| *of_node >= gpus)?;
        let spare = if limit == CutTo::ShareOfGpus { of_node - gpus } else { 0 };
        let share = |all: u64| (all.saturating_mul((of_node - spare).into()) / u64::from(of_node)).max(1);
        let kept = Resources {
            vcpu: job.needs.vcpu.min(share(vcpu.into()) as u32),
            memory_mib: job.needs.memory_mib.min(share(memory_mib)),
            ..job.needs
        };
        let model = size.matches(job.gpu_model.as_deref());
        Some((model, Reverse(spare), Reverse(job.needs.dominant_part(&kept)), kept))
    };
    sizes.iter().filter_map(on).max().map(|(.., kept)| kept)
}

fn format_needs(needs: &Resources) -> String {
    match needs.memory_mib {
        0 => format!("{} vCPU", needs.vcpu),
        mib => format!("{} vCPU and {} GiB", needs.vcpu, number(mib.div_ceil(1024) as f64)),
    }
}
