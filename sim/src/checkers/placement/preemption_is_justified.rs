//! S10: checks that a preempted run is less entitled than the waiting run, has had its minimum run time, and blocks the
//! waiting run, which would not fit if it stayed. What an owner may take from borrowers is judged in `sharing/`.

use super::steady_pool::list_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::bookings::list_upcoming;
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::is_constrained;
use crate::naive::demand::NaiveDemand;
use crate::naive::restrictions::is_restricted;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::runs;
use crate::naive::shares::{NaiveShare, find_person};
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::{Fence, NodeId, RunId};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::{Band, Preemption};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::{Attempt, Run};
use tidegate_scheduler::time::Millis;

pub(crate) struct PreemptionIsJustified;

/// Checks that the attempt `victim` may be preempted for the waiting run. The error gives the reason why it may not.
pub(super) fn may_go(
    state: &State,
    quota: &NaiveRunQuota<'_>,
    pool: &Pool,
    (id, waits): (RunId, &Run),
    victim: Fence,
    now: Millis,
) -> Result<(), &'static str> {
    let attempt = state.attempt(victim).ok_or("it is over")?;
    let run = state.run(attempt.slot.run).ok_or("it is over")?;
    let policy = &pool.settings.policy;
    if attempt.stopping.is_some() {
        return Err("it is stopping already");
    }
    let is_owned = quota.find_owning_of(state, victim).is_some();
    if !is_owned && run.terms.as_ref().is_some_and(|extras| extras.protected) {
        return Err("it is protected");
    }
    if now < attempt.placed.after(policy.min_run_time) {
        return Err("it may not be preempted for now");
    }
    let is_of_other_team = state.charged_team(id) != state.charged_team(attempt.slot.run);
    if is_owned && is_of_other_team && quota.is_guaranteed(state, id, Some(attempt.node)) {
        return Ok(());
    }
    if policy.preemption == Preemption::None {
        return Err("its pool does not allow preemption");
    }
    if attempt.tries.preempted + attempt.tries.yielded >= agreed::PREEMPTIONS {
        return Err("it was preempted too often");
    }
    // Waiting raises the band of a run, but gives it no right to preempt.
    let band = Band::of(waits.priority);
    if run.band < band {
        return Ok(());
    }
    if policy.preemption != Preemption::Shares || run.band > band || run.team() == waits.team() {
        return Err("it is as urgent");
    }
    let size = pool.capacity();
    let [mut others, mut own] =
        [run, waits].map(|run| NaiveShare::of_team(state, quota, pool, run.team(), now));
    // A gang starts and stops as a whole, so all of its members count.
    let [lost, gained] = [(run, attempt.resources), (waits, waits.need.on(size))].map(|(run, resources)| {
        let members = if runs::is_gang(run) { run.elements.count() } else { 1 };
        u128::from(resources.dominant_part(size)) * u128::from(members) * 1000
    });
    others.has = others.has.saturating_sub(lost);
    own.has += gained;
    if others.compare(own).is_ge() { Ok(()) } else { Err("its team has no more than its share") }
}

/// Checks the `victims` of a preemption for run `id`. `unusable` holds the silent nodes, and the nodes on which the
/// same entry starts something, since the free capacity that `state` shows there is taken.
fn judge(
    state: &State,
    unusable: &BTreeSet<NodeId>,
    Now { time: now, wall }: Now,
    id: RunId,
    victims: &[Fence],
) -> Result<(), String> {
    let waits = state.run(id).filter(|run| runs::startable(run) > 0).ok_or("it does not wait")?;
    let pool = state.pool(waits.pool).ok_or("its pool is gone")?;
    let quota = NaiveRunQuota::of(state, state.moment());
    for victim in victims {
        may_go(state, &quota, pool, (id, waits), *victim, now)
            .map_err(|why| format!("{victim} is preempted, but {why}"))?;
    }
    let bookings = list_upcoming(state, wall, &[]);
    let is_sheltered = |attempt: &Attempt| {
        bookings.iter().any(|booking| booking.shelters(attempt.slot.run, attempt.node, attempt.devices))
    };
    if let Some(victim) = victims.iter().find(|victim| state.attempt(**victim).is_some_and(is_sheltered)) {
        return Err(format!("{victim} is preempted within its own booking"));
    }
    // If one member of a gang stops, all others stop too.
    let with_gang = |fence: &Fence| {
        let run = state.attempt(*fence).map(|attempt| attempt.slot.run);
        let gang = run.and_then(|run| state.run(run)).filter(|run| runs::is_gang(run));
        let members: Vec<Fence> =
            gang.iter().flat_map(|run| run.elements.placed()).map(|(_, member)| member).collect();
        members.into_iter().chain([*fence])
    };
    let demand = NaiveDemand::of(waits);
    let ending: BTreeSet<Fence> =
        state.attempts().filter(|(_, attempt)| attempt.stopping.is_some()).map(|(fence, _)| fence).collect();
    let fits = |mut gone: BTreeSet<Fence>, barred: &BTreeSet<NodeId>| {
        gone.extend(&ending);
        NaivePoolCapacity::without(state, waits.pool, unusable, &gone).have(&demand, barred)
    };
    if !fits(victims.iter().flat_map(with_gang).collect(), &BTreeSet::new()) {
        return Err(format!("the run does not fit even without {victims:?}"));
    }
    // If no other run waits and the pool has no surplus nodes, the run could also use free capacity on other nodes.
    let others =
        |(other, run): (RunId, &Run)| other != id && run.pool == waits.pool && runs::startable(run) > 0;
    let on: BTreeSet<NodeId> =
        victims.iter().filter_map(|victim| Some(state.attempt(*victim)?.node)).collect();
    let elsewhere = !is_constrained(state, waits.pool)
        && pool.nodes <= pool.settings.max_instances
        && !state.quota().is_exceeded()
        && !state.runs().iter().any(others);
    let barred =
        state.nodes().map(|(node, _)| node).filter(|node| !elsewhere && !on.contains(node)).collect();
    // Members of a gang stop together, so no single member counts as an unnecessary victim.
    let useless = |victim: &&Fence| {
        let gone: BTreeSet<Fence> =
            victims.iter().filter(|other| other != victim).flat_map(with_gang).collect();
        !gone.contains(victim) && fits(gone, &barred)
    };
    // In a restricted pool, the run may be unable to use what the other victims free.
    let may_be_reserved =
        is_restricted(state, waits.pool, wall) || has_rival_ahead(state, &quota, pool, (id, waits), &on);
    match victims.iter().find(useless).filter(|_| demand.members == 1 && !may_be_reserved) {
        Some(victim) => Err(format!("{victim} is preempted for nothing")),
        None => Ok(()),
    }
}

