//! Widens the estimated range of a run's start when runs can overtake each other in ways that no simulation foresees.
//!
//! A forecast knows neither when a program saves its next checkpoint, nor which predictions are wrong, nor what the
//! holder of a booking will submit.

use super::Blocker;
use super::estimate::{Estimate, UnknownStart};
use super::fork::IndexedFork;
use super::start_range::StartRange;
use crate::booking::BookingWindow;
use crate::ids::RunId;
use crate::index::Queue;
use crate::state::runs::Run;
use crate::time::{Millis, WallMicros};

/// Relaxes those bounds in `estimate` and `range` that yields, moves, predictions or bookings could violate.
///
/// At a checkpoint, a run may *yield* its resources to one that has had less time, or *move* to other nodes to make room. A
/// *prediction* is a run time that the scheduler has guessed for backfill.
pub(super) fn allow_for_overtaking(
    present: &IndexedFork,
    id: RunId,
    estimate: &mut Estimate,
    range: &mut Option<StartRange>,
) {
    let state = present.state();
    let Some(run) = state.run(id) else { return };

    // A run with a claim cannot be overtaken, because the claimed resources are always kept for it.
    if state.claim(id).is_some() {
        return;
    }

    // The run may start earlier than simulated, as soon as another can yield or move for it.
    let first_chance = find_first_chance(present, run).0;
    // `Far` means that no simulation reached the start, so the estimate has only a lower bound.
    if let Some(UnknownStart::Far { not_before_ms }) = &mut estimate.unsure {
        *not_before_ms = first_chance.min(*not_before_ms);
    }
    let Some(range) = range else { return };
    range.earliest_ms = range.earliest_ms.min(first_chance);

    // It may start later if another run can go first, so it then has no latest start. That cannot happen to a run that starts
    // now.
    if let Some(latest) = range.latest_ms
        && latest > 0
        && may_be_overtaken(present, id, run, Millis(latest))
    {
        range.latest_ms = None;
        range.may_be_overtaken = true;
    }
}

/// Returns the time until another run could first yield or move for `run`, or `Millis::NEVER` in a pool that allows
/// neither.
fn find_first_chance(present: &IndexedFork, run: &Run) -> Millis {
    let state = present.state();
    let now = present.now();
    let Some(options) = state.pool_options.get(&run.pool) else { return Millis::NEVER };

    // An attempt yields only once it has had its turn. A move does not wait for that.
    let min_age = if options.defragments { Some(Millis(0)) } else { options.yield_after };
    let Some(min_age) = min_age else { return Millis::NEVER };

    let nodes = state.nodes().filter(|(_, node)| node.pool == run.pool);
    let placed = nodes.flat_map(|(node, _)| state.attempts_on(node)).map(|(_, attempt)| attempt.placed);
    let oldest = placed.min().unwrap_or(now);
    let begin = run.begin().map_or(now, |begin| present.fork.plan_input().to_cluster_time(begin));
    oldest.after(min_age).max(begin).since(now)
}

/// Returns whether a run that would start after `wait` can lose its resources to another run before then.
fn may_be_overtaken(present: &IndexedFork, id: RunId, run: &Run, wait: Millis) -> bool {
    let state = present.state();
    let wall = present.fork.wall;

    let options = state.pool_options.get(&run.pool);
    let reorders = state.learns_run_times(run.pool)
        || options.is_some_and(|options| options.yield_after.is_some() || options.defragments);
    let has_rivals = present.index.queue(run.pool).map_or(0, Queue::runs) > u64::from(run.startable() > 0);
    if reorders && has_rivals {
        return true;
    }

    // Runs of a booking's holder and of borrowers keep running after the window ends, so they can delay this run. No
    // run survives maintenance.
    let span = BookingWindow { from: wall, until: WallMicros(wall.after(wait).0.saturating_add(1)) };
    let mut bookings = state.list_pool_bookings(run.pool).map(|stored| &stored.booking);
    bookings.any(|booking| {
        !booking.is_maintenance() && !state.is_booking_holder(id, booking) && booking.overlaps(span)
    })
}

/// Returns the reason for the run's position, if its pool puts short runs first.
pub(super) fn find_short_first(run: &Run) -> Option<Blocker> {
    let time = run.find_ranking_time()?;
    Some(Blocker::ShortFirst { predicted_ms: (time != Millis::NEVER).then_some(time.0) })
}

pub(super) fn write_short_first(
    f: &mut std::fmt::Formatter<'_>,
    predicted_ms: Option<u64>,
) -> std::fmt::Result {
    f.write_str("its pool starts short runs first (`short_first`), and ")?;
    match predicted_ms {
        Some(time) => write!(f, "predicts {} for this one", Millis(time)),
        None => f.write_str("has no prediction for this one; `expected_time` gives one"),
    }
}
