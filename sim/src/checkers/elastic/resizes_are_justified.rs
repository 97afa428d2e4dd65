//! An elastic run grows only just after a checkpoint, or after a start on rented nodes. It shrinks only for a run that waits in
//! its pool, and after its minimum run time. Either way it keeps the places of its minimum, and is resized only a few times an hour.

use super::{AppliedResize, list_resizes};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::elastic::list_members;
use crate::naive::run_quota::list_member_nodes;
use crate::naive::runs::startable;
use std::collections::BTreeMap;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::plan::growth::find_gathering_time;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

const HOUR: Millis = Millis::seconds(3600);
/// A checkpoint is fresh for this long, or for a tenth of the time between two if that is longer.
const FRESH: Millis = Millis::seconds(5);

/// The title of a promise, and how it is broken.
type BrokenPromise = (&'static str, &'static str);

#[derive(Default)]
pub(crate) struct ResizesAreJustified {
    /// The times of each run's resizes within the last hour.
    recent: BTreeMap<RunId, Vec<Millis>>,
}

fn judge_growth(at: &AppliedEntry<'_>, run: &Run) -> Option<BrokenPromise> {
    let (state, now) = (at.before, at.after.now());
    let interval = run.elastic()?.save_interval.unwrap_or_default();
    let savers = list_members(state, run).filter(|member| member.saved > member.placed);
    let saves: Vec<Millis> = savers.map(|member| member.saved).collect();
    let is_regular = |saved: &&Millis| saves.iter().all(|other| other.since(**saved).0 <= 2 * interval.0);
    let is_fresh = match saves.iter().filter(is_regular).min() {
        Some(saved) => now.since(*saved) <= FRESH.max(Millis(interval.0 / 10)),
        None => {
            let age = now.since(list_members(state, run).next()?.placed);
            !state.machines().has_pool(run.pool) && age < find_gathering_time(state.pool(run.pool)?)
        }
    };
    (!is_fresh)
        .then_some(("runs grow at checkpoints", "it has no fresh checkpoint, and has not just started"))
}

fn judge_shrink(at: &AppliedEntry<'_>, run: &Run, by: RunId) -> Option<BrokenPromise> {
    let (state, now) = (at.before, at.after.now());
    let min_run_time = state.pool(run.pool)?.settings.policy.min_run_time;
    let cases = [
        (run.elements.count() == run.submitted_count(), "it has borrowed nothing"),
        (
            list_members(state, run).any(|member| now.since(member.placed) < min_run_time),
            "it has only just started",
        ),
        (
            state.run(by).is_none_or(|other| other.pool != run.pool || startable(other) == 0),
            "the other run does not wait in its pool",
        ),
    ];
    cases.into_iter().find(|(applies, _)| *applies).map(|(_, why)| ("runs shrink by the rules", why))
}

fn judge_claim(at: &AppliedEntry<'_>, id: RunId, run: &Run) -> Option<BrokenPromise> {
    let own = list_members(at.before, run).take(run.submitted_count() as usize);
    let mut nodes: Vec<NodeId> = own.map(|member| member.node).collect();
    nodes.sort_unstable();
    let is_ready = |id: &NodeId| {
        [at.before, at.after].iter().all(|state| state.node(*id).is_some_and(|node| node.is_ready()))
    };
    let is_claimed = at.after.claim(id).is_some_and(|claim| list_member_nodes(&claim.nodes) == nodes);
    (nodes.iter().all(is_ready) && !is_claimed)
        .then_some(("resized runs start again", "the places of its minimum are not kept"))
}

impl Checker for ResizesAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for AppliedResize { id, run, by } in list_resizes(at) {
            let (recent, now) = (self.recent.entry(id).or_default(), at.after.now());
            recent.retain(|earlier| now.since(*earlier) < HOUR);
            recent.push(now);
            if recent.len() >= agreed::RESIZES_PER_HOUR - 1 {
                coverage.mark(Mark::ResizesUsedUp);
            }
            if let Some(by) = by {
                coverage.mark(if at.after.claim(by).is_some() {
                    Mark::ShrankForPlaces
                } else {
                    Mark::ShrankForQuota
                });
            }
            let broken = [
                (recent.len() > agreed::RESIZES_PER_HOUR)
                    .then_some(("resizes are bounded", "it has had all its resizes of this hour")),
                by.map_or_else(|| judge_growth(at, run), |by| judge_shrink(at, run, by)),
                judge_claim(at, id, run),
            ];
            for (title, why) in broken.into_iter().flatten() {
                problems.push(format!("{title}: entry {}: {id} is resized, but {why}", at.index));
            }
        }
    }
}
