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

    // Skip a simulation that would never show a start: a parent is never placed, and only a client can end a hold or a drain.
    let is_parent = present.state().has_steps(run);
    let waits_for_client = matches!(reasons[..], [Blocker::Held { .. } | Blocker::PoolDrained { .. }]);
    if is_parent || waits_for_client {
        return Advice { reasons, ..Advice::default() };
    }

    let (mut estimate, mut range) = estimate_range(&present, run, EstimateEffort::for_people(&present));
    let mut suggestions = match SuggestionSearch::new(&present, run, submitted) {
        Some(mut search) => search.all(&reasons),
        None => Vec::new(),
    };

    // Compare the suggestions with waiting only if the wait has a known end. Overtaking runs are left aside for that.
    let is_open = range.as_ref().is_some_and(StartRange::is_open);
    allow_for_overtaking(&present, run, &mut estimate, &mut range);
    if !is_open && let Some(median_ms) = estimate.p50_ms {
        compare_with_waiting(&mut suggestions, median_ms, range.as_ref());
    }

    Advice { reasons, position: position(&present, run), estimate: Some(estimate), range, suggestions }
}

/// Drops the suggestions that would not start the run sooner than `median_ms`. If any remain, adds that of waiting.
fn compare_with_waiting(suggestions: &mut Vec<Suggestion>, median_ms: u64, range: Option<&StartRange>) {
    suggestions.retain(|suggestion| suggestion.starts_in_ms < median_ms);
    if suggestions.is_empty() {
        return;
    }

    // If the start depends on unknown ends or on grace periods, its upper bound says more than the median.
    let latest_ms = match range {
        Some(range) if !range.depends_on.is_empty() || range.depends_on_grace => range.latest_ms,
        _ => None,
    };
    suggestions.push(wait(latest_ms.unwrap_or(median_ms), latest_ms.is_some()));
}

fn waits(present: &IndexedFork, run: RunId) -> bool {
    present.state().run(run).is_some_and(|run| run.elements.counts().waiting > 0)
}

fn position(present: &IndexedFork, id: RunId) -> Option<Position> {
    let run = present.state().run(id)?;

    // The planner skips a run that is blocked by quota, so its queue position is meaningless.
    if run.startable() == 0 || find_quota_blockers(present, id).holds_run {
        return None;
    }

    let pool = present.state().pool(run.pool)?.settings.name.clone();
    let QueuePosition { ahead, waiting, .. } = present.position(id);
    Some(Position { pool, ahead, waiting })
}
