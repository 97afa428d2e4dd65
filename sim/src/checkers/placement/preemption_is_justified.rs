//! S10: checks the conditions of a preemption that depend on history: the shares of the two teams, that waiting has
//! changed no right, and how often the victim was stopped before. The explorer checks the other rules.

use crate::checkers::planned_stops::{VictimStop, list_stops};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::demand::NaiveDemand;
use crate::naive::elastic::list_members;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::shares::NaiveShare;
use tidegate_scheduler::State;
use tidegate_scheduler::command::StopRule;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::{Band, Preemption};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

pub(crate) struct PreemptionIsJustified;

/// Returns whether the victim's team keeps at least the share that the team of `waiting` reaches.
fn keeps_share(state: &State, stop: &VictimStop<'_>, waiting: &Run, now: Millis) -> Option<bool> {
    let (pool, quota) = (state.pool(stop.run.pool)?, NaiveRunQuota::of(state, state.moment()));
    let [mut theirs, mut own] =
        [stop.run, waiting].map(|run| NaiveShare::of_team(state, &quota, pool, run.team(), now));
    let measure = |resources: Resources| u128::from(resources.dominant_part(pool.capacity())) * 1000;
    let stopped = list_members(state, stop.run).filter(|member| {
        member.stopping.is_none() && (stop.run.gang().is_some() || member.slot == stop.attempt.slot)
    });
    theirs.has = theirs.has.saturating_sub(stopped.map(|member| measure(member.resources)).sum());
    own.has += measure(waiting.need.on(pool.capacity())) * u128::from(NaiveDemand::of(waiting).members);
    Some(theirs.compare(own).is_ge())
}

/// Describes what is wrong with `stop`, if it is a preemption.
pub(super) fn find_objection(state: &State, stop: &VictimStop<'_>, now: Millis) -> Option<String> {
    let VictimStop { fence, attempt, run, .. } = *stop;
    let by = stop.by.filter(|_| stop.cause == StopCause::Preempted)?;
    let (waiting, pool) = (state.run(by)?, &state.pool(run.pool)?.settings);
    let may_be_reclaim = *stop.rule == StopRule::Guarantee
        && state.run_quota().has_owners(pool)
        && state.charged_team(by) != state.charged_team(attempt.slot.run);
    // Waiting raises the band of a run, but gives it neither a right to preempt nor protection.
    let [band, of_victim] = [waiting, run].map(|run| Band::of(run.priority));
    let why = match pool.policy.preemption {
        _ if may_be_reclaim => return None,
        Preemption::None => "its pool does not allow preemption",
        _ if of_victim < band => return None,
        _ if attempt.tries.preempted + attempt.tries.yielded >= agreed::PREEMPTIONS => {
            "it was preempted too often"
        }
        Preemption::Shares if of_victim == band && run.team() != waiting.team() => {
            (!keeps_share(state, stop, waiting, now)?).then_some("its team has no more than its share")?
        }
        Preemption::Bands | Preemption::Shares => "it is as urgent",
    };
    Some(format!("{fence} is preempted for {by}, but {why}"))
}

impl Checker for PreemptionIsJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let wrong = list_stops(at).iter().find_map(|stop| find_objection(at.before, stop, at.after.now()));
        problems.extend(wrong.map(|wrong| format!("S10 preemption: entry {}: {wrong}", at.index)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::planned_stops::read_stops;
    use crate::example::{add_node, apply, part, request, settings, start, submit};
    use tidegate_scheduler::command::{ClientCommand, PlanCommand, Submit};
    use tidegate_scheduler::ids::{Fence, PoolId, RunId};
    use tidegate_scheduler::policy::PoolPolicy;
    use tidegate_scheduler::stored;

    #[test]
    fn an_equally_urgent_victim_is_detected() {
        let mut state = State::new();
        let policy = PoolPolicy::default().with_preemption(Preemption::Bands);
        let pool = settings("main", 1).with_policy(policy);
        let run = |name: &str, priority, vcpu| {
            request(ClientCommand::Submit(Box::new(Submit { priority, ..submit(name, 1, part(vcpu)) })))
        };
        apply(&mut state, vec![request(ClientCommand::ApplyPool(Box::new(pool)))]);
        let on = add_node(&mut state, PoolId(1));
        apply(&mut state, vec![run("a", 0, 2), run("b", 0, 1), run("c", 90, 1)]);
        apply(&mut state, (1..=3).map(|run| start(run, 0, on)).collect());
        apply(&mut state, vec![run("d", 90, 2)]);
        let fences: Vec<Fence> = state.attempts().map(|(fence, _)| fence).collect();
        let [low, _, high] = fences[..] else { panic!("{fences:?}") };
        let judge = |victim: Fence| {
            // Only the core can construct a `PlannedStop`, so the decision is read from its stored form.
            let stop = (state.attempt(victim).unwrap().slot.run, vec![victim], StopRule::Priority);
            let decision = (Some(RunId(4)), vec![stop], Vec::<()>::new());
            let command = PlanCommand::Rearrange(stored::read(&stored::write(&decision)).unwrap());
            find_objection(&state, &read_stops(&state, &command)[0], state.now())
        };
        assert_eq!(judge(low), None);
        assert!(judge(high).is_some_and(|why| why.contains("urgent")));
    }
}
