//! Pools of VMs, and what their VMs cost.

use std::fmt;

use serde::{Deserialize, Serialize};
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::gpu_model::{self, GpuMatch};
use tidegate_scheduler::policy::{PoolOptions, PoolPolicy};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;

use super::machines::PlannedMachine;
use super::market::{Evictions, PlannedZone, Spread, StockOuts};
use crate::workload::WorkloadJob;

/// A VM size with its prices per hour, in millionths of a dollar. A price includes disks that are always rented with a VM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PricedSize {
    /// The size's name, such as `Standard_NC24ads_A100_v4`. Required.
    pub name: String,
    /// The VM family, by which quota is counted. Required.
    pub family: String,
    /// vCPU, memory in MiB and thousandths of GPUs of a VM. Required.
    pub capacity: Resources,
    /// The hourly price of a dedicated VM. If `None`, the price is unknown, and so are all costs that depend on it.
    #[serde(default)]
    pub dedicated: Option<u64>,
    /// The hourly price of a low-priority VM, or `None` if it is unknown.
    #[serde(default)]
    pub low_priority: Option<u64>,
    /// The GPU model, such as `H100-80GB`, or `None` if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_model: Option<String>,
}

impl PricedSize {
    /// Returns how well this size's GPUs match `model`. Returns `GpuMatch::Other` if either model is unknown.
    pub fn matches(&self, model: Option<&str>) -> GpuMatch {
        let both = model.zip(self.gpu_model.as_deref());
        both.map_or(GpuMatch::Other, |(wanted, offered)| gpu_model::compare(wanted, offered))
    }

    /// Returns how well this size's GPUs match those of `job`, or `None` if the size is too small for one instance of
    /// the job. A job goes only to the sizes that match it best.
    pub fn suits(&self, job: &WorkloadJob) -> Option<GpuMatch> {
        self.capacity.fits(&job.needs).then(|| self.matches(job.gpu_model.as_deref()))
    }
}

/// VMs of one size and tier that grow and shrink together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedPool {
    /// The pool's name, which must be unique. Required.
    pub name: String,
    /// The name of one of the scenario's sizes. Required. If the pool lists `machines`, this is the largest of their
    /// sizes, and demand is measured in it.
    pub size: String,
    /// The individual machines of a pool that is already paid for, if they differ or are booked. The pool has the first
    /// `max_nodes` of them, and any further nodes are of `size`. If empty, all nodes are identical.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<PlannedMachine>,
    /// Whether the pool holds the VMs of an offer for serverless jobs. Defaults to `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_offer: bool,
    /// The tier of the pool's VMs. Defaults to dedicated.
    #[serde(default = "dedicated")]
    pub tier: Tier,
    /// The region, by which quota is counted. Defaults to a single region with an empty name.
    #[serde(default)]
    pub region: String,
    /// The team whose jobs use this pool, and whose quota the pool's VMs count against. If `None`, the pool is shared
    /// by all teams.
    #[serde(default)]
    pub team: Option<String>,
    /// The number of VMs that always exist, and are ready when the simulation begins. Defaults to 0.
    #[serde(default)]
    pub min_nodes: u32,
    /// The maximum number of VMs. Required.
    pub max_nodes: u32,
    /// The time for which an idle VM is kept. Defaults to two minutes.
    #[serde(default = "two_minutes")]
    pub idle: Millis,
    /// Whether the machines are already paid for, so that they cost nothing more. Defaults to `false`.
    #[serde(default)]
    pub is_paid: bool,
    /// The order in which jobs start. Defaults to the fair order.
    #[serde(default)]
    pub order: QueueOrder,
    /// Backfill, preemption, headroom and fallback pools, as in production. Defaults to EASY backfill alone.
    #[serde(default)]
    pub policy: PoolPolicy,
    /// The pool's fallback delay, its defaults, limits and classes, and whether runs yield or move, as in production.
    /// Empty by default.
    #[serde(default, skip_serializing_if = "PoolOptions::is_empty")]
    pub options: PoolOptions,
    /// The time from the request for a VM until jobs can start on it. Defaults to one minute.
    #[serde(default)]
    pub boot: Spread,
    /// The time from the release of a VM until it is gone, which is still billed. Defaults to 5 seconds.
    #[serde(default = "five_seconds")]
    pub release: Millis,
    /// The periods in which the provider is out of stock. If `None`, VMs are always available.
    #[serde(default)]
    pub stock_outs: Option<StockOuts>,
    /// The models by which the provider evicts VMs. A VM is evicted at the earliest time that any model gives. If
    /// empty, no VM is evicted.
    #[serde(default)]
    pub evictions: Vec<Evictions>,
    /// The zones in order of preference. The pool's own `stock_outs` and `evictions` apply in all of them. If empty, there
    /// is only one zone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<PlannedZone>,
    /// The notice that a VM gets before its eviction. Defaults to 0, in which case the VM's jobs save nothing.
    #[serde(default)]
    pub notice: Millis,
    /// The mean time from when a VM is ready until it fails. If `None`, VMs never fail.
    #[serde(default)]
    pub breaks_after: Option<Millis>,
    /// The price of the pool's nodes if they are reserved or owned, which replaces the price of the size. `None` by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commitment: Option<Commitment>,
    /// The name of another pool whose jobs may go to this pool too, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead_of: Option<String>,
}

/// Nodes that are paid for around the clock, at a price of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commitment {
    pub kind: CommitmentKind,
    /// The price per node and hour, in millionths of a dollar, or `None` if it is unknown.
    pub hourly: Option<u64>,
}

/// Why nodes are paid for around the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitmentKind {
    /// VMs that are rented for a year or longer.
    Reserved,
    /// Machines that the operator owns.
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
    /// Creates a pool with default settings.
    pub fn new(name: impl Into<String>, size: impl Into<String>, max_nodes: u32) -> PlannedPool {
        PlannedPool {
            name: name.into(),
            size: size.into(),
            machines: Vec::new(),
            is_offer: false,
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
            zones: Vec::new(),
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

    /// Returns the hourly price of one VM of this pool, in millionths of a dollar, or `None` if it is unknown.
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
