//! Collects everything that is reported to a user about a waiting run.

use super::blocker::Blocker;
use super::estimate::{Estimate, EstimateEffort};
use super::find_blockers::reasons;
use super::fork::{Fork, IndexedFork};
use super::overtaking::allow_for_overtaking;
use super::queue_position::QueuePosition;
use super::quota_blockers::find_quota_blockers;
use super::start_range::{StartRange, estimate_range};
use super::suggest::{Suggestion, SuggestionSearch, wait};
use crate::ids::RunId;
use crate::state::runs::Run;
use serde::{Deserialize, Serialize};

/// The explanation of a waiting run: why it waits, when it should start, and what would start it sooner. Empty for a
/// run that is not waiting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// Every reason why the run waits.
    pub reasons: Vec<Blocker>,
    /// The run's position in its pool's queue, or `None` if it is not in a queue.
    pub position: Option<Position>,
    pub estimate: Option<Estimate>,
    /// The time range in which the run should start, and what determines when. `None` if nothing is known.
    #[serde(default)]
    pub range: Option<StartRange>,
    /// Changes that would start the run, each of which was tested on a fork.
    pub suggestions: Vec<Suggestion>,
}

impl Advice {
    /// Returns a sentence that states when the run should start, or `None` if there is no estimate.
    pub fn start(&self) -> Option<String> {
        let estimate = self.estimate?;
        Some(self.range.as_ref().map_or_else(|| estimate.to_string(), |range| range.sentence(&estimate)))
    }
}

/// A position in the queue of a pool, in the order in which its runs would start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub pool: String,
    /// The number of elements ahead of the run. A gang counts as one.
    pub ahead: u64,
    /// The total number of elements in the queue.
    pub waiting: u64,
}

/// Explains why `run` waits, when it should start, and what would start it sooner.
///
/// This is slow if many runs are waiting, so do not call it on the core's thread.
pub fn explain(fork: Fork, run: RunId) -> Advice {
    advise(IndexedFork::around(fork, run), run, true)
}

/// Explains a waiting run like [`explain`], on an already indexed fork. `submitted` is `false` in a dry run.
pub(super) fn advise(mut present: IndexedFork, run: RunId, submitted: bool) -> Advice {
    let reasons = reasons(&mut present, run);
    if reasons.is_empty() && !waits(&present, run) {
        return Advice::default();
    }
    if present.state().has_steps(run)
        || matches!(reasons[..], [Blocker::Held { .. } | Blocker::PoolDrained { .. }])
    {
        // Skip the simulation, which would never show a start: a parent is never placed, and only a client can end a
        // hold or a drain.
        return Advice { reasons, ..Advice::default() };
    }
    let (mut estimate, mut range) = estimate_range(&present, run, EstimateEffort::for_people(&present));
    let mut suggestions = SuggestionSearch::new(&present, run, submitted)
        .map(|mut search| search.all(&reasons))
        .unwrap_or_default();
    let is_open = range.as_ref().is_some_and(StartRange::is_open);
    allow_for_overtaking(&present, run, &mut estimate, &mut range);
    if let Some(median_ms) = estimate.p50_ms.filter(|_| !is_open) {
        // Drop suggestions that would not start the run sooner than waiting does.
        suggestions.retain(|suggestion| suggestion.starts_in_ms < median_ms);
        let is_bound = |range: &&StartRange| !range.depends_on.is_empty() || range.depends_on_grace;
        let latest_ms = range.as_ref().filter(is_bound).and_then(|range| range.latest_ms);
        let to_wait = || wait(latest_ms.unwrap_or(median_ms), latest_ms.is_some());
        suggestions.extend((!suggestions.is_empty()).then(to_wait));
    }
    Advice { reasons, position: position(&present, run), estimate: Some(estimate), range, suggestions }
}

fn waits(present: &IndexedFork, run: RunId) -> bool {
    present.state().run(run).is_some_and(|run| run.elements.counts().waiting > 0)
}

fn position(present: &IndexedFork, id: RunId) -> Option<Position> {
    // The planner skips a run that is blocked by quota, so its queue position is meaningless.
    let is_in_line = |run: &&Run| run.startable() > 0 && !find_quota_blockers(present, id).holds_run;
    let run = present.state().run(id).filter(is_in_line)?;
    let pool = present.state().pool(run.pool)?.settings.name.clone();
    let QueuePosition { ahead, waiting, .. } = present.position(id);
    Some(Position { pool, ahead, waiting })
}
