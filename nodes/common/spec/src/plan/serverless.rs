//! The serverless runs of a scenario: what they ask for, their account, and the behaviour of its provider.

use super::amounts::{millis, parse_dollars, parse_percent};
use super::market::PlanMarket;
use super::pools::tier;
use crate::diagnostics::error::SpecError;
use crate::pool::{DEFAULT_IDLE_TIME, Tier};
use crate::reader::fields::{Field, MapSchema};
use crate::reader::tree::Value;

/// The key `serverless` of a scenario. Times are in milliseconds, and money is in millionths of a dollar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanServerless {
    /// The sizes, GPU models or clouds on offer. If empty, the scenario's own sizes are, or else the catalogue.
    pub sizes: Vec<String>,
    pub tier: Tier,
    pub location: String,
    pub idle: u64,
    pub max_price: Option<u64>,
    pub deadline: Option<PlanDeadline>,
    /// The number of evictions after which a run takes dedicated VMs.
    pub dedicated_after: Option<u16>,
    /// The time that a run waits for a low-priority VM before it may take a dedicated one.
    pub dedicated_after_time: Option<u64>,
    pub max_vms: Option<u32>,
    pub max_hourly_cost: Option<u64>,
    pub max_monthly_cost: Option<u64>,
    pub market: PlanMarket,
}

/// The deadline of each serverless run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanDeadline {
    Millis(u64),
    /// A percentage of the run's expected time.
    Percent(u32),
}

const SERVERLESS: MapSchema = MapSchema {
    known: &[
        "sizes",
        "tier",
        "location",
        "idle_time_before_scale_down",
        "max_price",
        "deadline",
        "dedicated_after",
        "max_vms",
        "max_hourly_cost",
        "max_monthly_cost",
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

impl PlanServerless {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanServerless, SpecError> {
        let fields = field.read_map(&SERVERLESS)?;
        let names = |field: &Field<'_>| field.list()?.iter().map(|size| size.name("a VM size")).collect();
        let (dedicated_after, dedicated_after_time) = match fields.get("dedicated_after") {
            Some(field) if matches!(field.node.value, Value::Int(_)) => {
                (u16::try_from(field.integer(1, u16::MAX.into())?).ok(), None)
            }
            _ => (None, fields.read("dedicated_after", millis)?),
        };
        Ok(PlanServerless {
            sizes: fields.read("sizes", names)?.unwrap_or_default(),
            tier: fields.read("tier", tier)?.unwrap_or_default(),
            location: fields.text("location")?.unwrap_or_default(),
            idle: fields.read("idle_time_before_scale_down", millis)?.unwrap_or(DEFAULT_IDLE_TIME * 1000),
            max_price: fields.read("max_price", parse_dollars)?,
            deadline: fields.read("deadline", parse_deadline)?,
            dedicated_after,
            dedicated_after_time,
            max_vms: fields.read("max_vms", |field| field.count(1))?,
            max_hourly_cost: fields.read("max_hourly_cost", parse_dollars)?,
            max_monthly_cost: fields.read("max_monthly_cost", parse_dollars)?,
            market: PlanMarket::read(&fields)?,
        })
    }
}

fn parse_deadline(field: &Field<'_>) -> Result<PlanDeadline, SpecError> {
    match &field.node.value {
        Value::Text(text) if text.trim_end().ends_with('%') => {
            parse_percent(field, 100, 100_000).map(PlanDeadline::Percent)
        }
        _ => millis(field).map(PlanDeadline::Millis),
    }
}
