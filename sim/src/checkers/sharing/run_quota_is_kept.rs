//! Checks that no start exceeds a limit, a budget, or what other teams lend. The usage is counted from the attempts of
//! the committed state, so the check holds whichever leader planned them. A claim is judged when it is made, and not again
//! at its start.
//!
//! A limit may also be lowered between a plan and its entry. That is rare, so plans are applied once more after such a
//! change.

use super::list_planned_starts;
use crate::checkers::placement::steady_pool::{StartStep, list_starts};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::run_quota::{NaiveMeter, NaiveRunQuota, group_attempts, list_parts};
use crate::naive::runs::has_paid_claim;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, Command, Entry};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::state::quota::Allowance;

pub(crate) struct RunQuotaIsKept;

/// Returns a meter that leaves `run` less than `measure` says, whether or not claims count. Each meter is judged by
/// itself, because a claim and its stopping victims together may exceed a limit that runs alone cannot reach.
fn find_obstacle<'q, 'a>(
    quota: &'q NaiveRunQuota<'a>,
    with_claims: &NaiveRunQuota<'_>,
    run: RunId,
    measure: &dyn Fn(&NaiveMeter<'_>) -> u64,
) -> Option<&'q NaiveMeter<'a>> {
    quota.meters.iter().zip(&with_claims.meters).find_map(|(meter, claimed)| {
        (measure(meter) > meter.count_room_for(run).max(claimed.count_room_for(run))).then_some(meter)
    })
}

/// Describes the first of `starts` that quota forbids, if any.
fn find_excess(at: &AppliedEntry<'_>, starts: &[StartStep], coverage: &mut Coverage) -> Option<String> {
    let state = at.before;
    let mut quota = NaiveRunQuota::of(state, at.after.moment()).with_lending();
    // A team withholds nothing from lending on top of its claim, because the stopping runs free the claimed quota.
    let mut with_claims = NaiveRunQuota::for_pass(state, at.after.moment());
    let mut redeemed = BTreeSet::new();
    for StartStep { run: id, places, is_borrowed } in starts {
        let run = state.run(*id)?;
        let pool = state.pool(state.node(places.first()?.node)?.pool)?;
        let parts = list_parts(state, pool, run.need, places);
        if *is_borrowed {
            for part in parts {
                if find_obstacle(&quota, &with_claims, *id, &|meter| meter.measure_member(*id, pool, part))
                    .is_some()
                {
                    return Some(format!("{id} borrows {places:?}, but has no quota left for {part:?}"));
                }
                quota.charge_member(*id, pool, part);
                with_claims.charge_member(*id, pool, part);
            }
            continue;
        }
        with_claims.refund_claim(*id);
        let is_prepaid = state.claim(*id).is_some() && redeemed.insert(*id);
        if !is_prepaid
            && let Some(meter) =
                find_obstacle(&quota, &with_claims, *id, &|meter| meter.measure(*id, pool, &parts))
        {
            let (needed, room) = (meter.measure(*id, pool, &parts), meter.count_room_for(*id));
            return Some(format!(
                "{id} takes {needed} on {places:?}, but {room} are left by {:?}",
                meter.accounts
            ));
        }
        quota.charge(*id, pool, &parts, None);
        with_claims.charge(*id, pool, &parts, None);
        for meter in quota.meters.iter().filter(|meter| meter.measure(*id, pool, &parts) > 0) {
            if let Some(holder) = meter.find_overfull_holder(*id).filter(|_| !is_prepaid) {
                return Some(format!(
                    "with {id} on {places:?}, {holder:?} occupies more GPUs than {:?} allow",
                    meter.accounts
                ));
            }
            let room = meter.count_room_for(*id);
            if room == 0 {
                let is_kept = meter.count_room_beside_owners(state.charged_team(*id)) == Some(0);
                coverage.mark(if is_kept { Mark::LendingLimitReached } else { Mark::RunQuotaReached });
            }
        }
    }
    None
}

/// Applies the plan on a fork in which the owner of a run may start nothing more, and describes any start of that user.
fn find_unchecked_start(at: &AppliedEntry<'_>, run: RunId) -> Option<String> {
    let (state, owner) = (at.before, at.before.owner(run));
    let count = |state: &State| {
        group_attempts(state).iter().filter(|group| state.owner(group.run) == owner).count() as u64
    };
    let workspace = state.workspace_name(state.run(run)?.workspace);
    let key = RunQuotaKey::new(workspace, QuotaUnit::RunningRuns, QuotaHolder::User(owner.into()));
    let change = Box::new(RunQuotaChange::new(key.clone(), Some(Allowance::capped(count(state)))));
    let lowered = Command::Client { key: None, command: ClientCommand::SetRunQuota(change) };
    let plan = at.commands.iter().filter(|command| matches!(command, Command::Plan(_))).cloned();
    let mut fork = state.fork();
    let commands = [lowered].into_iter().chain(plan).collect();
    fork.apply(at.index, &Entry { now: at.after.now(), wall: at.after.wall(), commands });
    // Check that the limit was actually set, which fails for a removed user.
    (fork.run_quota().allowance(&key).is_some() && count(&fork) > count(state)).then(|| {
        format!("{owner} would have {} running runs under a limit of {}", count(&fork), count(state))
    })
}

/// Returns a run that the entry has given a claim, although a limit forbids its start even once all stops have ended.
fn find_unpaid_claim(at: &AppliedEntry<'_>) -> Option<RunId> {
    let state = at.after;
    let is_new = |id: &RunId| {
        at.before.claim(*id).is_none() && state.claim(*id).is_some_and(|claim| !claim.is_restart)
    };
    let claimants = Vec::from_iter(state.claims().map(|(id, _)| id).filter(is_new));

    // A client may have lowered a limit since the plan.
    if claimants.is_empty() || at.commands.iter().any(|command| matches!(command, Command::Client { .. })) {
        return None;
    }

    let quota = NaiveRunQuota::of(state, state.moment());
    let bookings = list_upcoming(at.before, state.wall(), at.commands);

    // A start within a booking needs no quota, so the same pass may make it after the claim has been paid.
    let starts = list_starts(at);
    let unbooked = list_planned_starts(at);
    let is_booked_start =
        |id| starts.iter().any(|(run, _)| *run == id) && unbooked.iter().all(|start| start.run != id);
    let mut uncounted = group_attempts(state);
    uncounted.retain(|group| {
        is_booked_start(group.run)
            || state
                .attempts()
                .any(|(_, attempt)| attempt.slot.run == group.run && attempt.stopping.is_some())
    });

    claimants.into_iter().find(|id| {
        let pool = state.run(*id).filter(|_| !bookings.iter().any(|booking| booking.is_held_by(*id)));
        pool.and_then(|run| state.pool(run.pool))
            .is_some_and(|pool| !quota.allows_without(state, *id, pool, &uncounted))
    })
}

impl Checker for RunQuotaIsKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        if !at.before.run_quota().is_empty()
            && let Some(run) = find_unpaid_claim(at)
        {
            problems.push(format!("run quota is kept: entry {}: {run} gets a claim without quota", at.index));
        }

        let starts = if at.before.run_quota().is_empty() { Vec::new() } else { list_planned_starts(at) };
        let Some(first) = starts.first() else { return };
        if let Some(excess) = find_excess(at, &starts, coverage) {
            let claims: Vec<_> = at.before.claims().collect();
            problems.push(format!(
                "run quota is kept: entry {}: {excess}; the entry is {:?}, after the claims {claims:?}",
                at.index, at.commands
            ));
        }
        // Sampling is enough, because the check in `apply` is the same for every entry. Skip entries with starts within
        // a booking or on a claim, which that check exempts.
        if at.index.is_multiple_of(8)
            && starts.iter().all(|step| !has_paid_claim(at.before, step.run))
            && starts.iter().map(|step| step.places.len()).sum::<usize>() == list_starts(at).len()
            && let Some(start) = find_unchecked_start(at, first.run)
        {
            problems.push(format!("run quota is rechecked: entry {}: {start}", at.index));
        }
    }
}
