//! Scheduling settings of pools and runs, as clients set them.

use crate::booking::PersonalBookingLimits;
use crate::gpu_record::GpuPolicy;
use crate::limits::agreed;
use crate::names::check_name;
use crate::partition::{PoolPartition, TeamRules};
use crate::refusal::{Refusal, check_limit};
use crate::resources::{Tier, VmSize};
use crate::run_rules::{ClassAccess, RunRules};
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The policy by which a pool shares its nodes between runs. By default short runs are backfilled, and no run is
/// stopped for another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolPolicy {
    pub backfill: Backfill,
    pub preemption: Preemption,
    /// The time for which a run must have been running before it can be stopped for another run.
    pub min_run_time: Millis,
    /// The number of nodes to keep in addition to those in use, within `max_instances`.
    pub headroom: u32,
    /// Pools of the workspace that take waiting runs when this pool can get no node, in order of preference.
    pub fallbacks: Vec<String>,
}

/// The settings of a pool that `PoolSettings` has no field for. Start from the default,
/// since later releases add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PoolOptions {
    /// The time that a run waits before it may move to one of the pool's [fallbacks](PoolPolicy::fallbacks).
    #[serde(default)]
    pub fallback_after: Millis,
    /// The defaults and limits for runs. A change affects later submissions, and not the runs that are queued already.
    #[serde(default)]
    pub rules: RunRules,
    /// Named sets of defaults and limits that a job can [choose](crate::job::JobSettings::class) instead.
    #[serde(default)]
    pub classes: BTreeMap<String, RunRules>,
    #[serde(default)]
    pub gpus: GpuPolicy,
    /// The time that an attempt runs before it yields, just after a checkpoint, to runs that have had less execution
    /// time. If this is `None`, no run yields.
    #[serde(default)]
    pub yield_after: Option<Millis>,
    /// Whether runs that have a checkpoint are moved to other nodes if that lets a waiting run start.
    #[serde(default)]
    pub defragments: bool,
    /// The limits on personal bookings. If this is `None`, only operators can book.
    #[serde(default)]
    pub personal_bookings: Option<PersonalBookingLimits>,
    #[serde(default)]
    pub slurm: SlurmPoolOptions,
    /// The class of the jobs that name none.
    #[serde(default)]
    pub default_class: Option<String>,
    /// Who may use each class. A class without an entry is open to everyone.
    #[serde(default)]
    pub class_access: BTreeMap<String, ClassAccess>,
    /// Whether runs with a short predicted time go first, within their priority band and share.
    #[serde(default)]
    pub short_first: bool,
    /// Only entries from before machine version 8 depend on this.
    #[doc(hidden)]
    #[serde(default)]
    pub guarantees: GuaranteeBasis,
    /// Named sets of machines with their own rules. If there are any, each run is in one.
    #[serde(default)]
    pub partitions: BTreeMap<String, PoolPartition>,
    /// The partition of the jobs that name none.
    #[serde(default)]
    pub default_partition: Option<String>,
    /// The rules for the runs that are charged to each team.
    #[serde(default)]
    pub team_rules: BTreeMap<String, TeamRules>,
}

/// What a team's guarantee of GPUs stood for in a pool, before it always stood for devices.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GuaranteeBasis {
    /// An amount of GPUs, in which fractions add up.
    #[default]
    Amounts,
    /// Devices, each with its share of its node's CPUs and memory. A team's fractions count as the devices that they
    /// occupy.
    Devices,
}

impl PoolOptions {
    /// Returns `true` if every option has its default value.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == PoolOptions::default()
    }
}

/// How Slurm's commands treat the cluster. The core only stores these options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlurmPoolOptions {
    /// How closely releases up to 0.6.0 followed Slurm, from 0 to 2. It has no effect, but a stored field keeps its place.
    pub defaults: u8,
    /// The name by which `--clusters` selects the cluster.
    pub cluster_name: Option<String>,
}

/// The policy for which runs may start before an earlier run that waits for nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Backfill {
    /// No backfill: runs start in queue order.
    None,
    /// A run may start early if it does not delay the first waiting run (Lifka, "The ANL/IBM SP scheduling system",
    /// JSSPP'95).
    #[default]
    Easy,
    /// A run may start early if it delays no earlier run.
    Conservative,
    /// Like `Easy`, but run times are predicted from each owner's recent runs, and the shortest runs are backfilled
    /// first.
    Predicted,
}

