//! A run does not wait for the places that elastic runs have borrowed. The condition is only sufficient: the run is the only one
//! that waits, so no reservation can be in its way.

use crate::checkers::placement::steady_pool::{
    has_surplus, is_budget_spent, is_near_running_limit, list_waiting,
};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::is_constrained;
use crate::naive::demand::NaiveDemand;
use crate::naive::elastic::{list_elastic, list_members};
use crate::naive::restrictions::is_restricted;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{Fence, PoolId, RunId};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// The least time between two samples.
const INTERVAL: Millis = Millis::seconds(2);
/// The members must be stopped within this time or this many samples, whichever takes longer.
const SOON: (Millis, u32) = (Millis::seconds(15), 3);

#[derive(Default)]
pub(crate) struct BorrowedMembersAreReturned {
    sampled: Millis,
    /// Since when each run has waited for borrowed places, and in how many samples.
    waits: BTreeMap<RunId, (Millis, u32)>,
}

/// Lists the borrowed members in a pool that have had their minimum run time, and whose gangs are complete.
fn list_borrowed(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> BTreeSet<Fence> {
    let (state, min_run_time) = (at.before, pool.settings.policy.min_run_time);
    let may_shrink = |run: &&Run| {
        let members =
            list_members(state, run).filter(|member| member.placed.after(min_run_time) <= at.after.now());
        members.count() == run.elements.count() as usize
    };
    let borrowers = list_elastic(state, id).filter(may_shrink);
    borrowers
        .flat_map(|run| run.elements.placed().skip(run.submitted_count() as usize))
        .map(|(_, fence)| fence)
        .collect()
}

/// Finds the run that would fit in a pool without the borrowed members, if nothing else can make room for it.
fn find_waiting_run(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> Option<RunId> {
    let (state, borrowed) = (at.before, Some(list_borrowed(at, id, pool)).filter(|all| !all.is_empty())?);
    let [waiting] = list_waiting(state, id, pool)[..] else { return None };
    let nodes = || state.nodes().map(|(_, node)| node).filter(|node| node.pool == id);
    let mut attempts = nodes().flat_map(|node| &node.attempts).filter_map(|fence| state.attempt(*fence));
    let is_stalled = pool.nodes >= pool.settings.max_instances
        && !nodes().any(|node| node.is_coming())
        && attempts.all(|attempt| attempt.stopping.is_none())
        && !state.claims().any(|(_, claim)| claim.pool == id)
        && !has_surplus(state, id, pool)
        && !is_constrained(state, id)
        && !is_restricted(state, id, at.after.wall())
        && !is_near_running_limit(at, pool);
    let capacity = NaivePoolCapacity::without(state, id, at.silent?, &borrowed);
    (is_stalled && capacity.have(&NaiveDemand::of(waiting.run), &BTreeSet::new())).then_some(waiting.id)
}

impl BorrowedMembersAreReturned {
    fn sample(&mut self, at: &AppliedEntry<'_>, problems: &mut Vec<String>) {
        let (now, earlier) = (at.after.now(), std::mem::take(&mut self.waits));
        for run in at.before.pools().filter_map(|(id, pool)| find_waiting_run(at, id, pool)) {
            let (since, samples) = earlier.get(&run).copied().unwrap_or((now, 0));
            self.waits.insert(run, (since, samples + 1));
            if now.since(since) > SOON.0 && samples >= SOON.1 {
                problems.push(format!(
                    "borrowed members are returned: entry {}: {run} has waited for their places since {since}",
                    at.index
                ));
            }
        }
    }
}

impl Checker for BorrowedMembersAreReturned {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        if at.silent.is_none() || is_budget_spent(at) {
            self.waits.clear();
        } else if at.after.now() >= self.sampled.after(INTERVAL) {
            self.sampled = at.after.now();
            self.sample(at, problems);
        }
        for event in &at.changes.events {
            if let What::Started { slot, .. } = event.what {
                self.waits.remove(&slot.run);
            }
        }
    }
}
