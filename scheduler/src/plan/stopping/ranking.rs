//! Ranks the claims that runs have on resources, and decides which one wins when two meet.
//!
//! Every reason to take resources from a run belongs here. `docs/design/placement.md` gives the order.

use super::tenure::Tenure;
use super::victims::Protection;
use crate::access::principal;
use crate::command::QueueOrder;
use crate::ids::RunId;
use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::plan::queue::shares::PoolShares;
use crate::policy::{Band, Preemption};
use crate::resources::Resources;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use crate::state::runs::{Attempt, Run};

/// A run's relation to the resources in dispute: it either waits for them or holds them.
#[derive(Clone, Copy)]
pub(crate) enum Stake<'a> {
    /// The run waits for resources, with or without a reservation.
    Waiting(&'a Run),
    /// The run holds resources.
    Running(&'a Run),
}

/// The strength of a claim on resources. The greater rank wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClaimRank {
    /// Whether the run waits for resources that are within its team's guarantee.
    pub(crate) is_guaranteed: bool,
    band: Band,
}

impl ClaimRank {
    /// Returns the rank of the waiting runs whose priority lies in this band.
    pub(crate) fn from_priority(band: Band, is_guaranteed: bool) -> ClaimRank {
        ClaimRank { is_guaranteed: is_guaranteed && !mutants::is(Mutant::NeverReclaim), band }
    }
}

/// Returns the rank of a claim. `is_guaranteed` depends on the node and on the team's other runs, so the caller
/// supplies it.
///
/// Waiting raises a run's band, and so its position in the queue, but gives it no right to stop others. Once the run
/// has started, the raised band protects it. Otherwise it would be stopped and come first again, in a loop.
pub(crate) fn rank(stake: Stake<'_>, is_guaranteed: bool) -> ClaimRank {
    let band = match stake {
        Stake::Waiting(run) if !mutants::is(Mutant::PreemptByAge) => Band::of(run.priority),
        Stake::Waiting(run) | Stake::Running(run) => run.band,
    };
    ClaimRank::from_priority(band, is_guaranteed)
}

/// Returns the millionths of a node that change hands when `run` starts or stops an attempt with `resources`.
///
/// A gang starts and stops as a whole. If only one member counted, two gangs could each appear to have the smaller share,
/// and would preempt each other in turn.
fn compute_part(pool: &Pool, run: &Run, resources: Resources) -> i64 {
    resources.dominant_part(pool.capacity()) as i64 * i64::from(run.members())
}

/// A waiting run that may take resources from others.
pub(crate) struct Challenger<'a> {
    state: &'a State,
    pool: &'a Pool,
    shares: PoolShares<'a>,
    id: RunId,
    run: &'a Run,
    /// The team whose quota the run uses.
    pub(crate) charged_team: &'a str,
    band: Band,
    /// The share that the run's team would have with the run started, or `None` if shares do not count.
    share: Option<Ratio>,
}

impl<'a> Challenger<'a> {
    pub(crate) fn new(input: &'a PlanInput<'a>, pool: &'a Pool, id: RunId, run: &'a Run) -> Challenger<'a> {
        let (state, shares) = (input.state, PoolShares::new(input, pool));
        let part = compute_part(pool, run, run.need.on(pool.capacity()));
        let share = (pool.settings.policy.preemption == Preemption::Shares)
            .then(|| shares.find_team_share(run.team(), part));
        let band = rank(Stake::Waiting(run), false).band;
        Challenger { state, pool, shares, id, run, charged_team: state.charged_team(id), band, share }
    }

    /// Returns whether the challenger may stop `attempt`. `is_owner` is whether the challenger stays within its team's
    /// guarantee on that attempt's node.
    pub(crate) fn may_stop(
        &self,
        attempt: &Attempt,
        tenure: Tenure<'_>,
        protection: Protection,
        is_owner: bool,
    ) -> bool {
        let is_of_other_team = || self.state.charged_team(attempt.slot.run) != self.charged_team;
        let is_exposed = match tenure {
            Tenure::Borrowed(debt) if protection == Protection::Requested && !debt.voids_protection() => {
                false
            }
            Tenure::Borrowed(_) if is_owner && is_of_other_team() => return true,
            Tenure::Borrowed(_) => !attempt.tries.is_exhausted(),
            Tenure::Guaranteed if is_of_other_team() => false,
            Tenure::Guaranteed | Tenure::Unowned => protection == Protection::None,
        };
        is_exposed && self.wins_by_policy(attempt)
    }

    /// Returns whether the pool's `preemption` lets the challenger stop an attempt.
    ///
    /// A higher band always wins. In the same band an attempt stays, unless its team would keep at least the share that the
    /// challenger's team reaches.
    fn wins_by_policy(&self, attempt: &Attempt) -> bool {
        let preempts = self.pool.settings.policy.preemption != Preemption::None;
        let Some(run) = self.state.run(attempt.slot.run).filter(|_| preempts) else { return false };
        let band = rank(Stake::Running(run), false).band;
        match self.share {
            _ if mutants::is(Mutant::PreemptEquals) => true,
            _ if band != self.band => band < self.band,
            Some(own_share) if run.team() != self.run.team() => {
                let part = compute_part(self.pool, run, attempt.resources);
                self.shares.find_team_share(run.team(), -part) >= own_share
            }
            _ => false,
        }
    }

    /// Returns whether `attempt`, which has had its turn, may yield to the challenger.
    ///
    /// An attempt never yields to a lower priority, nor to another team if it is within its own team's guarantee.
    /// Between teams or people, the challenger's share must not end up larger than the other's is now, so splitting
    /// work into short runs gains no share.
    pub(crate) fn may_take_turn_from(&self, attempt: &Attempt, tenure: Tenure<'_>) -> bool {
        let (state, id) = (self.state, attempt.slot.run);
        let Some(run) = state.run(id).filter(|_| id != self.id) else { return false };
        let is_guaranteed =
            matches!(tenure, Tenure::Guaranteed) && state.charged_team(id) != self.charged_team;
        if is_guaranteed || run.priority > self.run.priority || run.band > self.run.band {
            return false;
        }
        let part = compute_part(self.pool, self.run, self.run.need.on(self.pool.capacity()));
        let [team, own_team] = [run.team(), self.run.team()];
        let [user, own_user] = [id, self.id].map(|run| principal::user_of(state.owner(run)));
        match self.pool.settings.order {
            _ if Band::of(run.priority) < self.band || mutants::is(Mutant::YieldBeyondShare) => true,
            QueueOrder::Fair | QueueOrder::People if team != own_team => {
                self.shares.find_team_share(team, 0) >= self.shares.find_team_share(own_team, part)
            }
            QueueOrder::People if user != own_user => {
                self.shares.find_personal_share(team, user, 0)
                    >= self.shares.find_personal_share(team, own_user, part)
            }
            QueueOrder::Strict | QueueOrder::Fair | QueueOrder::People => true,
        }
    }

    /// Returns whether the challenger may take what is reserved for the run `other`, which is ahead of it.
    /// `is_for_owner` is whether `other` is within its team's guarantee.
    pub(crate) fn may_displace(&self, other: RunId, is_for_owner: bool) -> bool {
        let has_higher_band =
            self.state.run(other).is_none_or(|run| rank(Stake::Waiting(run), false).band < self.band);
        has_higher_band && (!is_for_owner || self.state.charged_team(other) == self.charged_team)
    }
}
