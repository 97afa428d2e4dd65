//! Preemption: a waiting run gets the resources of less entitled runs if the pool can get no node for it.
//!
//! The waiting run claims what the victims free, so that no other run takes it. A pool makes one decision at a time,
//! followed by a cooldown.

use super::ranking::{Challenger, ClaimRank};
use super::tenure::Tenures;
use super::victim_search::{VictimChoice, VictimLimit, VictimSearch};
use super::victims::{self, NODES_CONSIDERED};
use crate::command::PlanCommand;
use crate::ids::{NodeId, RunId};
use crate::index::TakenCapacity;
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::{PoolInPass, Reservation};
use crate::plan::placement::unplaced::Unplaced;
use crate::policy::Preemption;
use crate::state::pools::Pool;
use crate::time::Millis;
use crate::version;
use std::collections::BTreeSet;

/// The minimum time between two preemptions in a pool. Stopped runs need time to end, and other runs that end by
/// themselves free capacity without any loss.
const COOLDOWN: Millis = Millis::seconds(10);

/// The maximum number of runs for which one pass considers preemption.
const RUNS_PER_PASS: usize = 4;

/// A run that did not fit, and for which others may be stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) run: RunId,
    pub(crate) rank: ClaimRank,
    /// The number of reservations that the pass had made when it reached the run. Those reservations belong to runs
    /// ahead of it.
    pub(crate) reservations_ahead: usize,
}

/// The most entitled runs that did not fit, one for each demand: by rank, and then in queue order.
#[derive(Default)]
pub(crate) struct Candidates(Vec<Candidate>);

impl Candidates {
    /// Returns whether a run of `rank`, which is queued behind all runs added so far, would be among the candidates.
    pub(crate) fn accepts(&self, pool: &Pool, rank: ClaimRank) -> bool {
        (rank.is_guaranteed || pool.settings.policy.preemption != Preemption::None)
            && self.0.get(RUNS_PER_PASS - 1).is_none_or(|last| last.rank < rank)
    }

    pub(crate) fn add(&mut self, candidate: Candidate) {
        if self.0.iter().any(|other| other.run == candidate.run && other.rank == candidate.rank) {
            return;
        }
        self.0.insert(self.0.partition_point(|other| other.rank >= candidate.rank), candidate);
        self.0.truncate(RUNS_PER_PASS);
    }

    /// Removes a run that has been placed after all, as a run within its team's guarantee can be in the borrowers'
    /// round.
    pub(crate) fn remove(&mut self, run: RunId) {
        self.0.retain(|candidate| candidate.run != run);
    }
}

/// Returns the time at which the cooldown ends that started when `pool` last lost a run or a node.
pub(crate) fn cooldown_ends(pool: &Pool) -> Millis {
    if pool.preempted.0 == 0 { Millis(0) } else { pool.preempted.after(COOLDOWN) }
}

