//! The behaviour of a provider towards the VMs of a pool: boots, stock-outs and evictions.

use super::amounts::{millis, parse_percent, parse_rate, read_one_or_more};
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::tree::Value;

/// The behaviour of the provider of a pool or of serverless VMs. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanMarket {
    /// The boot times of the VMs, from the shortest to the longest.
    pub boot: Vec<u64>,
    pub release: Option<u64>,
    pub stock_outs: Option<PlanStockOuts>,
    pub evictions: Vec<PlanEvictions>,
    pub zones: Vec<PlanZone>,
    pub notice: u64,
    pub breaks_after: Option<u64>,
}

/// A zone with stock-outs and evictions of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanZone {
    pub name: String,
    pub stock_outs: Option<PlanStockOuts>,
    pub evictions: Vec<PlanEvictions>,
}

/// Recurring periods in which the provider has no VMs to offer. Times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanStockOuts {
    pub every: u64,
    pub lasts: u64,
}

/// A model of how a provider evicts VMs. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlanEvictions {
    /// Each VM is evicted independently, after `mean` on average.
    Rate { mean: u64 },
    /// The rate changes with the age of the VM. Each phase has the age at which it starts, and the mean time until an
    /// eviction at its rate, or `None` for no evictions.
    ByAge { phases: Vec<(u64, Option<u64>)> },
    /// Many VMs are evicted at once. Pools whose shocks have the same name are hit at the same moments.
    Shock { name: String, every: u64, percent: u32 },
    /// Evictions follow a recorded trace of how many VMs there were.
    Trace {
        /// The path of the trace, relative to the scenario file.
        path: String,
        /// The name of the series in the trace. `None` means its only series.
        series: Option<String>,
        /// The name of the file's encoding, if it is not UTF-8.
        encoding: Option<String>,
        /// The number of VMs that each VM of the trace represents.
        times: u32,
        begins: Option<u64>,
    },
}

const ZONE: MapSchema = MapSchema { known: &["name", "stock_outs", "evictions"], read_only: &[] };
const STOCK_OUTS: MapSchema = MapSchema { known: &["every", "lasts"], read_only: &[] };
const RATE: MapSchema = MapSchema { known: &["rate"], read_only: &[] };
const BY_AGE: MapSchema = MapSchema { known: &["by_age"], read_only: &[] };
const PHASE: MapSchema = MapSchema { known: &["from", "rate"], read_only: &[] };
const SHOCK: MapSchema = MapSchema { known: &["shock", "every", "percent"], read_only: &[] };
const TRACE: MapSchema =
    MapSchema { known: &["trace", "series", "encoding", "times", "begins"], read_only: &[] };

impl PlanMarket {
    pub(super) fn read(fields: &Fields<'_>) -> Result<PlanMarket, SpecError> {
        let boot = fields.read("boot", |field| read_one_or_more(field, millis))?;
        let zones = fields.read("zones", |field| field.list()?.iter().map(PlanZone::read).collect())?;
        Ok(PlanMarket {
            boot: boot.unwrap_or_else(|| vec![60_000]),
            release: fields.read("release", millis)?,
            stock_outs: fields.read("stock_outs", PlanStockOuts::read)?,
            evictions: read_evictions(fields)?,
            zones: zones.unwrap_or_default(),
            notice: fields.read("notice", millis)?.unwrap_or_default(),
            breaks_after: fields.read("breaks_after", millis)?,
        })
    }

    /// Lists the models of evictions, including those of the zones.
    pub fn list_evictions(&self) -> impl Iterator<Item = &PlanEvictions> {
        self.evictions.iter().chain(self.zones.iter().flat_map(|zone| &zone.evictions))
    }
}

impl PlanZone {
    fn read(field: &Field<'_>) -> Result<PlanZone, SpecError> {
        let fields = field.read_map(&ZONE)?;
        Ok(PlanZone {
            name: fields.required("name")?.name("the name of a zone")?,
            stock_outs: fields.read("stock_outs", PlanStockOuts::read)?,
            evictions: read_evictions(&fields)?,
        })
    }
}

fn read_evictions(fields: &Fields<'_>) -> Result<Vec<PlanEvictions>, SpecError> {
    Ok(fields.read("evictions", |field| read_one_or_more(field, PlanEvictions::read))?.unwrap_or_default())
}

impl PlanStockOuts {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanStockOuts, SpecError> {
        let fields = field.read_map(&STOCK_OUTS)?;
        Ok(PlanStockOuts {
            every: millis(&fields.required("every")?)?,
            lasts: millis(&fields.required("lasts")?)?,
        })
    }
}

impl PlanEvictions {
    /// Reads a rate alone, or a map whose keys determine the kind of evictions.
    pub(super) fn read(field: &Field<'_>) -> Result<PlanEvictions, SpecError> {
        let Value::Map(_) = &field.node.value else { return PlanEvictions::from_rate(field) };
        let entries = field.entries()?;
        let has = |key: &str| entries.iter().any(|(name, _)| *name == key);
        if has("rate") {
            PlanEvictions::from_rate(&field.read_map(&RATE)?.required("rate")?)
        } else if has("by_age") {
            let phase = |field: &Field<'_>| {
                let fields = field.read_map(&PHASE)?;
                Ok((millis(&fields.required("from")?)?, parse_rate(&fields.required("rate")?)?))
            };
            let phases = field.read_map(&BY_AGE)?.required("by_age")?.list()?;
            Ok(PlanEvictions::ByAge { phases: phases.iter().map(phase).collect::<Result<_, _>>()? })
        } else if has("shock") {
            let fields = field.read_map(&SHOCK)?;
            Ok(PlanEvictions::Shock {
                name: fields.required("shock")?.name("a name for the shocks")?,
                every: millis(&fields.required("every")?)?,
                percent: parse_percent(&fields.required("percent")?, 1, 100)?,
            })
        } else if has("trace") {
            let fields = field.read_map(&TRACE)?;
            Ok(PlanEvictions::Trace {
                path: fields.required("trace")?.name("the path of a trace of spot VMs")?,
                series: fields.text("series")?,
                encoding: fields.text("encoding")?,
                times: fields.read("times", |field| field.count(1))?.unwrap_or(1),
                begins: fields.read("begins", millis)?,
            })
        } else {
            Err(field
                .contradiction("say why VMs are evicted, with one of the keys rate, by_age, shock and trace"))
        }
    }

    fn from_rate(field: &Field<'_>) -> Result<PlanEvictions, SpecError> {
        match parse_rate(field)? {
            Some(mean) => Ok(PlanEvictions::Rate { mean }),
            None => Err(field.contradiction("a rate of 0 evicts nothing; leave it out")),
        }
    }
}
