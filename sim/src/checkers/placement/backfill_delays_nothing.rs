//! S2: checks that, while estimates hold, the runs that overtake the first blocked run do not delay its earliest start.

use super::capacity_over_time::CapacityOverTime;
use super::steady_pool::{WaitingRun, find_first, is_steady, list_starts, list_waiting};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::demand::NaiveDemand;
use std::collections::BTreeMap;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

pub(crate) struct BackfillDelaysNothing;

/// An element that starts in the checked entry: its run's ID, the run, and its placement.
type Start<'a> = (RunId, &'a Run, Place);

/// The starts of one pool in a pass, divided at the first run that was blocked.
struct BackfillStarts<'a> {
    blocked: WaitingRun<'a>,
    ahead: &'a [Start<'a>],
    behind: &'a [Start<'a>],
}

impl<'a> BackfillStarts<'a> {
    /// Splits `starts` at the first start that overtakes a waiting run. Returns `None` if no start is known to do so.
    fn find(mut waiting: Vec<WaitingRun<'a>>, starts: &'a [Start<'a>]) -> Option<BackfillStarts<'a>> {
        for (position, (id, ..)) in starts.iter().enumerate() {
            if let Some(blocked) = find_first(&waiting).filter(|first| first.id != *id) {
                let (ahead, behind) = starts.split_at(position);
                return Some(BackfillStarts { blocked, ahead, behind });
            }
            let started = waiting.iter_mut().find(|waiting| waiting.id == *id)?;
            started.elements = started.elements.checked_sub(1)?;
        }
        None
    }

    /// Returns the earliest start of the blocked run without the backfilled runs, and whether the blocked run still
    /// fits at that time with them. Returns `None` if no earliest start is known.
    fn judge(
        &self,
        mut capacity: CapacityOverTime<'_>,
        now: Millis,
        time_ahead: fn(&Run) -> Millis,
    ) -> Option<(Millis, bool)> {
        let demand = NaiveDemand::of(self.blocked.run);
        for (_, run, place) in self.ahead {
            capacity.add(*place, &run.need, now.after(time_ahead(run)));
        }
        let earliest = capacity.find_earliest_start(&demand, now)?;
        for (_, run, place) in self.behind {
            capacity.add(*place, &run.need, now.after(run.expected_time()));
        }
        Some((earliest, capacity.fits_at(&demand, earliest)))
    }

    fn mark_judged(&self, pool: &Pool, coverage: &mut Coverage) {
        let is_fraction = |run: &Run| matches!(run.need, Need::Part(part) if part.gpu_milli % 1000 != 0);
        let passing = || self.behind.iter().map(|(_, run, _)| *run);
        let blocked = self.blocked.run;
        coverage.mark_each(&[
            (Mark::BackfillJudged, true),
            (Mark::BackfillOnUnequalNodes, pool.is_unequal() && blocked.need != Need::WholeNode),
            (Mark::BackfillPassedGang, blocked.gang().is_some()),
            (Mark::BackfillPassedArray, blocked.gang().is_none() && blocked.elements.count() > 1),
            (Mark::BackfillWithGpuFraction, passing().chain([blocked]).any(is_fraction)),
            (Mark::BackfillWithoutEnd, passing().any(|run| run.expected_time() == Millis::NEVER)),
        ]);
    }
}

/// Describes how the `starts` in pool `id` delay its first blocked run. Returns `None` if they do not, or if that
/// cannot be judged.
fn find_delay(
    at: &AppliedEntry<'_>,
    id: PoolId,
    starts: &[Start<'_>],
    coverage: &mut Coverage,
) -> Option<String> {
    let pool = at.before.pool(id).filter(|pool| is_steady(at, id, pool))?;
    let backfill = BackfillStarts::find(list_waiting(at.before, id, pool), starts)?;
    // Skip a run that has failed before, because it may avoid the nodes on which it failed.
    if backfill.blocked.run.failed_on().is_some() {
        return None;
    }
    let capacity = CapacityOverTime::of(at.before, id, at.silent?);
    let now = at.after.now();
    let (earliest, is_kept) = backfill.judge(capacity.clone(), now, Run::expected_time)?;
    backfill.mark_judged(pool, coverage);
    // Within a pass, the planner may use the rounded durations of the runs that it has just started, so accept that
    // result too.
    if is_kept || backfill.judge(capacity, now, |run| NaiveDemand::of(run).time)?.1 {
        return None;
    }
    let passing = backfill.behind.iter().map(|(id, run, place)| (id, place.node, run.expected_time()));
    Some(format!(
        "{} could start in {} with {:?}, but not after the later runs {:?} have started",
        backfill.blocked.id,
        earliest.since(now),
        NaiveDemand::of(backfill.blocked.run),
        passing.collect::<Vec<_>>()
    ))
}

impl Checker for BackfillDelaysNothing {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut by_pool: BTreeMap<PoolId, Vec<Start<'_>>> = BTreeMap::new();
        for (id, place) in list_starts(at) {
            if let Some(run) = at.before.run(id) {
                by_pool.entry(run.pool).or_default().push((id, run, place));
            }
        }
        for (pool, starts) in by_pool {
            let delay = find_delay(at, pool, &starts, coverage);
            problems
                .extend(delay.map(|delay| format!("S2 backfill: entry {}: in {pool}, {delay}", at.index)));
        }
    }
}
