//! Compares the leader's wall clock with those of the other controllers and of machines, to find out whose is wrong.
//!
//! Only a clock that no other clock confirms is certainly wrong. Several clocks that agree with each other may be right
//! although they are outnumbered, so they cost no machine its runs, and do not overrule an operator's choice of leader.

use super::Core;
use crate::duration::format_span;
use crate::ids::NodeId;
use crate::time::{Millis, Moment, WallMicros};
use std::collections::{BTreeMap, BTreeSet};

/// The largest difference between a controller's clock and the majority's, in milliseconds.
const CONTROLLER_TOLERANCE: i64 = 5000;
/// The largest error of a machine's clock, in milliseconds. A larger one breaks builds and comparisons of log times.
const MACHINE_TOLERANCE: i64 = 10_000;
/// The time for which a controller's reading counts.
const CONTROLLER_READING_LASTS: Millis = Millis::seconds(2);
/// The time for which a machine's reading counts. A machine sends one each minute.
const MACHINE_READING_LASTS: Millis = Millis::seconds(150);
/// The time for which the majority must contradict the leader, because delayed messages look like slow clocks.
const CONFIRM_AFTER: Millis = Millis::seconds(2);

/// The wall clocks of others, each with the time at which it arrived on the leader's monotonic clock.
#[derive(Default)]
pub(super) struct ClockReadings {
    controllers: BTreeMap<u64, Moment>,
    machines: BTreeMap<NodeId, Moment>,
    /// The nodes whose only problem is their clock.
    pub(super) blamed: BTreeSet<NodeId>,
    outvoted_since: Option<Millis>,
}

/// The range in which the median of some clocks lies, in milliseconds ahead of the leader's clock.
#[derive(Clone, Copy)]
struct MedianRange {
    low: i64,
    high: i64,
}

impl MedianRange {
    /// Bounds the median of `count` clocks by the known `offsets`. Returns `None` unless a majority is known.
    fn find(mut offsets: Vec<i64>, count: usize) -> Option<MedianRange> {
        offsets.sort_unstable();
        let high = *offsets.get(count / 2)?;
        Some(MedianRange { low: offsets[offsets.len() - 1 - count / 2], high })
    }

    /// Returns how far a clock with this `offset` is certainly ahead of the median.
    fn measure_error(self, offset: i64) -> i64 {
        offset - offset.clamp(self.low, self.high)
    }
}

/// Returns `true` if another clock agrees with the one at `offset`. `offsets` includes that clock itself.
fn is_shared(offset: i64, offsets: &[i64]) -> bool {
    offsets.iter().filter(|other| (offset - *other).abs() <= CONTROLLER_TOLERANCE).count() > 1
}

/// Returns how many milliseconds the leader's clock is certainly ahead of the median of `offsets`.
fn measure_error_among(offsets: Vec<i64>) -> i64 {
    let count = offsets.len();
    MedianRange::find(offsets, count).map_or(0, |median| median.measure_error(0))
}

fn name_direction(error: i64) -> &'static str {
    if error > 0 { "ahead of" } else { "behind" }
}

impl Core {
    /// Returns how many milliseconds the clock of `reading` is ahead now, or `None` if the reading is too old.
    fn find_offset(&self, reading: &Moment, lasts: Millis) -> Option<i64> {
        let age = self.moment.elapsed.since(reading.elapsed);
        (age <= lasts).then(|| (reading.wall.0 / 1000 + age.0) as i64 - (self.moment.wall.0 / 1000) as i64)
    }

    fn find_controller_offset(&self, id: u64) -> Option<i64> {
        if id == self.id {
            return Some(0);
        }
        self.find_offset(self.clocks.controllers.get(&id)?, CONTROLLER_READING_LASTS)
    }

    fn list_voter_offsets(&self) -> Vec<i64> {
        self.members().voters.iter().filter_map(|id| self.find_controller_offset(*id)).collect()
    }

    fn find_voters_median(&self) -> Option<MedianRange> {
        MedianRange::find(self.list_voter_offsets(), self.members().voters.len())
    }

    pub(super) fn note_controller_clock(&mut self, id: u64, wall: WallMicros) {
        let elapsed = self.moment.elapsed;
        self.clocks.controllers.insert(id, Moment { elapsed, wall });
        let since = self.clocks.outvoted_since.unwrap_or(elapsed);
        self.clocks.outvoted_since = self.should_yield_to_other_clocks().then_some(since);
    }

    fn should_yield_to_other_clocks(&self) -> bool {
        if self.has_plausible_clock(self.id) || !self.has_agreeing_majority() {
            return false;
        }
        let offsets = self.list_all_offsets();
        if !is_shared(0, &offsets) {
            return true;
        }
        self.chosen_term != self.leading_term() && measure_error_among(offsets).abs() > CONTROLLER_TOLERANCE
    }

