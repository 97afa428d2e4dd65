//! Determines which settings of a run come from its pool.

use crate::live_view::LiveRun;
use std::collections::BTreeMap;
use tidegate_reconcile::runs::restored_job::find_default_time;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::stall::StallAction;
use tidegate_scheduler::time::Millis;
use tidegate_spec::CommandJob;

/// Lists, by key, the settings that `job` does not state and that its pool provides.
///
/// `run set` can change the time limit and the priority, so those are listed only while they equal the pool's values.
pub(super) fn list_defaults(run: &LiveRun, job: &CommandJob) -> BTreeMap<String, String> {
    let (defaults, limits) = (run.rules.defaults, run.rules.limits);
    let format_time = |time: Millis| span(time.0 as f64 / 1000.0);
    let part = run.need.on(&Resources::default());
    let stated = job.resources.clone().unwrap_or_default();
    let is_raised = |amount: u64, stated: u64| part.gpu_milli > 0 && amount > stated;
    let stated_memory = stated.memory.map_or(0, |memory| memory.mib());
    let has_priority = !job.states_priority()
        && run.priority != job.priority()
        && [defaults.priority, limits.priority].contains(&Some(run.priority));
    let idle_rule = run.settings.stall_rules.as_ref().and_then(|rules| rules.idle_gpus);
    let idle_rule =
        idle_rule.filter(|_| job.tidegate.on_idle_gpus.is_none() && run.gpu_milli > 0).map(|rule| {
            let action = match rule.action {
                StallAction::Report => "report",
                StallAction::Restart => "restart",
                StallAction::Fail => "fail",
            };
            format!("{action} after {}", format_time(rule.after))
        });
    let is_exclusive = job.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.exclusive);
    let has_cpus = is_raised(part.vcpu.into(), stated.cpus.unwrap_or(0).into()) && !is_exclusive;
    let is_per_cpu = defaults.memory_mib_per_cpu.is_some() && part.memory_mib > stated_memory;
    let has_memory = (is_per_cpu || is_raised(part.memory_mib, stated_memory)) && !is_exclusive;
    let all = [
        ("time", find_default_time(run, job).map(format_time)),
        ("priority", has_priority.then(|| run.priority.to_string())),
        ("preemptible", (run.protected && job.tidegate.preemptible.is_none()).then(|| "false".to_owned())),
        ("cpus", has_cpus.then(|| part.vcpu.to_string())),
        ("memory", has_memory.then(|| tidegate_api::LimitRaise::format_memory(part.memory_mib))),
        ("on_idle_gpus", idle_rule),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}
