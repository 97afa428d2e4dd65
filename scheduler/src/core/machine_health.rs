//! Decides from the reports of a machine that joined whether runs may start there.

use super::Core;
use crate::command::Observation;
use crate::ids::NodeId;
use crate::limits::agreed;
use crate::time::WallMicros;

/// How much the clock of a machine may differ from the leader's. Beyond that, builds and comparisons of log times go wrong.
const CLOCK_MICROS: u64 = 10_000_000;

impl Core {
    /// `problem` is what the machine has found by itself.
    pub(crate) fn on_health(&mut self, node: NodeId, problem: Option<String>, clock: WallMicros) {
        let problem = problem.map(|problem| problem.chars().take(agreed::REASON).collect());
        let problem = problem.or_else(|| self.wrong_clock(clock));
        if self.state.machines().node(node).is_some_and(|machine| machine.problem != problem) {
            self.observe(Observation::MachineChecked { node, problem });
        }
    }

    /// Says which way the clock is wrong. The difference itself would change with each report.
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
