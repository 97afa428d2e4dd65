//! The defaults and limits that a pool, or one of its classes, applies to the runs that are submitted to it.

use crate::duration::format_exact;
use crate::resources::{Need, Resources};
use crate::stall::{StallAction, StallRule};
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Values for the settings of a run, as defaults or as limits. `None` means no default, or no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RunValues {
    /// The time limit of an attempt.
    pub time: Option<Millis>,
    pub priority: Option<u8>,
    /// Whether the run may be preempted. As a limit, `Some(true)` refuses protected runs, and `Some(false)` allows
    /// them.
    pub preemptible: Option<bool>,
    /// The vCPUs for each GPU of a run. Runs without GPUs leave this many to each GPU of a node.
    pub cpus_per_gpu: Option<u32>,
    /// The memory for each GPU of a run. Runs without GPUs leave this much to each GPU of a node.
    pub memory_mib_per_gpu: Option<u64>,
    /// The stall rule for a run whose GPUs are idle. As a limit, a job may only choose a rule that acts as early or
    /// earlier.
    pub on_idle_gpus: Option<StallRule>,
    /// The memory for each vCPU of a run. As a default, `memory_mib_per_gpu` takes precedence.
    #[serde(default)]
    pub memory_mib_per_cpu: Option<u64>,
    /// The GPUs of all members of a gang together, or of one element. This is only a limit.
    #[serde(default)]
    pub gpus: Option<u32>,
    /// The members of a gang. This is only a limit.
    #[serde(default)]
    pub nodes: Option<u32>,
    /// The grace period. A period beyond the limit is shortened instead of refused.
    #[serde(default)]
    pub grace: Option<Millis>,
    /// What becomes of a preempted run. This is only a default, and the present one holds for all runs.
    #[serde(default)]
    pub on_preemption: Option<PreemptionAction>,
}

/// What becomes of a run that is preempted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreemptionAction {
    Requeue,
    /// The run fails, as with Slurm's `PreemptMode=CANCEL`.
    Fail,
}

impl PreemptionAction {
    /// Returns the action as a pool file has it.
    pub const fn name(self) -> &'static str {
        match self {
            PreemptionAction::Requeue => "requeue",
            PreemptionAction::Fail => "fail",
        }
    }
}

impl RunValues {
    /// Returns these values, with those of `other` in place of the missing ones.
    #[doc(hidden)]
    pub fn or(self, other: RunValues) -> RunValues {
        RunValues {
            time: self.time.or(other.time),
            priority: self.priority.or(other.priority),
            preemptible: self.preemptible.or(other.preemptible),
            cpus_per_gpu: self.cpus_per_gpu.or(other.cpus_per_gpu),
            memory_mib_per_gpu: self.memory_mib_per_gpu.or(other.memory_mib_per_gpu),
            on_idle_gpus: self.on_idle_gpus.or(other.on_idle_gpus),
            memory_mib_per_cpu: self.memory_mib_per_cpu.or(other.memory_mib_per_cpu),
            gpus: self.gpus.or(other.gpus),
            nodes: self.nodes.or(other.nodes),
            grace: self.grace.or(other.grace),
            on_preemption: self.on_preemption.or(other.on_preemption),
        }
    }

    /// Returns the values that exceed `limits`. All others are `None`.
    fn find_excess(self, limits: RunValues) -> RunValues {
        fn exceeds<T: Ord + Copy>(value: Option<T>, limit: Option<T>) -> Option<T> {
            value.filter(|value| limit.is_some_and(|limit| *value > limit))
        }
        RunValues {
            time: exceeds(self.time, limits.time),
            priority: exceeds(self.priority, limits.priority),
            preemptible: self.preemptible.filter(|value| !value && limits.preemptible == Some(true)),
            cpus_per_gpu: exceeds(self.cpus_per_gpu, limits.cpus_per_gpu),
            memory_mib_per_gpu: exceeds(self.memory_mib_per_gpu, limits.memory_mib_per_gpu),
            on_idle_gpus: self
                .on_idle_gpus
                .filter(|rule| limits.on_idle_gpus.is_some_and(|max| is_laxer(rule, &max))),
            memory_mib_per_cpu: exceeds(self.memory_mib_per_cpu, limits.memory_mib_per_cpu),
            gpus: exceeds(self.gpus, limits.gpus),
            nodes: exceeds(self.nodes, limits.nodes),
            grace: exceeds(self.grace, limits.grace),
            on_preemption: None,
        }
    }

