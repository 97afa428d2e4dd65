//! Gives a batch script more CPUs where its pool says so, as Slurm's `DefCpuPerGPU` and `MaxMemPerCPU` do.

use crate::target_pool::target_pool;
use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::Core;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::resources::Need;
use tidegate_spec::CommandJob;

/// Raises the CPUs of a script that names GPUs but no CPUs, or more memory than its CPUs may have. The core would take them
/// as stated.
pub(crate) async fn raise_script_cpus(
    controller: &Controller,
    user: &str,
    job: &CommandJob,
    submit: &mut Submit,
) -> Result<(), Stopping> {
    let Need::Part(mut part) = submit.need else { return Ok(()) };
    let takes_default = part.gpu_milli > 0 && job.has_implied_cpus();
    if !(takes_default || part.memory_mib > 0) || submit.scheduling.serverless.is_some() {
        return Ok(());
    }
    let mut own = submit.clone();
    own.settings.owner = Some(user.to_owned());
    let find_rules = move |core: &Core| {
        let (id, _) = target_pool(core.state(), &own.workspace, own.pool.as_deref())?;
        Some(core.state().find_job_rules(id, &own))
    };
    let Some(rules) = controller.read(find_rules).await? else { return Ok(()) };

    if let Some(per_gpu) = rules.defaults.cpus_per_gpu.filter(|_| takes_default) {
        let vcpu = per_gpu.saturating_mul(part.gpu_milli).div_ceil(1000).max(part.vcpu);
        if job.environment_variables.contains_key("SLURM_MEM_PER_CPU") {
            part.memory_mib = (part.memory_mib / u64::from(part.vcpu.max(1))).saturating_mul(vcpu.into());
        }
        part.vcpu = vcpu;
    }
    if let Some(per_cpu) = rules.limits.memory_mib_per_cpu.filter(|max| *max > 0) {
        part.vcpu = part.vcpu.max(u32::try_from(part.memory_mib.div_ceil(per_cpu)).unwrap_or(u32::MAX));
    }
    submit.need = Need::Part(part);
    Ok(())
}
