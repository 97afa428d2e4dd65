//! Checks that no run overtakes one of the same band that needs no more resources, if the other run's team has the
//! lower share or, within a team and with `order: people`, if its user has.

use crate::checkers::placement::steady_pool::{StartStep, WaitingRun, list_start_steps, list_waiting};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::constraints::{NaiveConstraints, is_constrained};
use crate::naive::demand::NaiveDemand;
use crate::naive::restrictions::is_restricted;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::runs::running_allowance;
use crate::naive::shares::NaiveShares;
use tidegate_scheduler::State;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;

pub(crate) struct SharesDecideTurns;

/// Returns whether `other` fits wherever `started` does, and only shares decide between the two.
fn is_rival(state: &State, pool: &Pool, other: &WaitingRun<'_>, started: &WaitingRun<'_>) -> bool {
    let [own, taken] = [other.run, started.run].map(NaiveDemand::of);
    let asks_no_more = match (own.need, taken.need) {
        // Owners go first, and a smaller run may use none of the resource that its team owns.
        _ if state.run_quota().has_owners(&pool.settings) => {
            own.need == taken.need && state.charged_team(other.id) == state.charged_team(started.id)
        }
        (Need::Part(own), Need::Part(taken)) => taken.fits(&own),
        (own, taken) => own == taken,
    };
    asks_no_more
        && other.elements > 0
        && (other.position.0, own.members, taken.members) == (started.position.0, 1, 1)
        && own.time <= taken.time
        && pool.pinned_run != Some(started.id)
}

/// Describes a start out of turn in the first pool that the pass has served. Later pools may have lost quota to it.
fn find_wrong_turn(at: &AppliedEntry<'_>, steps: &[StartStep], coverage: &mut Coverage) -> Option<String> {
    let (state, id) = (at.before, at.before.run(steps.first()?.run)?.pool);
    let pool = state.pool(id).filter(|pool| pool.settings.order != QueueOrder::Strict)?;

    // The serverless queue also starts runs on the VMs of other pools, and has one order for all of them.
    let starts_elsewhere = |step: &StartStep| {
        let host = step.places.first().and_then(|place| state.node(place.node));
        host.map(|node| node.pool) != state.run(step.run).map(|run| run.pool)
    };
    if steps.iter().any(starts_elsewhere)
        || state.claims().next().is_some()
        || is_restricted(state, id, at.after.wall())
    {
        return None;
    }
    let (mut waiting, quota) =
        (list_waiting(state, id, pool), NaiveRunQuota::for_pass(state, at.after.moment()));
    let constraints = NaiveConstraints::new(state, id, pool, &quota);
    let runs: Vec<_> = waiting.iter().map(|waiting| (waiting.id, waiting.run)).collect();
    let mut shares = NaiveShares::new(state, &quota, pool, &runs, at.after.now());
    coverage.mark_each(&[
        (Mark::TeamsShared, shares.has_rival_teams()),
        (Mark::PeopleShared, shares.has_rival_people()),
    ]);
    // A run that quota or a limit keeps off a node may hold up the later runs of its user.
    let may_be_held_up = |index: usize| {
        state.run_quota().covers(&pool.settings)
            && runs[..index].iter().any(|(earlier, _)| state.owner(*earlier) == state.owner(runs[index].0))
    };
    // Only shares are charged here, so later starts are not judged where quota or predictions also decide.
    let is_plain = !is_constrained(state, id) && pool.settings.policy.backfill != Backfill::Predicted;
    for step in steps.iter().take(if is_plain { steps.len() } else { 1 }) {
        let own = waiting.iter().position(|own| own.id == step.run && !step.is_borrowed)?;
        // A run that has claimed slots may use those that a waiting gang keeps from its rivals.
        let has_own_slots = running_allowance(state, pool.workspace) < u32::MAX
            && state.quota_claims().any(|(claimant, _)| claimant == step.run);
        let passed = waiting.iter().enumerate().find(|(index, other)| {
            !has_own_slots
                && shares.is_lower(*index, own)
                && is_rival(state, pool, other, &waiting[own])
                && !may_be_held_up(*index)
                && constraints.admits(other.id, other.run.need, &[step.places[0].node])
        });
        if let Some((_, other)) = passed {
            let who = if other.run.team() == waiting[own].run.team() { "people" } else { "teams" };
            return Some(format!(
                "{who} take turns: entry {}: {} starts before {}, which has the lower share",
                at.index, step.run, other.id
            ));
        }
        let (members, size) = (step.places.len() as u32, pool.capacity());
        waiting[own].elements = waiting[own].elements.checked_sub(members)?;
        shares.charge(
            own,
            u128::from(waiting[own].run.need.on(size).dominant_part(size)) * u128::from(members),
        );
    }
    None
}

impl Checker for SharesDecideTurns {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        problems.extend(find_wrong_turn(at, &list_start_steps(at), coverage));
    }
}