/// Preempts the attempts that block the first candidate for which that helps. A run that needs more than the pool has,
/// or that may not preempt, does not hold up the runs behind it.
///
/// `taken` is the capacity of the runs that this pass has started. Those runs cannot be stopped yet, so their nodes are
/// left to the next pass.
pub(crate) fn preempt(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    taken: &[TakenCapacity],
    plan: &mut Plan,
) {
    let (state, now, timeline) = (view.input.state, view.input.now, &unplaced.timeline);
    let Some(nodes) = view.nodes.pool(view.id).filter(|_| !unplaced.candidates.0.is_empty()) else { return };
    let is_resting = cooldown_ends(view.pool) > now;
    if is_resting {
        plan.look_again_at(cooldown_ends(view.pool));
    }
    // A claim can be taken over even during the cooldown, because that stops no additional run.
    let has_claims = timeline.reservations().iter().any(|reservation| reservation.is_claim);
    if (is_resting && !has_claims) || nodes.coming().next().is_some() {
        return;
    }
    let started_on: BTreeSet<NodeId> = taken.iter().map(|taken| taken.id).collect();
    let tenures = Tenures::new(state, view.pool);
    for candidate in &unplaced.candidates.0 {
        let id = candidate.run;
        if plan.commands.iter().any(|command| matches!(command, PlanCommand::Move { run, .. } if *run == id))
        {
            continue;
        }
        let usable = nodes.free().map(|(_, node)| node).filter(|node| !started_on.contains(node));
        let Some((choice, honoured)) = choose_victims(view, unplaced, &tenures, candidate, usable) else {
            continue;
        };
        let mut holds = choice.nodes.iter().flat_map(|(node, _)| timeline.holds(*node));
        let displaces_claim = holds
            .any(|hold| timeline.reservations()[hold.reservation].is_claim && !honoured[hold.reservation]);
        let is_needed = if choice.victims.is_empty() { displaces_claim } else { !is_resting };
        if is_needed && !choice.victims.is_empty() {
            plan.commands.push(PlanCommand::Preempt { run: id, victims: choice.victims });
        }
        if is_needed && state.version() >= version::CLAIMS && !mutants::is(Mutant::ForgetClaim) {
            plan.commands.push(PlanCommand::Claim { run: id, nodes: choice.nodes });
        }
        return;
    }
    // Replan when the protection of a recently started run expires.
    if let Some(at) = victims::next_stoppable_at(state, view.pool, nodes, now) {
        plan.look_again_at(at);
    }
}

/// Chooses the victims of a candidate on some of `nodes`. Also returns, for each reservation, whether it stays intact.
fn choose_victims(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    tenures: &Tenures<'_>,
    &Candidate { run: id, rank, reservations_ahead }: &Candidate,
    nodes: impl Iterator<Item = NodeId>,
) -> Option<(VictimChoice, Vec<bool>)> {
    let (state, timeline, constraints) =
        (view.input.state, &unplaced.timeline, unplaced.constraints.as_ref());
    let run = state.run(id)?;
    let (challenger, demand) = (Challenger::new(view.input, view.pool, id, run), run.demand());
    let is_honoured = |(at, other): (usize, &Reservation)| {
        let is_for_owner = at < unplaced.reservations_of_owners;
        at < reservations_ahead && other.run != id && !challenger.may_displace(other.run, is_for_owner)
    };
    let honoured: Vec<bool> = timeline.reservations().iter().enumerate().map(is_honoured).collect();
    let is_owned = |node| constraints.is_some_and(|pool| pool.is_guaranteed_on(id, &demand, Some(node)));
    let is_owner = rank.is_guaranteed;
    let list_victims = |node| {
        let mut victims = victims::list_victims(state, node, view.input.moment()).unwrap_or_default();
        victims.retain(|victim| {
            let attempt = state.attempt(victim.fence);
            attempt.is_some_and(|attempt| {
                challenger.may_stop(attempt, tenures.find(attempt), victim.protection, is_owner)
            })
        });
        victims
    };
    let search = VictimSearch {
        view,
        timeline,
        who: Eligibility::new(id, &demand),
        demand,
        honoured: &honoured,
        list_victims: &list_victims,
        limit: Some(VictimLimit { tenures, team: challenger.charged_team, is_owner }),
    };
    let forbidden =
        constraints.map(|constraints| constraints.find_forbidden(id, run.need)).unwrap_or_default();
    let is_usable = |node: &NodeId| {
        !unplaced.excluded.contains(node)
            && !forbidden.contains(node)
            && state.fulfils(*node, id)
            && (!rank.is_guaranteed || is_owned(*node))
    };
    let choice = search.choose(&nodes.filter(is_usable).take(NODES_CONSIDERED).collect::<Vec<_>>())?;
    // Later starts of the same pass may have used up the quota that the run had in its turn.
    constraints
        .is_none_or(|constraints| constraints.admits(id, run.need, &choice.nodes))
        .then_some((choice, honoured))
}
