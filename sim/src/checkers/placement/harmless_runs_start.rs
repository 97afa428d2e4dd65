//! L3: checks that, under EASY backfill, a run that fits does not keep waiting if it cannot delay the first run,
//! whichever nodes and GPUs are reserved for the first run. The condition is only sufficient, so it needs no model of
//! the planner's choices.

use super::capacity_over_time::{CapacityOverTime, NodeOverTime};
use super::steady_pool::{find_first, is_budget_spent, is_steady, list_starts, list_waiting};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::demand::NaiveDemand;
use std::collections::BTreeMap;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;

/// The minimum time between two samples.
const INTERVAL: Millis = Millis::seconds(2);

/// A harmless run must start within this time or this many samples, whichever takes longer.
const SOON: (Millis, u32) = (Millis::seconds(12), 3);

#[derive(Default)]
pub(crate) struct HarmlessRunsStart {
    sampled: Millis,
    /// For each harmless run, the time since which it has been waiting and the number of samples in which it was.
    harmless: BTreeMap<RunId, (Millis, u32)>,
}

/// Returns whether an element with `need` fits on `node` now, and leaves capacity for all members of `first` that could
/// start there at `from`.
fn fits_beside(node: &NodeOverTime<'_>, need: &Need, first: &NaiveDemand, now: Millis, from: Millis) -> bool {
    let (free_now, free_then) = (node.free_at(now), node.free_at(from));
    if free_now.count_fitting(need) == 0 {
        return false;
    }
    let members = free_then.count_fitting(&first.need).min(first.members.into());
    let (Need::Part(part), Need::Part(reserved)) = (need, first.need) else { return members == 0 };
    // In the worst case, each member gets separate GPUs, and exactly those that this element could use.
    let usable = free_now.gpus.iter().filter(|free| **free >= part.gpu_milli.min(1000)).count() as u64;
    let count_gpus = |milli: u32| u64::from(milli.div_ceil(1000));
    u64::from(part.vcpu) + members * u64::from(reserved.vcpu) <= free_then.vcpu.into()
        && part.memory_mib + members * reserved.memory_mib <= free_then.memory_mib
        && (part.gpu_milli == 0
            || count_gpus(part.gpu_milli) + members * count_gpus(reserved.gpu_milli) <= usable)
}

/// Lists the waiting runs of pool `id` that could start without delaying the first run. Returns `None` if the first
/// run's start is not known.
fn list_harmless(
    at: &AppliedEntry<'_>,
    id: PoolId,
    pool: &Pool,
    coverage: &mut Coverage,
) -> Option<Vec<RunId>> {
    let now = at.after.now();
    let waiting = list_waiting(at.before, id, pool);
    let first = NaiveDemand::of(find_first(&waiting)?.run);
    let capacity = CapacityOverTime::of(at.before, id, at.silent?);
    let from = capacity.find_earliest_start(&first, now).filter(|from| *from > now)?;
    let mut harmless = Vec::new();
    // Skip runs that have failed before, because they may avoid the nodes on which they failed.
    for later in waiting.iter().filter(|later| later.run.failed_on().is_none()) {
        let demand = NaiveDemand::of(later.run);
        if !capacity.fits_at(&demand, now) {
            continue;
        }
        coverage.mark(Mark::WaitJudged);
        let has_room =
            || capacity.nodes().any(|(_, node)| fits_beside(node, &demand.need, &first, now, from));
        if now.after(demand.time) <= from || (demand.members == 1 && has_room()) {
            harmless.push(later.id);
        }
    }
    Some(harmless)
}

impl HarmlessRunsStart {
    fn sample(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let now = at.after.now();
        let earlier = std::mem::take(&mut self.harmless);
        let starts = list_starts(at);
        for (id, pool) in at.before.pools() {
            let is_of_pool = |run: RunId| at.before.run(run).is_some_and(|run| run.pool == id);
            if pool.settings.policy.backfill != Backfill::Easy
                || starts.iter().any(|(run, _)| is_of_pool(*run))
                || !is_steady(at, id, pool)
            {
                continue;
            }
            for run in list_harmless(at, id, pool, coverage).unwrap_or_default() {
                let (since, samples) = earlier.get(&run).copied().unwrap_or((now, 0));
                self.harmless.insert(run, (since, samples + 1));
                if now.since(since) > SOON.0 && samples >= SOON.1 {
                    problems.push(format!(
                        "L3 harmless runs: entry {}: {run} has fitted in {id} since {since} without a delay for the \
                         first run, and still waits; it needs {:?}",
                        at.index,
                        at.before.run(run).map(NaiveDemand::of)
                    ));
                }
            }
        }
    }
}

impl Checker for HarmlessRunsStart {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        if at.silent.is_none() || is_budget_spent(at) {
            self.harmless.clear();
        } else if at.after.now() >= self.sampled.after(INTERVAL) {
            self.sampled = at.after.now();
            self.sample(at, coverage, problems);
        }
    }
}