/// The policy for which runs may be stopped for a more entitled run. Stopped runs are queued again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Preemption {
    #[default]
    None,
    /// Runs whose priority is in a lower band may be stopped, however long they had waited.
    Bands,
    /// Like `Bands`, but runs of the same band may also be stopped if their team has more than its share.
    Shares,
}

/// The settings of a gang: a run whose elements all start at once, or not at all. When one element is lost, all start
/// again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gang {
    pub topology: Topology,
}

/// The requirement on how near to each other the nodes of a gang must be. The provider reports the domain of each node,
/// for example its rack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topology {
    /// The nodes may be anywhere. Small gaps are filled first, so that large ones stay whole.
    #[default]
    Any,
    /// The nodes are in one domain if one has enough free capacity, and otherwise in as few domains as possible.
    Preferred,
    /// The nodes must be in one domain, or the gang does not start.
    Required,
}

/// The VM sizes of one tier and region that a run that names no pool may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Serverless {
    pub tier: Tier,
    pub region: String,
    /// Allowed VM sizes, the cheapest first.
    pub sizes: Vec<VmSize>,
    /// Settings for the provider of the pools that are created.
    #[serde(with = "serde_bytes")]
    pub provider: Vec<u8>,
}

/// The kind of shortage because of which a provider refuses a VM. It determines which other requests must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scarcity {
    /// The VM size is out of stock, so only this pool backs off.
    Stock,
    /// The provider's quota is exhausted, so all pools of the same family, tier and region back off.
    Family,
    /// The provider got too many requests: all pools in the region wait.
    Throttled,
    /// The provider's quota for all families together is exhausted, so all pools of the same tier and region back off.
    Tier,
    /// The provider's quota of something else than vCPUs, such as addresses, is exhausted, so all pools in the region
    /// back off.
    Region,
}

/// Priority band. A higher band comes first, across all teams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Band {
    Low,
    Medium,
    High,
}

impl Band {
    /// Returns the band of `priority`. Azure ML's `low`, `medium` and `high` are the priorities 25, 50 and 75.
    pub fn of(priority: u8) -> Band {
        match priority {
            0..=37 => Band::Low,
            38..=62 => Band::Medium,
            _ => Band::High,
        }
    }

    /// Returns the next higher band, or `High` if the band is already `High`.
    pub fn higher(self) -> Band {
        match self {
            Band::Low => Band::Medium,
            Band::Medium | Band::High => Band::High,
        }
    }
}

impl PoolOptions {
    /// Refuses options of the pool `pool` that contradict each other.
    ///
    /// # Errors
    /// A class has an invalid name, or a default exceeds its own limit.
    pub fn check(&self, pool: &str) -> Result<(), Refusal> {
        check_limit("the number of classes", self.classes.len() as u64, agreed::CLASSES)?;
        self.classes.keys().try_for_each(|class| check_name("class", class))?;
        self.gpus.variable.iter().try_for_each(|variable| check_name("name of a variable", variable))?;
        let mut named = self.default_class.iter().chain(self.class_access.keys());
        if let Some(class) = named.find(|class| !self.classes.contains_key(*class)) {
            let reason = format!("it has no class {class:.300}; add it to `classes`, or name another one");
            return Err(Refusal::BadPool { pool: pool.to_owned(), reason });
        }
        if self.yield_after == Some(Millis(0)) {
            let reason = "`yield_after` is 0; give a longer time, or leave it out".to_owned();
            return Err(Refusal::BadPool { pool: pool.to_owned(), reason });
        }
        self.check_partitions(pool)?;
        let classes = self.classes.iter().map(|(name, rules)| (format!("class {name}"), rules));
        let partitions = self.partitions.iter().map(|(name, one)| (format!("partition {name}"), &one.rules));
        for (place, RunRules { defaults, limits }) in
            [("the pool".to_owned(), &self.rules)].into_iter().chain(classes).chain(partitions)
        {
            let reason = if limits.describe_violation(*defaults).is_some() {
                format!("a default of {place} exceeds its limit; lower the default, or raise the limit")
            } else if [defaults.time, limits.time].contains(&Some(Millis(0))) {
                format!("a run time of {place} is 0; give a longer one, or leave it out")
            } else {
                continue;
            };
            return Err(Refusal::BadPool { pool: pool.to_owned(), reason });
        }
        Ok(())
    }
}
