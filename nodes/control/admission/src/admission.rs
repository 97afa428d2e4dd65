//! The state and the configuration that all admissions of one server share.

use crate::data::rules::DataRules;
use crate::error::AdmissionError;
use crate::shares::{budgets, on_thread};
use std::sync::Arc;
use tidegate_controller::Controller;
use tidegate_os::erased::erase;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::gpu_record::GpuRecord;
use tidegate_spec::OutsideAccess;

/// The part of the server's configuration that applies to jobs.
#[derive(Clone)]
pub struct AdmissionConfig {
    /// The GPUs that the server's own machine offers, as they were at its start.
    pub own_gpus: Vec<GpuRecord>,
    /// Searches the server's own machine for the tools that build environments.
    pub local_tools: Arc<dyn Fn() -> BuildTools + Send + Sync>,
    /// The addresses for which this server has local content.
    pub outside: OutsideAccess,
    /// The hosts and folders that workspaces may name.
    pub data: DataRules,
    /// The largest local file that is stored for an input, in bytes.
    pub file_limit: u64,
    /// The largest local directory that is stored for an input, in bytes.
    pub folder_limit: u64,
}

/// The service that admits jobs and assets on one controller.
pub struct Admission {
    pub(crate) controller: Controller,
    pub(crate) config: AdmissionConfig,
}

impl Admission {
    pub fn new(controller: Controller, config: AdmissionConfig) -> Admission {
        Admission { controller, config }
    }
}

/// Runs work that computes or waits for a disk on another thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AdmissionError> + Send + 'static,
) -> Result<T, AdmissionError> {
    on_thread(&budgets::THREADS, erase(work)).await?.restore()
}

/// Runs `work` that waits for another host on another thread. Such work has a separate budget, so that it does not use
/// up the few threads that compute.
pub(crate) async fn run_transfer<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdmissionError> {
    Ok(on_thread(&budgets::TRANSFERS, erase(work)).await?.restore())
}
