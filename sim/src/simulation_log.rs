//! The log of a simulation, and its hash: a seed gives the same hash on every machine.

use tidegate_sim_base::Micros;

/// The log of a simulation. Its lines are kept only on request; its hash is always updated.
#[derive(Debug, Default)]
pub(crate) struct SimulationLog {
    keeps_lines: bool,
    lines: Vec<String>,
    hash: u64,
}

impl SimulationLog {
    pub(crate) fn new(keeps_lines: bool) -> SimulationLog {
        SimulationLog { keeps_lines, lines: Vec::new(), hash: 0xcbf2_9ce4_8422_2325 }
    }

    /// Adds numbers to the hash.
    pub(crate) fn mix(&mut self, numbers: &[u64]) {
        for number in numbers {
            // The finalizer of splitmix64: every bit of the number affects every bit of the hash.
            let mut mixed = self.hash ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            self.hash = mixed ^ (mixed >> 31);
        }
    }

    /// Adds a line if lines are kept; otherwise `line` is not called.
    pub(crate) fn add_line(&mut self, now: Micros, line: impl FnOnce() -> String) {
        if self.keeps_lines {
            self.lines.push(format!("{now} {}", line()));
        }
    }

    pub(crate) fn keeps_lines(&self) -> bool {
        self.keeps_lines
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn into_lines(self) -> Vec<String> {
        self.lines
    }
}
