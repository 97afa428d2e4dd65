//! Decides from the health reports of a node whether runs may start there.

use super::Core;
use crate::command::Observation;
use crate::ids::NodeId;
use crate::limits::agreed;
use crate::time::WallMicros;
use crate::version;

/// The maximum difference between a machine's clock and the leader's, in microseconds. A larger difference breaks
/// builds and comparisons of log times.
const CLOCK_MICROS: u64 = 10_000_000;

impl Core {
    /// Handles a node's health report, and logs it if the result has changed. `problem` is what the node's own checks
    /// found, and `clock` is the node's wall clock.
    pub(crate) fn on_health(&mut self, node: NodeId, problem: Option<String>, clock: WallMicros) {
        let is_machine = self.state.machines().node(node).is_some();
        if !is_machine && (self.state.version() < version::NODE_HEALTH || self.state.node(node).is_none()) {
            return;
        }
        let problem = problem.map(|problem| problem.chars().take(agreed::REASON).collect());
        let problem = problem.or_else(|| self.wrong_clock(clock).filter(|_| is_machine));
        // Also compare with the previous report, because the state may not reflect that report yet.
        let has_changed = self.watch.record_health(node, problem.as_deref());
        if has_changed || self.state.health_problem(node) != problem.as_deref() {
            self.observe(Observation::MachineChecked { node, problem });
        }
    }

    /// Returns a message if `clock` is too far ahead of or behind the leader's wall clock. The message gives only the
    /// direction, because the exact difference would change with each report.
    fn wrong_clock(&self, clock: WallMicros) -> Option<String> {
        let leaders = self.moment.wall;
        if clock.0.abs_diff(leaders.0) <= CLOCK_MICROS {
            return None;
        }
        let way = if clock > leaders { "ahead of" } else { "behind" };
        let max_seconds = CLOCK_MICROS / 1_000_000;
        let controller = self.id;
        Some(format!(
            "its clock is more than {max_seconds} s {way} that of controller c{controller}; `timedatectl` shows whether it is synchronised"
        ))
    }
}