    /// Lists the offsets of the voters, including this leader, and of each machine.
    fn list_all_offsets(&self) -> Vec<i64> {
        let find = |(node, reading): (&NodeId, &Moment)| {
            Some((
                &*self.state.machines().node(*node)?.name,
                self.find_offset(reading, MACHINE_READING_LASTS)?,
            ))
        };
        let by_machine: BTreeMap<&str, i64> = self.clocks.machines.iter().filter_map(find).collect();
        by_machine.into_values().chain(self.list_voter_offsets()).collect()
    }

    /// Returns whether most voters have the same time. If they don't, another leader's clock would be no better.
    fn has_agreeing_majority(&self) -> bool {
        let offsets = self.list_voter_offsets();
        offsets.iter().any(|one| {
            let agreeing = offsets.iter().filter(|other| (one - *other).abs() <= CONTROLLER_TOLERANCE);
            agreeing.count() > self.members().voters.len() / 2
        })
    }

    /// Returns `false` if a majority of the voters contradicts the clock of controller `id`.
    pub(super) fn has_plausible_clock(&self, id: u64) -> bool {
        let known = self.find_voters_median().zip(self.find_controller_offset(id));
        known.is_none_or(|(median, offset)| median.measure_error(offset).abs() <= CONTROLLER_TOLERANCE)
    }

    pub(super) fn is_clock_outvoted(&self) -> bool {
        self.clocks.outvoted_since.is_some_and(|since| since.after(CONFIRM_AFTER) <= self.moment.elapsed)
    }

    /// Returns how many milliseconds this leader's clock is ahead of the majority. Machines have a say only if the
    /// voters are too few, disagree, or contradict a clock that others share.
    fn measure_own_error(&self) -> i64 {
        let is_clear = |median: &MedianRange| {
            self.members().voters.len() > 1 && median.high - median.low <= CONTROLLER_TOLERANCE
        };
        let by_voters = self.find_voters_median().filter(is_clear).map(|median| median.measure_error(0));
        if let Some(error) = by_voters.filter(|error| error.abs() <= CONTROLLER_TOLERANCE) {
            return error;
        }
        let offsets = self.list_all_offsets();
        match by_voters {
            Some(error) if !is_shared(0, &offsets) => error,
            _ => measure_error_among(offsets),
        }
    }

    pub(super) fn describe_own_clock(&self) -> Option<String> {
        let error = self.is_leading().then(|| self.measure_own_error())?;
        (error.abs() > CONTROLLER_TOLERANCE).then(|| {
            format!(
                "its clock is {} {} most others",
                format_span(error.unsigned_abs() + 500),
                name_direction(error)
            )
        })
    }

    /// Records the clock of a machine, and returns a message if it agrees with neither the leader, the majority nor any
    /// other clock. The message gives only the direction, because the exact difference would change with each report.
    pub(super) fn judge_machine_clock(&mut self, node: NodeId, wall: WallMicros) -> Option<String> {
        let reading = Moment { elapsed: self.moment.elapsed, wall };
        if self.clocks.machines.insert(node, reading).is_none()
            && self.clocks.machines.len().is_power_of_two()
        {
            self.clocks.machines.retain(|node, _| self.state.node(*node).is_some());
            self.clocks.blamed.retain(|node| self.state.node(*node).is_some());
        }
        let offset = self.find_offset(&reading, Millis(0))?;
        if offset.abs() <= MACHINE_TOLERANCE {
            return None;
        }
        if is_shared(offset, &self.list_all_offsets()) {
            self.clear_blame_for(offset);
            return None;
        }
        if (offset + self.measure_own_error()).abs() <= MACHINE_TOLERANCE {
            return None;
        }
        let (max_seconds, way, controller) = (MACHINE_TOLERANCE / 1000, name_direction(offset), self.id);
        Some(format!(
            "its clock is more than {max_seconds} s {way} that of controller c{controller}; `timedatectl` shows whether it is synchronised"
        ))
    }

    /// Returns to service the machines that were alone with a clock at `offset`, which another clock now confirms.
    fn clear_blame_for(&mut self, offset: i64) {
        let agrees = |node: &NodeId| {
            let reading = self.clocks.machines.get(node);
            let own = reading.and_then(|reading| self.find_offset(reading, MACHINE_READING_LASTS));
            own.is_some_and(|own| (own - offset).abs() <= CONTROLLER_TOLERANCE)
        };
        let cleared: Vec<NodeId> = self.clocks.blamed.iter().copied().filter(agrees).collect();
        for node in cleared {
            self.clocks.blamed.remove(&node);
            self.stop_watch.reported.insert(node, None);
            self.log_health(node);
        }
    }
}
