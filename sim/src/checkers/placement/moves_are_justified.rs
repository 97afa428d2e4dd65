//! Checks that a run moves to another pool only if its own pool cannot get a node for it, if its VMs were evicted too
//! often, if it has a deadline, or to start at once in the pool to which it was submitted. A run falls back only after
//! the pool's delay, moves only to where it can start, and stays charged to its team.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::bookings::list_upcoming;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::run_rules::NaiveRules;
use crate::naive::runs::{self, requestable_nodes};
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::machine;
use tidegate_scheduler::policy::{Backfill, Band};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

pub(crate) struct MovesAreJustified;

fn was_evicted_too_often(run: &Run, max: u16) -> bool {
    let evicted = |element| match run.elements.state(element) {
        Some(ElementState::Waiting(tries)) => tries.evicted,
        _ => 0,
    };
    (0..run.elements.count()).any(|element| evicted(element) >= max)
}

/// Returns `true` if `run` may move for reasons other than a shortage of nodes: it has a deadline, waits only so long
/// for a low-priority VM, or was evicted too often.
fn chooses_tier(state: &State, id: RunId, run: &Run) -> bool {
    state.settings(id).is_some_and(|settings| settings.dedicated_after_time.is_some())
        || run.terms.as_ref().is_some_and(|extras| {
            extras.deadline.is_some()
                || extras.dedicated_after.is_some_and(|max| was_evicted_too_often(run, max))
        })
}

/// Counts the nodes of `pool` that are on their way or can be requested.
fn count_new_nodes(state: &State, pool: PoolId, now: Millis) -> u32 {
    let coming = state.nodes().filter(|(_, node)| node.pool == pool && node.is_coming()).count() as u32;
    coming + requestable_nodes(state, pool, now)
}

/// Returns `true` if run `id` would be leaving a pool in which it could start on the nodes that are on their way or can
/// be requested, without another reason to move.
fn leaves_nodes(state: &State, id: RunId, silent: &BTreeSet<NodeId>, now: Millis) -> bool {
    let Some(run) = state.run(id).filter(|run| !chooses_tier(state, id, run)) else { return false };
    let new_nodes = count_new_nodes(state, run.pool, now);
    let has_quota = |pool| !NaiveRunQuota::for_pass(state, state.moment()).forbids(state, id, pool);
    runs::startable(run) > 0
        && new_nodes > 0
        && fits(state, id, run.pool, silent, new_nodes)
        && state.pool(run.pool).is_some_and(has_quota)
        && !may_be_held_up(state, id, run.pool, silent, new_nodes)
}

/// Returns `true` if `pool` may request no node for run `id` because of another waiting run: a gang, whose reservation can
/// count on the `new_nodes`, or, without backfill, a run that could not start even on them. A gang needs its places
/// together, so any other run may leave it too few.
fn may_be_held_up(state: &State, id: RunId, pool: PoolId, silent: &BTreeSet<NodeId>, new_nodes: u32) -> bool {
    let backfills = state.pool(pool).is_some_and(|pool| pool.settings.policy.backfill != Backfill::None);
    let is_gang = state.run(id).is_some_and(runs::is_gang);
    state.runs().iter().any(|(other, run)| {
        other != id
            && run.pool == pool
            && runs::startable(run) > 0
            && (is_gang || runs::is_gang(run) || !(backfills || fits(state, other, pool, silent, new_nodes)))
    })
}

/// Returns `true` if `to` is the run's home pool, or a fallback of its home or current pool whose delay has passed.
fn is_due(state: &State, id: RunId, run: &Run, to: PoolId, now: Millis) -> bool {
    let since = if run.band > Band::of(run.priority) { run.queued } else { run.waits_since };
    let allows = |from: PoolId| {
        let mut names = state.pool(from).into_iter().flat_map(|pool| &pool.settings.policy.fallbacks);
        names.any(|name| state.find_pool(run.workspace, name).is_some_and(|(named, _)| named == to))
            && now.since(since) >= state.pool_options(from).fallback_after
    };
    allows(run.pool) || state.home_pool(id).is_some_and(|home| home == to || allows(home))
}

/// Returns `true` if the elements of run `id` that start together fit on the ready nodes of pool `to` plus `new_nodes`
/// new ones.
fn fits(state: &State, id: RunId, to: PoolId, silent: &BTreeSet<NodeId>, new_nodes: u32) -> bool {
    let (Some(run), Some(pool)) = (state.run(id), state.pool(to)) else { return false };
    let settings = state.settings(id).cloned().unwrap_or_default();
    let vms_match = settings.require.is_empty() || settings.matching_pools.contains(&to);
    let has_labels = |node| match state.machines().node(node) {
        Some(own) => machine::fulfils(&own.labels, &settings.require),
        None => vms_match,
    };
    let ready = state
        .nodes()
        .filter(|(id, node)| node.pool == to && node.is_ready() && !silent.contains(id) && has_labels(*id));
    let on_ready = ready.map(|(_, node)| node.free.times(&run.need.on(node.capacity(pool))));
    let on_each_new = if vms_match { pool.capacity().times(&run.need.on(pool.capacity())) } else { 0 };
    let members = if runs::is_gang(run) { run.elements.count() } else { 1 };
    on_ready.fold(on_each_new.saturating_mul(new_nodes.into()), u64::saturating_add) >= members.into()
}

