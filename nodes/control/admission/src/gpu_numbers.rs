//! Finds jobs that do not use their GPUs as their authors expect.

use tidegate_os::env_vars::PET_NNODES;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::resources::Need;
use tidegate_spec::{CommandJob, torchrun};
use tidegate_wire::usage::LONE_TRAINING;

const VARIABLE: &str = "CUDA_VISIBLE_DEVICES";

/// Returns the most GPUs that a run sees, or `None` if that is the number of its node's, or if the job names none.
fn count_visible_gpus(job: &CommandJob, submit: &Submit) -> Option<u32> {
    let requested = job.resources.as_ref().and_then(|resources| resources.gpus);
    let optional = submit.settings.has_optional_gpu.then_some(1);
    requested.map(|gpus| gpus.milli().div_ceil(1000)).or(optional)
}

/// Describes the fault if the job's `CUDA_VISIBLE_DEVICES` names a GPU beyond those of the run.
pub(crate) fn find_unheld_gpu(job: &CommandJob, submit: &Submit) -> Option<String> {
    let gpus = count_visible_gpus(job, submit)?;
    let value = job.environment_variables.get(VARIABLE)?.to_text();
    let mut numbers = value.split(',').filter_map(|entry| entry.trim().parse::<u32>().ok());
    let beyond = numbers.find(|number| *number >= gpus)?;
    Some(format!(
        "{VARIABLE} names GPU {beyond}, which the run would not see: the numbers count from 0 within the run's own GPUs, and \
         it holds {gpus}; remove the variable, or ask for more with --gpus"
    ))
}

/// Returns a warning if the job's command sets `CUDA_VISIBLE_DEVICES` to numbers.
///
/// A node translates the job's variable to the run's own GPUs, but cannot do that for one that the command sets.
pub(crate) fn gpu_warning(job: &CommandJob, submit: &Submit) -> Option<String> {
    count_visible_gpus(job, submit)?;
    let mut set = job.command.split(VARIABLE).skip(1).filter_map(|rest| rest.strip_prefix('='));
    if set.any(|value| value.trim_start_matches(['"', '\'']).starts_with(|c: char| c.is_ascii_digit())) {
        if job.tidegate.slurm.is_some() {
            return Some(format!(
                "the script sets {VARIABLE} to GPUs of the machine, which other jobs may have; remove that line. Only the tasks \
                 of `srun` get the job's own GPUs in any case"
            ));
        }
        return Some(format!(
            "the command sets {VARIABLE} to GPUs of the machine, which other runs may have; remove it, or set it with --env or in \
             `environment_variables`, where the numbers count within the run's own GPUs"
        ));
    }
    None
}

/// Returns a warning if the job has requirements for its GPUs, but requests none.
pub(crate) fn warn_if_no_gpu(submit: &Submit) -> Option<String> {
    let has_no_gpu = matches!(submit.need, Need::Part(part) if part.gpu_milli == 0);
    (has_no_gpu && !submit.settings.gpus.is_empty()).then(|| {
        "the run would get no GPU, because `gpu_memory` and `same_gpu_model` do not ask for one; add --gpus or `resources.gpus`"
            .to_owned()
    })
}

/// Returns a warning if the job has several nodes, but its `torchrun` expects one.
pub(crate) fn warn_if_training_alone(job: &CommandJob) -> Option<String> {
    let is_alone = job.instance_count() > 1
        && torchrun::script_trains_alone(&job.command)
        && !job.command.contains(PET_NNODES)
        && !job.environment_variables.contains_key(PET_NNODES);
    is_alone.then(|| LONE_TRAINING.to_owned())
}
