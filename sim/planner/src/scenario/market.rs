//! The behaviour of a provider: how long its VMs take to boot, when it is out of stock, and when it evicts VMs.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::time::Millis;

/// A distribution of durations, given as quantiles from the shortest to the longest at equal steps of probability. A
/// single value is a constant; three values are the minimum, the median and the maximum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Spread(pub Vec<Millis>);

impl Default for Spread {
    fn default() -> Spread {
        Spread(vec![Millis::seconds(60)])
    }
}

/// Periods in which the provider has no VM of a pool's size. Their lengths and the gaps between them are exponentially
/// distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StockOuts {
    /// The mean time from the end of one stock-out to the start of the next. Required.
    pub every: Millis,
    /// The mean length of a stock-out. Required.
    pub lasts: Millis,
}

/// A zone with stock and evictions of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedZone {
    /// The zone's name, which must be unique in its pool. Required.
    pub name: String,
    /// The periods in which the zone is out of stock. If `None`, VMs are always available.
    #[serde(default)]
    pub stock_outs: Option<StockOuts>,
    /// The models by which the zone evicts VMs.
    #[serde(default)]
    pub evictions: Vec<Evictions>,
}

/// A model of how a provider evicts VMs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Evictions {
    /// Each VM is evicted independently, at a rate that does not depend on its age.
    Exponential {
        /// The mean time from when a VM is ready until it is evicted. A rate of 0.1 evictions per VM and hour
        /// corresponds to ten hours.
        mean: Millis,
    },
    /// Each VM is evicted independently, at a rate that changes with its age.
    Piecewise {
        /// The phases in order of increasing age. The first one begins at 0.
        phases: Vec<HazardPhase>,
    },
    /// Shocks evict many VMs at once.
    Shocks {
        /// The name of the shocks. Pools that use the same name are hit at the same moments.
        name: String,
        /// The mean of the exponentially distributed time between two shocks.
        every: Millis,
        /// The percentage of the VMs that one shock evicts.
        percent: u32,
    },
    /// VMs are evicted according to a trace of how many VMs a provider had for one customer. The provider also has no
    /// stock beyond that number.
    Trace {
        /// The number of available VMs from each moment on, the earliest first. The first step begins at 0.
        steps: Vec<TraceStep>,
        /// The length of the trace, after which it repeats.
        length: Millis,
        /// The factor by which the trace's VM counts are multiplied.
        times: u32,
        /// The time in the trace at which the simulation starts. If `None`, each seed starts at a different time.
        #[serde(default)]
        begins: Option<Millis>,
    },
}

/// The eviction rate of VMs from the age `from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HazardPhase {
    pub from: Millis,
    /// The mean time until an eviction if this phase's rate stayed constant. If `None`, no VM is evicted in this phase.
    pub mean: Option<Millis>,
}

/// The number of VMs that a provider had available from the time `from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TraceStep {
    pub from: Millis,
    pub available: u32,
}
