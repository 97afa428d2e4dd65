//! S17: checks that the first run of a queue starts by the latest time that `run explain` gives, unless something
//! intervenes that a forecast cannot know.
//!
//! A forecast is expensive. So the checker keeps the state in which a wait began, and computes the forecast for that
//! state only after the wait has proved long and undisturbed.

use super::capacity_over_time::CapacityOverTime;
use super::steady_pool::{find_first, is_budget_spent, is_steady, list_waiting};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::demand::NaiveDemand;
use crate::naive::elastic::list_elastic;
use crate::naive::restrictions::is_restricted;
use std::collections::BTreeMap;
use tidegate_scheduler::event::What;
use tidegate_scheduler::forecast::{Fork, explain};
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Limits, State};

/// The minimum wait that is worth a forecast.
const SHORTEST_WAIT: Millis = Millis::seconds(5);

/// A run may start this much later than was forecast, because messages take time.
const TOLERANCE: Millis = Millis::seconds(2);

/// The maximum number of forecasts in one simulation.
const MAX_FORECASTS: usize = 8;

#[derive(Default)]
pub(crate) struct LatestStartsAreMet {
    waits: BTreeMap<PoolId, Wait>,
    forecasts: usize,
}

/// The wait of the first run of a pool, during which nothing unforeseeable has happened.
struct Wait {
    run: RunId,
    initial: State,
    has_unknown_ends: bool,
    /// The last time at which the run was seen to be blocked.
    blocked_at: Millis,
}

/// Returns whether an entry changes a pool in a way that a forecast for its first run cannot know.
fn is_disturbed(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> bool {
    let is_of_pool = |run: &RunId| at.before.run(*run).is_some_and(|run| run.pool == id);
    at.changes.events.iter().any(|event| match &event.what {
        What::Node { pool: name, .. } | What::PoolApplied { pool: name, .. } => *name == pool.settings.name,
        What::RunSet { run, .. } | What::Preempted { by: run, .. } => is_of_pool(run),
        // The forecast may rely on a preemption that the newly started run makes impossible.
        What::Started { slot, .. } => {
            pool.settings.policy.preemption != Preemption::None && is_of_pool(&slot.run)
        }
        _ => false,
    })
}

impl Wait {
    /// Compares the wait with what `run explain` would have predicted at its beginning. Returns a description if the
    /// run has waited longer.
    fn judge(&self, limits: &Limits, coverage: &mut Coverage) -> Option<String> {
        let advice = explain(Fork::of_state(&self.initial, limits.clone()), self.run);
        let range = advice.range.as_ref()?;
        let mut latest = range.latest_ms?;
        if range.unknown.is_some() {
            coverage.mark(Mark::LatestStartBesideUnknownEnds);
            let waits =
                advice.suggestions.iter().filter(|suggestion| suggestion.text.contains("at the latest"));
            latest = waits.map(|suggestion| suggestion.starts_in_ms).fold(latest, u64::min);
        } else if self.has_unknown_ends {
            // The estimate is then a percentile of sampled durations, not a guaranteed bound.
            return None;
        }
        coverage.mark(Mark::LatestStartJudged);
        let waited = self.blocked_at.since(self.initial.now());
        (waited > Millis(latest).after(TOLERANCE)).then(|| {
            format!(
                "after entry {}, {} was to start in {} at the latest, but it was still blocked after {waited}: {}",
                self.initial.applied(),
                self.run,
                Millis(latest),
                advice.start().unwrap_or_default()
            )
        })
    }
}

/// Returns whether runs may yield, move or grow in a pool, which depends on when they save.
fn gives_way(state: &State, pool: PoolId) -> bool {
    let options = state.pool_options(pool);
    options.yield_after.is_some() || options.defragments || list_elastic(state, pool).next().is_some()
}

/// Returns whether an attempt in a pool has outlasted its stated time. A forecast trusts that time, even if backfill plans
/// with a longer one because its user has understated before.
fn has_understated_attempt(at: &AppliedEntry<'_>, pool: PoolId) -> bool {
    at.before.attempts().any(|(_, attempt)| {
        attempt.stated_end() <= at.after.now()
            && at.before.node(attempt.node).is_some_and(|node| node.pool == pool)
    })
}

/// Returns the first run of pool `id` if that run is blocked and the length of its wait depends only on the ends of
/// attempts in that pool.
fn find_blocked(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> Option<RunId> {
    let (state, silent, policy) = (at.before, at.silent?, &pool.settings.policy);
    let mut nodes = state.nodes().filter(|(_, node)| node.pool == id);
    if !policy.fallbacks.is_empty()
        || policy.preemption == Preemption::Shares
        || pool.is_serverless()
        || gives_way(state, id)
        || is_budget_spent(at)
        || !nodes.all(|(id, node)| node.is_ready() && !silent.contains(&id))
        || is_disturbed(at, id, pool)
        || !is_steady(at, id, pool)
        // The forecast is made at the time of the entry before, and may count on a booking that has ended since.
        || is_restricted(state, id, state.wall())
        || has_understated_attempt(at, id)
    {
        return None;
    }
    let first = find_first(&list_waiting(state, id, pool))?;
    let may_move = first.run.is_timed() || first.run.is_tired();
    let now = at.after.now();
    let from =
        CapacityOverTime::of(state, id, silent).find_earliest_start(&NaiveDemand::of(first.run), now)?;
    (from > now && !may_move).then_some(first.id)
}

impl LatestStartsAreMet {
    fn follow_waits(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut ended = std::mem::take(&mut self.waits);
        for (id, pool) in at.before.pools() {
            let Some(run) = find_blocked(at, id, pool) else { continue };
            let blocked_at = at.after.now();
            let continued = ended.get(&id).is_some_and(|wait| wait.run == run).then(|| ended.remove(&id));
            let wait = continued.flatten().unwrap_or_else(|| {
                let mut attempts = at.before.attempts().map(|(_, attempt)| attempt);
                let has_unknown_ends = attempts.any(|attempt| {
                    attempt.until == Millis::NEVER
                        && at.before.node(attempt.node).is_some_and(|node| node.pool == id)
                });
                Wait { run, initial: at.before.fork(), has_unknown_ends, blocked_at }
            });
            // An array's wait ends when any element starts, even if its next element is blocked.
            let starts = |what: &What| matches!(what, What::Started { slot, .. } if slot.run == run);
            if !at.changes.events.iter().any(|event| starts(&event.what)) {
                self.waits.insert(id, Wait { blocked_at, ..wait });
            }
        }
        for wait in
            ended.into_values().filter(|wait| wait.blocked_at.since(wait.initial.now()) >= SHORTEST_WAIT)
        {
            if self.forecasts < MAX_FORECASTS {
                self.forecasts += 1;
                let missed = wait.judge(at.limits, coverage);
                problems
                    .extend(missed.map(|missed| format!("S17 latest start: entry {}: {missed}", at.index)));
            }
        }
    }
}

impl Checker for LatestStartsAreMet {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        if self.forecasts < MAX_FORECASTS {
            self.follow_waits(at, coverage, problems);
        }
    }
}