fn exceeds_limits(state: &State, id: RunId, run: &Run, pool: PoolId) -> bool {
    state.settings(id).is_some_and(|settings| {
        let rules = NaiveRules::of(state, pool, settings);
        let mut submit = Submit {
            priority: run.priority,
            settings: settings.clone(),
            ..Submit::new("", run.need, run.digest)
        };
        submit.scheduling.protected = run.is_protected();
        rules.apply_defaults(&mut submit);
        rules
            .find_excess(submit.need, submit.priority, submit.scheduling.protected, &submit.settings)
            .is_some()
    })
}

/// Returns the reason why moving run `id` to pool `to` was wrong in the state before the entry, or `None` if the move
/// was justified.
fn find_fault(at: &AppliedEntry<'_>, id: RunId, to: PoolId) -> Option<&'static str> {
    let (before, now, silent) = (at.before, at.after.now(), at.silent?);
    let run = before.run(id)?;

    // A serverless run is at home in the pools of all its offers.
    if before.is_offered_to(id, before.pool(to)?) {
        return None;
    }

    // Also use the state after the entry, because a budget may have run out or been renewed since the previous entry.
    let is_open = [before, at.after].iter().all(|state| runs::count_certain_nodes(state, run.pool, now) > 0);
    // The entry's own starts may have taken the run's quota, or the ready nodes that a gang needs beside the new ones.
    let has_quota = |pool| !NaiveRunQuota::for_pass(at.after, at.after.moment()).forbids(at.after, id, pool);
    let has_room = fits(at.after, id, run.pool, silent, count_new_nodes(before, run.pool, now))
        && at.after.pool(run.pool).is_some_and(has_quota);
    let new_nodes = count_new_nodes(before, to, now).max(count_new_nodes(at.after, to, now));
    let starts_at_home = before.home_pool(id) == Some(to) && fits(before, id, to, silent, 0);
    // A start within a booking needs no quota, unless the booking is a personal one.
    let is_holder = list_upcoming(before, at.after.wall(), at.commands)
        .iter()
        .any(|one| one.pool == to && one.is_active && !one.booking.is_personal && one.is_held_by(id));
    let has_requests = at.commands.iter().any(|command| matches!(command, Command::Client { .. }));
    let keeps_team = at.after.run(id).is_none() || before.charged_team(id) == at.after.charged_team(id);
    // The defaults of the new pool may change what the run needs.
    let moved = if at.after.run(id).is_some() { at.after } else { before };
    if is_open && has_room && leaves_nodes(before, id, silent, now) && !starts_at_home {
        Some("its pool can get nodes")
    } else if !chooses_tier(before, id, run) && !is_due(before, id, run, to, now) {
        Some("that is no fallback whose delay has passed")
    } else if !fits(before, id, to, silent, new_nodes) {
        Some("it cannot start there")
    } else if !is_holder
        && NaiveRunQuota::of(before, at.after.moment()).surely_forbids(moved, id, before.pool(to)?)
    {
        Some("quota forbids it to start there")
    } else if before.home_pool(id) != Some(to) && exceeds_limits(before, id, run, to) {
        Some("it exceeds the limits of that pool")
    } else if !has_requests && !keeps_team && !before.has_inherited_team(id) {
        Some("that charges it to another team")
    } else {
        None
    }
}

impl Checker for MovesAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            let Command::Plan(PlanCommand::Move { run, pool }) = command else { continue };
            if let Some(fault) = find_fault(at, *run, *pool) {
                problems.push(format!(
                    "moves are justified: entry {}: {run} moves to {pool} although {fault}",
                    at.index
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{apply, limit, pool, request, run};

    #[test]
    fn a_run_may_not_leave_a_pool_that_can_grow() {
        let mut state = State::new();
        apply(&mut state, vec![request(pool("main", 1)), request(run("a", 1))]);
        assert!(leaves_nodes(&state, RunId(1), &BTreeSet::new(), Millis(0)));
        apply(&mut state, vec![request(limit(Some(0)))]);
        assert!(!leaves_nodes(&state, RunId(1), &BTreeSet::new(), Millis(0)), "there is no quota for a node");
    }
}
