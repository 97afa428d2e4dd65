//! What a provider does with its VMs: how long they boot, when there are none, and when they are taken away.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::time::Millis;

/// How long something takes, as a spread: times from the shortest to the longest, at equal steps of probability. One time
/// is always taken; three are the shortest, the median and the longest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Spread(pub Vec<Millis>);

impl Default for Spread {
    fn default() -> Spread {
        Spread(vec![Millis::seconds(60)])
    }
}

/// Times in which the provider has no VM of a pool's size. Both times vary at random, exponentially.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StockOuts {
    /// The mean time from the end of one to the beginning of the next. Required.
    pub every: Millis,
    /// The mean time that one lasts. Required.
    pub lasts: Millis,
}

/// A reason why a provider takes VMs away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Evictions {
    /// Each VM by itself, at any age alike.
    Exponential {
        /// The mean time until a VM is evicted, counted from when it is ready. A rate of 0.1 per VM and hour is ten hours.
        mean: Millis,
    },
    /// Each VM by itself, at a rate that changes with its age.
    Piecewise {
        /// By age, the youngest first. The first one begins at 0.
        phases: Vec<HazardPhase>,
    },
    /// Many VMs at once.
    Shocks {
        /// Pools that name the same shocks are hit at the same moments.
        name: String,
        /// The mean time from one shock to the next, which varies exponentially.
        every: Millis,
        /// How many of the VMs one shock takes, in percent.
        percent: u32,
    },
    /// As in a record of how many VMs a provider had for one customer. There is no stock beyond that number either.
    Trace {
        /// The number of VMs from each moment on, the earliest first. The first one begins at 0.
        steps: Vec<TraceStep>,
        /// The length of the record, after which it begins again.
        length: Millis,
        /// For how many VMs each VM of the record stands.
        times: u32,
        /// Where in the record the simulation begins; when absent, each seed begins elsewhere.
        #[serde(default)]
        begins: Option<Millis>,
    },
}

/// The rate of evictions from one age on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HazardPhase {
    pub from: Millis,
    /// The mean time until an eviction, if the rate stayed as it is in this phase; none happen when absent.
    pub mean: Option<Millis>,
}

/// How many VMs a provider had from one moment on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TraceStep {
    pub from: Millis,
    pub available: u32,
}
