//! Pools of VMs, and what their VMs cost.

use std::fmt;

use serde::{Deserialize, Serialize};
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::gpu_model::{self, GpuMatch};
use tidegate_scheduler::policy::{PoolOptions, PoolPolicy};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;

use super::machines::PlannedMachine;
use super::market::{Evictions, Spread, StockOuts};
use crate::workload::WorkloadJob;

/// A VM size with its prices per hour, in millionths of a dollar. A price includes disks that are always rented with a VM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PricedSize {
    /// Required, for example `Standard_NC24ads_A100_v4`.
    pub name: String,
    /// Quota is counted by family. Required.
    pub family: String,
    /// vCPU, memory in MiB and thousandths of GPUs of a VM. Required.
    pub capacity: Resources,
    /// The price of a dedicated VM; unknown when absent, and then costs that depend on it are unknown too.
    #[serde(default)]
    pub dedicated: Option<u64>,
    /// The price of a low-priority VM; unknown when absent.
    #[serde(default)]
    pub low_priority: Option<u64>,
    /// Such as `H100-80GB`; unknown when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_model: Option<String>,
}

impl PricedSize {
    /// How well its GPUs match a model.
    pub fn matches(&self, model: Option<&str>) -> GpuMatch {
        let both = model.zip(self.gpu_model.as_deref());
        both.map_or(GpuMatch::Other, |(wanted, offered)| gpu_model::compare(wanted, offered))
    }

    /// `None` if it is too small for an instance of the job. A job only goes to the sizes that suit it best.
    pub fn suits(&self, job: &WorkloadJob) -> Option<GpuMatch> {
        self.capacity.fits(&job.needs).then(|| self.matches(job.gpu_model.as_deref()))
    }
}

/// VMs of one size and tier that grow and shrink together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedPool {
    /// Required, and unlike the names of other pools.
    pub name: String,
    /// The name of one of the scenario's sizes. Required. With `machines` it is the largest, in which demand is measured.
    pub size: String,
    /// The machines of a pool that is paid for, if they differ or are booked. The pool has the first `max_nodes` of them, and
    /// any further nodes are of `size`. When absent, all nodes are equal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<PlannedMachine>,
    /// Dedicated when absent.
    #[serde(default = "dedicated")]
    pub tier: Tier,
    /// Quota is counted by region; one region without a name when absent.
    #[serde(default)]
    pub region: String,
    /// The team whose jobs use this pool, and whose quota its VMs count against; when absent, it is there for all.
    #[serde(default)]
    pub team: Option<String>,
    /// VMs that always exist, and are ready when the simulation begins; 0 when absent.
    #[serde(default)]
    pub min_nodes: u32,
    /// The most VMs. Required.
    pub max_nodes: u32,
    /// How long an idle VM is kept; two minutes when absent.
    #[serde(default = "two_minutes")]
    pub idle: Millis,
    /// Whether the machines are paid for already: then they cost nothing more. False when absent.
    #[serde(default)]
    pub is_paid: bool,
    /// The order in which jobs start; fair when absent.
    #[serde(default)]
    pub order: QueueOrder,
    /// Backfill, preemption, headroom and fallback pools, as in production; EASY backfill alone when absent.
    #[serde(default)]
    pub policy: PoolPolicy,
    /// The delay of its fallbacks, its defaults, limits and classes, and whether runs yield or move, as in production; none when absent.
    #[serde(default, skip_serializing_if = "PoolOptions::is_empty")]
    pub options: PoolOptions,
    /// The time from the request for a VM until jobs can start on it; one minute when absent.
    #[serde(default)]
    pub boot: Spread,
    /// The time from the release of a VM until it is gone, for which it is paid; 5 seconds when absent.
    #[serde(default = "five_seconds")]
    pub release: Millis,
    /// When the provider has no VM to give; always some when absent.
    #[serde(default)]
    pub stock_outs: Option<StockOuts>,
    /// Why the provider takes VMs away: a VM goes for the first of these reasons. None when absent.
    #[serde(default)]
    pub evictions: Vec<Evictions>,
    /// How long before its eviction a VM is told; 0 when absent, and then its jobs save nothing.
    #[serde(default)]
    pub notice: Millis,
    /// The mean time until a VM breaks, counted from when it is ready; never when absent.
    #[serde(default)]
    pub breaks_after: Option<Millis>,
    /// What its nodes cost if they are reserved or owned, in place of the size's price; none when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commitment: Option<Commitment>,
    /// Jobs that name this other pool can go here too; none when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead_of: Option<String>,
}

/// Nodes that are paid for around the clock, at a price of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commitment {
    pub kind: CommitmentKind,
    /// For each node and hour, in millionths of a dollar; unknown when absent.
    pub hourly: Option<u64>,
}

/// Why nodes are paid for around the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitmentKind {
    /// VMs that are rented for a year or longer.
    Reserved,
    /// Machines of one's own.
    Owned,
}

impl fmt::Display for CommitmentKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CommitmentKind::Reserved => "reserved",
            CommitmentKind::Owned => "owned",
        })
    }
}

fn dedicated() -> Tier {
    Tier::Dedicated
}

fn two_minutes() -> Millis {
    Millis::seconds(120)
}

fn five_seconds() -> Millis {
    Millis::seconds(5)
}

impl PlannedPool {
    /// A pool with the defaults.
    pub fn new(name: impl Into<String>, size: impl Into<String>, max_nodes: u32) -> PlannedPool {
        PlannedPool {
            name: name.into(),
            size: size.into(),
            machines: Vec::new(),
            tier: dedicated(),
            region: String::new(),
            team: None,
            min_nodes: 0,
            max_nodes,
            idle: two_minutes(),
            is_paid: false,
            order: QueueOrder::default(),
            policy: PoolPolicy::default(),
            options: PoolOptions::default(),
            boot: Spread::default(),
            release: five_seconds(),
            stock_outs: None,
            evictions: Vec::new(),
            notice: Millis(0),
            breaks_after: None,
            commitment: None,
            instead_of: None,
        }
    }

    /// Returns whether the pool has any default, limit or class.
    pub fn has_rules(&self) -> bool {
        !self.options.rules.is_empty() || !self.options.classes.is_empty()
    }

    /// What a VM of this pool costs an hour; `None` if that is unknown.
    pub fn hourly_price(&self, size: &PricedSize) -> Option<u64> {
        if let Some(commitment) = self.commitment {
            return commitment.hourly;
        }
        match self.tier {
            _ if self.is_paid => Some(0),
            Tier::Dedicated => size.dedicated,
            Tier::LowPriority => size.low_priority,
        }
    }
}
