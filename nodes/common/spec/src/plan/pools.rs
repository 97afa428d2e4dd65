//! Pools, their VM sizes and prices, and quotas.

use tidegate_types::policy::{PoolOptions, PoolPolicy};
use tidegate_types::settings::QueueOrder;

use super::amounts::{millis, parse_dollars};
use super::machines::{PlanMachines, read_machines};
use super::market::PlanMarket;
use crate::diagnostics::error::SpecError;
use crate::job::{parse_memory, parse_vcpu};
use crate::pool::sharing::PoolSharing;
use crate::pool::{DEFAULT_IDLE_TIME, Tier};
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::tree::Value;
use crate::values::size::MemorySize;

/// A VM size that a scenario defines because it is not in the catalogue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanSize {
    pub name: String,
    pub family: String,
    pub cpus: u32,
    pub memory: MemorySize,
    pub gpus: u32,
    pub gpu_model: Option<String>,
}

/// The hourly prices of a VM, in millionths of a dollar.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PlanPrice {
    pub dedicated: Option<u64>,
    pub low_priority: Option<u64>,
    /// The price of a reserved VM, paid for each hour of its term, whether it is used or not.
    pub reserved: Option<u64>,
    /// The cost of owning such a machine, for each hour of its life.
    pub owned: Option<u64>,
}

/// A simulated pool, and the behaviour of its provider. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanPool {
    pub name: String,
    /// The VM size of the nodes, or empty if the pool lists its machines.
    pub size: String,
    pub machines: Vec<PlanMachines>,
    pub tier: Tier,
    pub location: String,
    pub team: Option<String>,
    pub min_instances: u32,
    pub max_instances: u32,
    pub idle: u64,
    /// Whether the machines exist already, and cost nothing more.
    pub paid: bool,
    pub order: QueueOrder,
    pub policy: PoolPolicy,
    pub options: PoolOptions,
    pub market: PlanMarket,
}

/// A quota in vCPU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanQuota {
    pub location: String,
    /// The VM family that the quota counts. `None` means all families together.
    pub family: Option<String>,
    pub tier: Tier,
    pub team: Option<String>,
    pub vcpu: u64,
    pub borrow: u64,
    pub lend: Option<u64>,
}

const SIZE: MapSchema =
    MapSchema { known: &["name", "family", "cpus", "memory", "gpus", "gpu_model"], read_only: &[] };
const PRICE: MapSchema =
    MapSchema { known: &["dedicated", "low_priority", "reserved", "owned"], read_only: &[] };
const POOL: MapSchema = MapSchema {
    known: &[
        "name",
        "size",
        "machines",
        "tier",
        "location",
        "team",
        "min_instances",
        "max_instances",
        "idle_time_before_scale_down",
        "paid",
        "order",
        "backfill",
        "preemption",
        "min_run_time",
        "yield_after",
        "defragment",
        "short_first",
        "defaults",
        "limits",
        "classes",
        "default_class",
        "headroom",
        "fallbacks",
        "fallback_after",
        "boot",
        "release",
        "stock_outs",
        "evictions",
        "zones",
        "notice",
        "breaks_after",
    ],
    read_only: &[],
};
const QUOTA: MapSchema =
    MapSchema { known: &["location", "family", "tier", "team", "vcpu", "borrow", "lend"], read_only: &[] };
const TIERS: [(&str, Tier); 2] = [("dedicated", Tier::Dedicated), ("low_priority", Tier::LowPriority)];

pub(super) fn tier(field: &Field<'_>) -> Result<Tier, SpecError> {
    field.parse_choice(&TIERS, |text| text.to_lowercase().replace('-', "_"))
}

impl PlanSize {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanSize, SpecError> {
        let fields = field.read_map(&SIZE)?;
        Ok(PlanSize {
            name: fields.required("name")?.name("the name of a VM size")?,
            family: fields.required("family")?.name("the family by which quota is counted")?,
            cpus: parse_vcpu(&fields.required("cpus")?)?,
            memory: parse_memory(&fields.required("memory")?)?,
            gpus: fields.read("gpus", |field| field.count(0))?.unwrap_or_default(),
            gpu_model: fields.text("gpu_model")?,
        })
    }
}

/// Parses the prices by the name of the VM size. A bare price is that of a dedicated VM.
pub(super) fn parse_prices(field: &Field<'_>) -> Result<Vec<(String, PlanPrice)>, SpecError> {
    let price = |(name, field): (&str, Field<'_>)| {
        let price = match &field.node.value {
            Value::Map(_) => {
                let fields = field.read_map(&PRICE)?;
                PlanPrice {
                    dedicated: fields.read("dedicated", parse_dollars)?,
                    low_priority: fields.read("low_priority", parse_dollars)?,
                    reserved: fields.read("reserved", parse_dollars)?,
                    owned: fields.read("owned", parse_dollars)?,
                }
            }
            _ => PlanPrice { dedicated: Some(parse_dollars(&field)?), ..PlanPrice::default() },
        };
        Ok((name.to_owned(), price))
    };
    field.entries()?.into_iter().map(price).collect()
}

impl PlanPool {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanPool, SpecError> {
        let fields = field.read_map(&POOL)?;
        let sharing = PoolSharing::read(field)?;
        let idle = fields.read("idle_time_before_scale_down", millis)?;
        let name = fields.required("name")?.name("a name")?;
        let machines = fields.read("machines", read_machines)?.unwrap_or_default();
        let (size, max_instances) = read_nodes(&fields, &machines)?;
        Ok(PlanPool {
            name,
            size,
            machines,
            tier: fields.read("tier", tier)?.unwrap_or_default(),
            location: fields.text("location")?.unwrap_or_default(),
            team: sharing.team,
            min_instances: fields.read("min_instances", |field| field.count(0))?.unwrap_or_default(),
            max_instances,
            idle: idle.unwrap_or(DEFAULT_IDLE_TIME * 1000),
            paid: fields.read("paid", Field::boolean)?.unwrap_or_default(),
            // As on a cluster, a pool that names no order shares between people.
            order: fields.read("order", |_| Ok(sharing.order))?.unwrap_or(QueueOrder::People),
            policy: sharing.policy,
            options: sharing.options,
            market: PlanMarket::read(&fields)?,
        })
    }
}

/// Returns the size of a pool's nodes and their maximum number. If the pool lists `machines`, the size is empty and the
/// number is their count.
fn read_nodes(fields: &Fields<'_>, machines: &[PlanMachines]) -> Result<(String, u32), SpecError> {
    if machines.is_empty() {
        return Ok((
            fields.required("size")?.name("a VM size")?,
            fields.required("max_instances")?.count(1)?,
        ));
    }
    let keys = ["size", "min_instances", "max_instances", "paid", "tier"];
    match keys.into_iter().find_map(|key| fields.get(key)) {
        Some(field) => {
            Err(field.contradiction("a pool with `machines` has exactly those, all paid for; leave this out"))
        }
        None => Ok((String::new(), machines.iter().map(|entry| entry.count).sum())),
    }
}

impl PlanQuota {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanQuota, SpecError> {
        let fields = field.read_map(&QUOTA)?;
        let count = |field: &Field<'_>| field.count(0).map(u64::from);
        Ok(PlanQuota {
            location: fields.text("location")?.unwrap_or_default(),
            family: fields.text("family")?.filter(|family| family != "all"),
            tier: fields.read("tier", tier)?.unwrap_or_default(),
            team: fields.text("team")?,
            vcpu: count(&fields.required("vcpu")?)?,
            borrow: fields.read("borrow", count)?.unwrap_or_default(),
            lend: fields.read("lend", count)?,
        })
    }
}
