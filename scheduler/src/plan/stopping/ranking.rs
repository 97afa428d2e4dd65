//! Ranks the claims that runs have on resources, and decides which one wins when two meet.
//!
//! Every reason to take resources from a run belongs here. `docs/design/placement.md` gives the order.

use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::plan::queue::team_share;
use crate::policy::{Band, Preemption};
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use crate::state::runs::{Attempt, Run};

/// How a run comes to want or to have resources.
#[derive(Clone, Copy)]
pub(crate) enum Stake<'a> {
    /// The run waits for resources, with or without a reservation.
    Waiting(&'a Run),
    /// The run has resources for this attempt.
    Running(&'a Run, &'a Attempt),
}

/// The strength of a claim on resources. The greater one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClaimRank(Band);

impl ClaimRank {
    /// Returns the rank of the waiting runs whose priority lies in this band.
    pub(crate) fn from_priority(band: Band) -> ClaimRank {
        ClaimRank(band)
    }
}

/// Ranks a claim.
///
/// Waiting raises a run's band, and so its place in the queue, but gives it no right to stop others. Once the run has
/// started, the raised band protects it. Otherwise it would be stopped and come first again, in a loop.
pub(crate) fn rank(stake: Stake<'_>) -> ClaimRank {
    match stake {
        Stake::Waiting(run) if mutants::is(Mutant::PreemptByAge) => ClaimRank(run.band),
        Stake::Waiting(run) => ClaimRank::from_priority(Band::of(run.priority)),
        Stake::Running(run, _) => ClaimRank(run.band),
    }
}

/// A waiting run that may take resources from others.
pub(crate) struct Challenger<'a> {
    input: &'a PlanInput<'a>,
    pool: &'a Pool,
    rank: ClaimRank,
    team: &'a str,
    /// The share that its team would have; `None` if shares do not count.
    share: Option<Ratio>,
}

impl<'a> Challenger<'a> {
    pub(crate) fn new(input: &'a PlanInput<'a>, pool: &'a Pool, run: &'a Run) -> Challenger<'a> {
        let part = run.need.on(pool.capacity()).dominant_part(pool.capacity()) as i64;
        let share = (pool.settings.policy.preemption == Preemption::Shares)
            .then(|| team_share::share_with(input, pool, run.team(), part));
        Challenger { input, pool, rank: rank(Stake::Waiting(run)), team: run.team(), share }
    }

    /// Returns whether the challenger may take what another run has or has reserved.
    ///
    /// A higher rank always wins. At equal rank a reservation stays, and a running attempt stays unless its team would keep
    /// at least the share that the challenger's team reaches.
    pub(crate) fn outranks(&self, holder: Stake<'_>) -> bool {
        match (holder, self.share) {
            (Stake::Running(..), _) if mutants::is(Mutant::PreemptEquals) => true,
            _ if rank(holder) != self.rank => rank(holder) < self.rank,
            (Stake::Running(run, attempt), Some(own_share)) if run.team() != self.team => {
                let part = attempt.resources.dominant_part(self.pool.capacity()) as i64;
                team_share::share_with(self.input, self.pool, run.team(), -part) >= own_share
            }
            _ => false,
        }
    }
}
