//! The targets that a question sets for waits and costs.

use std::fmt;

use serde::{Serialize, Serializer};
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::forecast::money;

use super::duration;
use tidegate_sim_base::Micros;

/// A limit that a scenario must meet, and the jobs to which it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub limit: TargetLimit,
    pub jobs: JobsOf,
}

/// The quantity that a target limits. Waits and delays are judged separately for the jobs of each pool, so that no pool
/// makes up for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetLimit {
    /// Jobs start within this time.
    Wait { statistic: Statistic, below: Micros },
    /// Jobs end at most this much later than on a free cluster: besides the first wait, this counts waits after evictions
    /// and work that is done again.
    Delay { statistic: Statistic, below: Micros },
    /// The jobs of one period `per` cost less than `below`, in millionths of a dollar.
    Cost { below: u64, per: Period },
}

/// The jobs to which a target applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JobsOf {
    #[default]
    All,
    Team(String),
    Pool(String),
}

/// A statistic that summarises the times of many jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statistic {
    Mean,
    /// The mean in which each job counts with its GPU hours, or with its vCPU or node hours if no job has GPUs.
    Weighted,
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

    /// Returns `true` if jobs that wait at least as long as `waits` miss the target. Always returns `false` for a target
    /// on which the waits alone do not decide.
    pub(super) fn is_missed_by(&self, waits: impl Iterator<Item = Micros>) -> bool {
        let (TargetLimit::Wait { statistic, below } | TargetLimit::Delay { statistic, below }) = self.limit
        else {
            return false;
        };
        let mut jobs = 0_u128;
        let mut soon = 0_u128;
        let mut sum = 0_u128;
        for wait in waits {
            jobs += 1;
            soon += u128::from(wait < below);
            sum += u128::from(wait.0);
        }
        let percent = match statistic {
            Statistic::Mean => return jobs > 0 && sum >= jobs * u128::from(below.0),
            Statistic::Weighted => return false,
            Statistic::P50 => 50,
            Statistic::P90 => 90,
            Statistic::P95 => 95,
            Statistic::P99 => 99,
            Statistic::Worst => 100,
        };
        soon * 100 < jobs * percent
    }
}

impl Statistic {
    /// The accepted names of each statistic. The first name of a statistic is used for output.
    pub(super) const ALL: [(Statistic, &str); 12] = [
        (Statistic::Mean, "mean"),
        (Statistic::Weighted, "weighted"),
        (Statistic::P50, "p50"),
        (Statistic::P90, "p90"),
        (Statistic::P95, "p95"),
        (Statistic::P99, "p99"),
        (Statistic::Worst, "worst"),
        (Statistic::Mean, "average"),
        (Statistic::P50, "median"),
        (Statistic::Worst, "longest"),
        (Statistic::Worst, "max"),
        (Statistic::Worst, "maximum"),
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