/// Returns whether a run that is at least as urgent may have a reservation on the nodes `on`, which does not count as free.
fn has_rival_ahead(
    state: &State,
    quota: &NaiveRunQuota<'_>,
    pool: &Pool,
    (id, waits): (RunId, &Run),
    on: &BTreeSet<NodeId>,
) -> bool {
    let others =
        |(other, run): (RunId, &Run)| other != id && run.pool == waits.pool && runs::startable(run) > 0;
    let is_owner = |other| on.iter().any(|node| quota.is_guaranteed(state, other, Some(*node)));
    // In a pool with owners, no claim can be taken over by another team.
    let has_own_right = |other| {
        is_owner(other) || (state.run_quota().has_owners(&pool.settings) && state.claim(other).is_some())
    };
    let is_rival = |(other, run): (RunId, &Run)| {
        others((other, run)) && (Band::of(run.priority) >= Band::of(waits.priority) || has_own_right(other))
    };
    let is_first = |(other, run): (RunId, &Run)| {
        let position = |id, run| runs::queue_position(&pool.settings, id, run);
        state.claim(other).is_some()
            || is_owner(other)
            || run.team() != waits.team()
            || find_person(state, pool, other, run) != find_person(state, pool, id, waits)
            || position(other, run) < position(id, waits)
    };
    state.runs().iter().any(|other| is_rival(other) && is_first(other))
}

impl Checker for PreemptionIsJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let Some(silent) = at.silent else { return };
        let find_unusable =
            || list_starts(at).iter().map(|(_, place)| place.node).chain(silent.iter().copied()).collect();
        for command in at.commands {
            if let Command::Plan(PlanCommand::Preempt { run, victims }) = command
                && let Err(why) = judge(at.before, &find_unusable(), at.after.moment(), *run, victims)
            {
                problems.push(format!("S10 preemption: entry {}: for {run}: {why}", at.index));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, part, request, settings, start, submit};
    use tidegate_scheduler::command::{ClientCommand, PoolSettings, Submit};
    use tidegate_scheduler::ids::PoolId;
    use tidegate_scheduler::policy::PoolPolicy;

    #[test]
    fn an_equally_urgent_or_unnecessary_victim_is_detected() {
        let mut state = State::new();
        let policy = PoolPolicy { preemption: Preemption::Bands, ..PoolPolicy::default() };
        let pool = PoolSettings { policy, ..settings("main", 1) };
        let run = |name: &str, priority, vcpu| {
            request(ClientCommand::Submit(Box::new(Submit { priority, ..submit(name, 1, part(vcpu)) })))
        };
        apply(&mut state, vec![request(ClientCommand::ApplyPool(Box::new(pool)))]);
        let on = add_node(&mut state, PoolId(1));
        apply(&mut state, vec![run("a", 0, 2), run("b", 0, 1), run("c", 90, 1)]);
        apply(&mut state, (1..=3).map(|run| start(run, 0, on)).collect());
        apply(&mut state, vec![run("d", 90, 2)]);
        let fences: Vec<Fence> = state.attempts().map(|(fence, _)| fence).collect();
        let [low, small, high] = fences[..] else { panic!("{fences:?}") };
        let judged = |victims: &[Fence]| judge(&state, &BTreeSet::new(), state.moment(), RunId(4), victims);
        assert_eq!(judged(&[low]), Ok(()));
        assert!(judged(&[high]).is_err_and(|why| why.contains("urgent")));
        assert!(judged(&[small]).is_err_and(|why| why.contains("does not fit")));
        assert!(judged(&[low, small]).is_err_and(|why| why.contains("for nothing")));
    }
}
