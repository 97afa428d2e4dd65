//! What a question demands of waits and costs.

use std::fmt;

use serde::{Serialize, Serializer};
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::forecast::money;

use super::duration;
use tidegate_sim_base::Micros;

/// A limit that a scenario must keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub limit: TargetLimit,
    pub jobs: JobsOf,
}

/// Waits and delays are judged for the jobs of each pool by themselves, so that no pool pays for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetLimit {
    /// Jobs start within this time.
    Wait { statistic: Statistic, below: Micros },
    /// Jobs end at most this much later than on a free cluster: besides the first wait, this counts waits after evictions
    /// and work that is done again.
    Delay { statistic: Statistic, below: Micros },
    /// What the jobs of a period cost, in millionths of a dollar.
    Cost { below: u64, per: Period },
}

/// The jobs that a target is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JobsOf {
    #[default]
    All,
    Team(String),
    Pool(String),
}

/// One number for many jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statistic {
    Mean,
    P50,
    P90,
    P95,
    P99,
    Worst,
}

impl Target {
    pub fn is_cost(&self) -> bool {
        matches!(self.limit, TargetLimit::Cost { .. })
    }
}

impl Statistic {
    pub(super) const ALL: [(Statistic, &str); 6] = [
        (Statistic::Mean, "mean"),
        (Statistic::P50, "p50"),
        (Statistic::P90, "p90"),
        (Statistic::P95, "p95"),
        (Statistic::P99, "p99"),
        (Statistic::Worst, "worst"),
    ];
}

impl fmt::Display for Statistic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Statistic::ALL.iter().find(|(statistic, _)| statistic == self);
        f.write_str(named.map_or("", |(_, name)| name))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            TargetLimit::Wait { statistic, below } => {
                write!(f, "{statistic} wait < {}", duration::write(below))?;
            }
            TargetLimit::Delay { statistic, below } => {
                write!(f, "{statistic} delay < {}", duration::write(below))?;
            }
            TargetLimit::Cost { below, per } => {
                let amount = money(below);
                let amount = amount.trim_start_matches('$');
                write!(f, "cost < {}/{per}", amount.strip_suffix(".00").unwrap_or(amount))?;
            }
        }
        match &self.jobs {
            JobsOf::All => Ok(()),
            JobsOf::Team(team) => write!(f, " for team {team}"),
            JobsOf::Pool(pool) => write!(f, " for pool {pool}"),
        }
    }
}

impl Serialize for Target {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
