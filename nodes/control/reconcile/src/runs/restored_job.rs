//! Restores the job of a run, of which the core keeps some settings and history the rest.

use super::live::LiveRun;
use crate::error::{ReconcileResult, internal};
use tidegate_api::RunSettings;
use tidegate_scheduler::time::Millis;
use tidegate_spec::{CommandJob, DedicatedAfter, HourlyPrice, MAX_VM_SIZES};
use tidegate_store::ContentAddress;

/// Returns the job that is stored in `body`, with the settings that only the core keeps added back.
pub fn restore_command(run: &LiveRun, body: &[u8]) -> ReconcileResult<CommandJob> {
    let mut job = CommandJob::from_json_bytes(body).map_err(internal)?;
    let settings = RunSettings::from(&run.settings);
    job.tidegate.code_times =
        run.settings.attempts.code_times.map(|blob| ContentAddress::Blob(blob.into()).to_string());
    job.tidegate.keep_files = settings.keep_files.and_then(|bytes| format!("{bytes}B").parse().ok());
    for path in settings.scratch {
        if !job.tidegate.scratch.contains(&path) {
            job.tidegate.scratch.push(path);
        }
    }
    job.tidegate.class = settings.class;
    job.tidegate.partitions = settings.partitions;
    // These requirements include those that were translated from a batch script's constraint.
    job.tidegate.require.extend(settings.require);
    job.tidegate.machines = settings.machines;
    job.tidegate.exclude_machines = settings.exclude_machines;
    job.tidegate.distinct_machines =
        (settings.distinct_machines && job.tidegate.slurm.is_none()).then_some(true);
    if job.tidegate.slurm.is_some() && run.gang.is_some() {
        job.resources.get_or_insert_default().instance_count = Some(run.count);
    }
    job.tidegate.cross_bookings = settings.cross_bookings;
    if let Some(mib) = settings.gpu_memory_mib {
        job.tidegate.gpu_memory = Some(format!("{mib}Mi").parse().map_err(internal)?);
    }
    if settings.same_gpu_model {
        job.tidegate.same_gpu_model = Some(true);
    }
    // Omit a time limit that was the pool's default, because the copy may go to a pool with a different default.
    if let Some(timeout) = settings.timeout.filter(|_| find_default_time(run, &job).is_none()) {
        job.limits.get_or_insert_default().timeout = Some(timeout);
    }
    // The addresses are left out, because every reader sees this job and anyone may repeat it.
    if let Some(events) = run.settings.notifications.as_ref().and_then(|own| own.events.as_ref()) {
        job.tidegate.notify =
            if events.is_empty() { vec!["none".to_owned()] } else { events.iter().cloned().collect() };
    }
    if run.settings.survives_silence {
        job.tidegate.on_disconnect = Some(tidegate_spec::OnDisconnect::Continue);
    }
    restore_rental_keys(run, &mut job);
    Ok(job)
}

fn restore_rental_keys(run: &LiveRun, job: &mut CommandJob) {
    let settings = &run.settings;
    let is_implied = job.find_resume_arguments().is_some();
    job.tidegate.resumes = settings.resumes.filter(|resumes| !(*resumes && is_implied));
    if let Some(time) = settings.dedicated_after_time {
        job.tidegate.dedicated_after = Some(DedicatedAfter::Waiting(time.0 / 1000));
    }
    if run.stated_sizes.is_empty() {
        return;
    }

    // The core keeps the offers and the bound, and not which key has led to them. A copy must not rent what its original
    // could not, so any list that the job can have named is restored.
    job.tidegate.max_price = settings.price_bound.max.map(HourlyPrice);
    if job.instance_type().is_none() && run.stated_sizes.len() <= MAX_VM_SIZES {
        job.tidegate.vm_sizes = run.stated_sizes.iter().cloned().collect();
    }
}

/// Returns the run's time limit if it comes from the pool.
pub fn find_default_time(run: &LiveRun, job: &CommandJob) -> Option<Millis> {
    let is_stated = job.limits.is_some_and(|limits| limits.timeout.is_some());
    let of_pool = run.rules.defaults.time.or(run.rules.limits.time);
    of_pool.filter(|_| !is_stated && run.settings.attempts.time_limit == of_pool)
}
