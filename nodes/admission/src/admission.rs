//! What all admissions of one server share.

use crate::data::rules::DataRules;
use crate::error::AdmissionError;
use std::sync::Arc;
use tidegate_controller::Controller;
use tidegate_os::erased::erase;
use tidegate_spec::OutsideAccess;
use tokio::sync::Semaphore;

/// Bytes of memory for all stored folder trees that are decoded at the same time.
pub(crate) const TREE_MEMORY: usize = 192 << 20;

/// What the server's configuration says about jobs.
#[derive(Clone, Debug)]
pub struct AdmissionConfig {
    /// The model of the GPUs in the pool `this-machine`, if it is known.
    pub gpu_model: Option<String>,
    /// The addresses for which this server has local content.
    pub outside: OutsideAccess,
    /// The hosts and folders that workspaces may name.
    pub data: DataRules,
    /// The largest local file that is stored for an input, in bytes.
    pub file_limit: u64,
    /// The same for a folder.
    pub folder_limit: u64,
}

/// Admits jobs on one controller.
pub struct Admission {
    pub(crate) controller: Controller,
    pub(crate) config: AdmissionConfig,
    pub(crate) tree_memory: Arc<Semaphore>,
}

impl Admission {
    pub fn new(controller: Controller, config: AdmissionConfig) -> Admission {
        Admission { controller, config, tree_memory: Arc::new(Semaphore::new(TREE_MEMORY)) }
    }
}

/// Runs work that waits for a disk or a registry on another thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AdmissionError> + Send + 'static,
) -> Result<T, AdmissionError> {
    tokio::task::spawn_blocking(erase(work)).await.map_err(AdmissionError::internal)?.restore()
}