    /// Returns these values, with each one that exceeds `limits` replaced by the limit.
    #[doc(hidden)]
    pub fn clamp_to(self, limits: RunValues) -> RunValues {
        let excess = self.find_excess(limits);
        let lowered = RunValues {
            time: excess.time.and(limits.time),
            priority: excess.priority.and(limits.priority),
            preemptible: excess.preemptible.and(limits.preemptible),
            cpus_per_gpu: excess.cpus_per_gpu.and(limits.cpus_per_gpu),
            memory_mib_per_gpu: excess.memory_mib_per_gpu.and(limits.memory_mib_per_gpu),
            on_idle_gpus: excess.on_idle_gpus.and(limits.on_idle_gpus),
            memory_mib_per_cpu: excess.memory_mib_per_cpu.and(limits.memory_mib_per_cpu),
            gpus: excess.gpus.and(limits.gpus),
            nodes: excess.nodes.and(limits.nodes),
            grace: excess.grace.and(limits.grace),
            on_preemption: None,
        };
        lowered.or(self)
    }

    /// Treats `self` as limits, and describes the first one that `values` exceed, and how to comply. Returns `None` if
    /// none is exceeded. A time of [`Millis::NEVER`] means no time limit.
    pub fn describe_violation(&self, values: RunValues) -> Option<String> {
        let excess = values.find_excess(*self);
        if let Some((time, max)) = excess.time.zip(self.time) {
            let asked = if time == Millis::NEVER { "no time limit".into() } else { format_exact(time.0) };
            Some(format!(
                "allows a run time of at most {}, and it asks for {asked}; lower its time limit",
                format_exact(max.0)
            ))
        } else if let Some((priority, max)) = excess.priority.zip(self.priority) {
            Some(format!("allows a priority of at most {max}, and it asks for {priority}; lower `priority`"))
        } else if excess.preemptible.is_some() {
            Some("allows only preemptible runs; remove `preemptible: false`".into())
        } else if let Some((cpus, max)) = excess.cpus_per_gpu.zip(self.cpus_per_gpu) {
            Some(format!("allows at most {max} CPUs for each GPU, and it asks for {cpus}; lower `cpus`"))
        } else if let Some((memory, max)) = excess.memory_mib_per_gpu.zip(self.memory_mib_per_gpu) {
            Some(format!(
                "allows at most {max} MiB of memory for each GPU, and it asks for {memory} MiB; lower `memory`"
            ))
        } else if let Some((memory, max)) = excess.memory_mib_per_cpu.zip(self.memory_mib_per_cpu) {
            Some(format!(
                "allows at most {max} MiB of memory for each CPU, and it asks for {memory} MiB; lower `memory`, or \
                 raise `cpus`"
            ))
        } else if let Some((nodes, max)) = excess.nodes.zip(self.nodes) {
            Some(format!(
                "limits the nodes of one run to {max}, and it asks for {nodes}; lower `instance_count`"
            ))
        } else if let Some((gpus, max)) = excess.gpus.zip(self.gpus) {
            Some(format!(
                "limits the GPUs of one run to {max}, and it may get {gpus}; ask for fewer with `gpus`"
            ))
        } else {
            let max = format_exact(excess.on_idle_gpus.and(self.on_idle_gpus)?.after.0);
            Some(format!(
                "acts on GPUs that are idle for {max}, and a job cannot relax that; remove `on_idle_gpus`"
            ))
        }
    }

