//! Marks the commands that take a GPU of the server's own machine without having asked for one.

use crate::once_cache::OnceCache;
use crate::target_pool::target_pool;
use crate::wanted_gpus::WantedGpus;
use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_spec::{CommandJob, RunPurpose};

/// Caches by workspace and pool whether the pool gives out GPUs that were not requested.
pub(crate) type OptionalGpuPools = OnceCache<(String, Option<String>), bool>;

/// Returns whether a GPU is optional for `submit`, which must already be fitted to its pool.
pub(crate) async fn has_optional_gpu(
    controller: &Controller,
    known: &OptionalGpuPools,
    job: &CommandJob,
    submit: &Submit,
) -> Result<bool, Stopping> {
    if !leaves_gpus_open(job, submit) {
        return Ok(false);
    }
    let question = (submit.workspace.clone(), submit.pool.clone());
    let (workspace, pool) = question.clone();
    let gives = move |core: &Core| {
        let state = core.state();
        target_pool(state, &workspace, pool.as_deref()).is_some_and(|(id, _)| state.gives_optional_gpus(id))
    };
    let fetch = || async move {
        // Spare the servers without GPUs a read of the state.
        let has_gpus =
            controller.catalogue().find(THIS_MACHINE).is_ok_and(|size| size.capacity.gpu_milli > 0);
        if has_gpus { controller.read(gives).await } else { Ok(false) }
    };
    known.get(question, fetch).await
}

/// Returns whether `job` is a command for part of one node that says nothing about GPUs. A batch script has said "none",
/// as under Slurm. Deployments and sessions do not end, so no other run could wait for their GPU.
fn leaves_gpus_open(job: &CommandJob, submit: &Submit) -> bool {
    let names_gpus = job.resources.as_ref().is_some_and(|resources| resources.gpus.is_some())
        || !WantedGpus::of(&submit.settings).is_empty();
    let is_command =
        job.tidegate.slurm.is_none() && !job.is_session() && job.resolve_purpose() != RunPurpose::Endpoint;
    let is_part_of_one_node = matches!(submit.need, Need::Part(_))
        && submit.scheduling.gang.is_none()
        && submit.scheduling.serverless.is_none();
    !names_gpus && is_command && is_part_of_one_node
}
