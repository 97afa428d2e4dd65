//! Gives a job the defaults of its pool or class, and checks it against their limits.

use crate::duration::format_exact;
use crate::job::{DEFAULT_GRACE, Submit};
use crate::resources::{Need, Resources};
use crate::run_rules::{RunRules, RunValues};

/// The priority of a job that states none.
const DEFAULT_PRIORITY: u8 = 50;

/// Fills in the settings that a job does not state, and checks the limits unless the job `is_exempt`.
///
/// Returns [a description](RunValues::describe_violation) of the first limit that the job exceeds, if any.
#[must_use]
pub(super) fn apply_rules(
    rules: &RunRules,
    node_size: &Resources,
    submit: &mut Submit,
    is_exempt: bool,
) -> Option<String> {
    let limits = if is_exempt { RunValues::default() } else { rules.limits };

    // The limits on time and on idle GPUs also act as defaults, and the default priority is lowered to its limit. Otherwise
    // they would refuse every job that does not set the value.
    let mut implied = RunValues::default();
    implied.time = limits.time;
    implied.priority = Some(DEFAULT_PRIORITY);
    implied.on_idle_gpus = limits.on_idle_gpus;
    apply_defaults(rules.defaults.or(implied.clamp_to(limits)), submit);

    // Measure the job as it now stands. An elastic run counts with its maximum size.
    let mut values = RunValues::of_run(
        submit.need,
        submit.priority,
        submit.scheduling.protected,
        submit.settings.find_time_limit(),
    );
    values.on_idle_gpus = submit.settings.stall_rules.as_ref().and_then(|rules| rules.idle_gpus);
    let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
    let members = submit.settings.elasticity.map_or(members, |range| range.max);
    values.nodes = Some(members);
    // The limit is on whole GPUs of all members together, and needs are in thousandths of a GPU.
    values.gpus = Some(submit.need.on(node_size).gpu_milli.saturating_mul(members).div_ceil(1000));

    if let Some(max) = limits.time.filter(|max| submit.settings.is_service && values.time > Some(*max)) {
        // A deployment has no time limit that its user could lower.
        return Some(format!(
            "allows a run time of at most {}, and a deployment asks for no time limit; choose a pool without \
             `limits.time`, or ask an operator to deploy it",
            format_exact(max.0)
        ));
    }
    limits.describe_violation(values)
}

/// Gives `submit` each of the `defaults` for which the job states no value.
fn apply_defaults(defaults: RunValues, submit: &mut Submit) {
    if let Some(time) = defaults.time
        && submit.settings.find_time_limit().is_none()
    {
        submit.settings.attempts.time_limit = Some(time);

        // A deadline is checked against the job's own estimate, so use the time limit as the estimate only if there is
        // no deadline.
        if submit.scheduling.deadline.is_none() {
            submit.scheduling.expected_time.get_or_insert(time);
        }
    }

    // These fields always have a value, so `stated` tells whether the job chose one that equals the built-in default.
    if submit.priority == DEFAULT_PRIORITY && !submit.settings.stated.priority {
        submit.priority = defaults.priority.unwrap_or(DEFAULT_PRIORITY);
    }
    if defaults.preemptible == Some(false) && !submit.settings.stated.preemptible {
        submit.scheduling.protected = true;
    }
    if submit.grace == DEFAULT_GRACE && !submit.settings.stated.grace {
        submit.grace = defaults.grace.unwrap_or(DEFAULT_GRACE);
    }

    // A job that asks for part of a node has 0 for what it does not state. Derive vCPUs and memory from its GPUs, which are in
    // thousandths, and otherwise memory from the vCPUs.
    if let Need::Part(part) = &mut submit.need {
        let for_gpus = |each: u64| each.saturating_mul(part.gpu_milli.into()).div_ceil(1000);
        let vcpu = for_gpus(defaults.cpus_per_gpu.unwrap_or(0).into());
        let memory_mib = for_gpus(defaults.memory_mib_per_gpu.unwrap_or(0));
        if part.vcpu == 0 {
            part.vcpu = u32::try_from(vcpu).unwrap_or(u32::MAX);
        }
        if part.memory_mib == 0 {
            part.memory_mib = memory_mib;
        }
        if part.memory_mib == 0 {
            part.memory_mib = defaults.memory_mib_per_cpu.unwrap_or(0).saturating_mul(part.vcpu.into());
        }
    }

    if let Some(rule) = defaults.on_idle_gpus {
        submit.settings.stall_rules.get_or_insert_default().idle_gpus.get_or_insert(rule);
    }
}