    /// Returns the values that a run has. `time` is its time limit, where 0 means none.
    #[doc(hidden)]
    pub fn of_run(need: Need, priority: u8, is_protected: bool, time: Option<Millis>) -> RunValues {
        let part = need.on(&Resources::default());
        // Per-GPU defaults are rounded up for a fraction of a GPU, so convert an amount to the lowest rate that rounds
        // up to it.
        let per_gpu = |amount: u64| {
            let rate = amount.checked_sub(1)?.saturating_mul(1000).checked_div(part.gpu_milli.into())?;
            Some(rate.saturating_add(1))
        };
        RunValues {
            time: Some(time.filter(|time| time.0 > 0).unwrap_or(Millis::NEVER)),
            priority: Some(priority),
            preemptible: Some(!is_protected),
            cpus_per_gpu: per_gpu(part.vcpu.into()).map(|cpus| u32::try_from(cpus).unwrap_or(u32::MAX)),
            memory_mib_per_gpu: per_gpu(part.memory_mib),
            memory_mib_per_cpu: Some(part.memory_mib.div_ceil(part.vcpu.max(1).into())),
            ..RunValues::default()
        }
    }
}

/// Returns whether `rule` lets a run keep idle GPUs for longer than `limit` does.
fn is_laxer(rule: &StallRule, limit: &StallRule) -> bool {
    let restarts = |rule: &StallRule| match rule.action {
        StallAction::Fail => 0,
        StallAction::Restart => u32::from(rule.max_restarts),
        StallAction::Report => u32::MAX,
    };
    rule.after > limit.after || restarts(rule) > restarts(limit)
}

/// The people who may use a class, besides operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClassAccess {
    /// The teams whose members may use the class.
    pub teams: BTreeSet<String>,
    pub users: BTreeSet<String>,
}

/// The defaults and limits of a pool or a class. Operators get the defaults, but are exempt from the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunRules {
    pub defaults: RunValues,
    pub limits: RunValues,
}

impl RunRules {
    /// Returns whether there is neither a default nor a limit.
    pub fn is_empty(&self) -> bool {
        *self == RunRules::default()
    }

    /// Returns the effective rules of `class` in a pool whose rules are `self`.
    ///
    /// Values that the class does not set are inherited from the pool. Where an inherited value contradicts the class,
    /// the class wins.
    #[must_use]
    pub fn with_class(self, class: &RunRules) -> RunRules {
        let limits = class.limits.or(class.defaults.find_excess(self.limits)).or(self.limits);
        RunRules { defaults: class.defaults.or(self.defaults.clamp_to(limits)), limits }
    }

    /// Returns the CPUs and memory that runs without GPUs must leave for each GPU of a node, or `None` if the rules set
    /// no such amount.
    pub fn find_share_of_gpu(&self) -> Option<Resources> {
        let RunValues { cpus_per_gpu, memory_mib_per_gpu, .. } = self.defaults.or(self.limits);
        let share = Resources {
            vcpu: cpus_per_gpu.unwrap_or(0),
            memory_mib: memory_mib_per_gpu.unwrap_or(0),
            gpu_milli: 0,
        };
        (share != Resources::default()).then_some(share)
    }
}

/// Returns the resources that all runs without GPUs together may use on a node of size `capacity`, if each of its GPUs
/// needs `share`.
pub fn find_spare_capacity(capacity: &Resources, share: &Resources) -> Resources {
    let gpus = capacity.gpu_milli / 1000;
    Resources {
        vcpu: capacity.vcpu.saturating_sub(share.vcpu.saturating_mul(gpus)),
        memory_mib: capacity.memory_mib.saturating_sub(share.memory_mib.saturating_mul(gpus.into())),
        gpu_milli: 0,
    }
}
