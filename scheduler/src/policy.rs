//! Scheduling settings of pools and runs, as clients set them.

use crate::gpu_record::GpuPolicy;
use crate::resources::{Tier, VmSize};
use crate::run_rules::RunRules;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How a pool shares its nodes. By default short runs are backfilled, and no run is stopped for another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolPolicy {
    pub backfill: Backfill,
    pub preemption: Preemption,
    /// A run is not stopped for another one before it has run this long.
    pub min_run_time: Millis,
    /// Nodes to keep in addition to those in use, within `max_instances`.
    pub headroom: u32,
    /// Pools of the workspace that take waiting runs when this pool can get no node, in order of preference.
    pub fallbacks: Vec<String>,
}

/// The settings of a pool that [`PoolSettings`](crate::command::PoolSettings) has no field for. Start from the default,
/// since later releases add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolOptions {
    /// How long a run waits before it may move to one of the pool's [fallbacks](PoolPolicy::fallbacks).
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
    /// How long an attempt runs before it gives way, just after a checkpoint, to runs that have had less time. If this is
    /// `None`, no run yields.
    #[serde(default)]
    pub yield_after: Option<Millis>,
    /// Whether runs that have a checkpoint are moved to other nodes if that lets a waiting run start.
    #[serde(default)]
    pub defragments: bool,
}

impl PoolOptions {
    /// Whether every option has its default.
    pub fn is_empty(&self) -> bool {
        *self == PoolOptions::default()
    }
}

/// Which runs may start before an earlier one that waits for nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Backfill {
    /// None: runs start in order.
    None,
    /// Runs that do not delay the first waiting run (Lifka, "The ANL/IBM SP scheduling system", JSSPP'95).
    #[default]
    Easy,
    /// Runs that delay no earlier one.
    Conservative,
    /// As `Easy`, but by run times that are predicted from each owner's recent runs, and the shortest first.
    Predicted,
}

/// Which runs may be stopped for a more entitled one. Stopped runs are queued again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Preemption {
    #[default]
    None,
    /// Runs of a lower band. A run that rose to a higher band before it started belongs to that band.
    Bands,
    /// Also runs of the same band whose team has more than its share.
    Shares,
}

/// All elements of a run start at once, or none does. When one is lost, all start again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gang {
    pub topology: Topology,
}

/// How near to each other the nodes of a gang must be. The provider reports the domain of each node, for
/// example its rack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topology {
    /// Anywhere. Small gaps are filled first, so that large ones stay whole.
    #[default]
    Any,
    /// In one domain if one has enough free capacity, otherwise in as few as possible.
    Preferred,
    /// In one domain, or not at all.
    Required,
}

/// The VM sizes that a run without a pool may use. It gets the cheapest one that quota allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serverless {
    pub tier: Tier,
    pub region: String,
    /// Allowed VM sizes, the cheapest first.
    pub sizes: Vec<VmSize>,
    /// Settings for the provider of the pools that are created.
    #[serde(with = "serde_bytes")]
    pub provider: Vec<u8>,
}

/// What a provider lacks. This decides which other requests must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scarcity {
    /// The VM size is out of stock, so only this pool backs off.
    Stock,
    /// The provider's quota is exhausted, so all pools of the same family, tier and region back off.
    Family,
    /// The provider got too many requests: all pools in the region wait.
    Throttled,
}

/// Priority band. A higher band comes first, across all teams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Band {
    Low,
    Medium,
    High,
}

impl Band {
    /// The band of a priority. `low`, `medium` and `high` of Azure ML are 25, 50 and 75.
    pub fn of(priority: u8) -> Band {
        match priority {
            0..=37 => Band::Low,
            38..=62 => Band::Medium,
            _ => Band::High,
        }
    }

    /// The next higher band; `High` stays `High`.
    pub fn higher(self) -> Band {
        match self {
            Band::Low => Band::Medium,
            Band::Medium | Band::High => Band::High,
        }
    }
}
