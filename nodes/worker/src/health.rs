//! Checks whether a machine that joined can execute runs. A machine with a full disk or a dead GPU fails each run within
//! seconds, so it would always be free for the next one.

mod disk;
mod gpu;
mod operator;

use std::{path::PathBuf, sync::Arc};

use crate::link::Cache;
use disk::DiskCheck;
use gpu::GpuCheck;
pub use operator::HealthCheckSettings;
pub(crate) use operator::{CheckOccasion, OperatorCheck};

/// The checks of one node.
#[derive(Debug)]
pub(crate) struct HealthChecks {
    disk: DiskCheck,
    gpu: GpuCheck,
    /// Emptied before the disk counts as full.
    cache: Cache,
    /// The operator's check, which runs before and after each attempt instead of at intervals.
    pub(crate) operator: Option<Arc<OperatorCheck>>,
}

impl HealthChecks {
    /// `keep_free` is the least space in bytes that a run needs to start, and `gpus` the number that the machine must have
    /// within its limits.
    pub(crate) fn new(
        folder: PathBuf,
        keep_free: u64,
        gpus: usize,
        limits: crate::gpus::GpuLimits,
        cache: Cache,
        operator: Option<OperatorCheck>,
    ) -> Self {
        let operator = operator.map(Arc::new);
        Self { disk: DiskCheck::new(folder, keep_free), gpu: GpuCheck::new(gpus, limits), cache, operator }
    }

    /// Makes all checks. Returns why no run can start here.
    pub(crate) async fn run(&mut self) -> Option<String> {
        let was_full = self.disk.is_full();
        let mut problem = self.disk.find_problem();
        // Empty the cache only when the disk becomes full: each time makes runs in preparation fetch their contents again.
        if problem.is_some() && !was_full {
            if let Err(error) = self.cache.clear().await {
                tracing::warn!(%error, "the disk is nearly full, and the cache cannot be emptied");
            }
            problem = self.disk.find_problem();
        }
        match problem {
            Some(problem) => Some(problem),
            None => self.gpu.clone().check().await,
        }
    }
}
