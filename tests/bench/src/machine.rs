//! The current speed of the machine, which is reported with every figure, since other programs may be using it.

use std::time::Instant;

use anyhow::Result;
use serde_json::{Value, json};

use crate::bare;

/// Minimum rate of spawned processes per second for a quiet machine, if it is like the one for which the
/// targets were set.
const QUIET: f64 = 1_500.0;
/// Number of processes spawned to measure that rate.
const PROBES: u64 = 400;

/// The speed of the machine before and after a measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MachineSpeed {
    before: f64,
    after: f64,
    load: f64,
}

impl MachineSpeed {
    /// Runs a measurement, and measures the machine before and after it.
    pub(crate) fn around<T>(measure: impl FnOnce() -> Result<T>) -> Result<(T, MachineSpeed)> {
        let load = load();
        let before = spawn_rate()?;
        let measured = measure()?;
        Ok((measured, MachineSpeed { before, after: spawn_rate()?, load }))
    }

    /// Text to print after a figure.
    pub(crate) fn line(&self) -> String {
        let label = if self.is_quiet() { "quiet" } else { "NOISY" };
        format!("[{label}: {:.0}, {:.0} spawns/s before, after]", self.before, self.after)
    }

    /// Data to store with a figure.
    pub(crate) fn context(&self) -> Value {
        json!({
            "quiet": self.is_quiet(),
            "spawns_per_second_before": self.before.round(),
            "spawns_per_second_after": self.after.round(),
            "load_at_start": self.load,
            "cpus": std::thread::available_parallelism().map_or(0, |count| count.get()),
        })
    }

    fn is_quiet(&self) -> bool {
        self.before >= QUIET && self.after >= QUIET
    }
}

fn spawn_rate() -> Result<f64> {
    let started = Instant::now();
    bare::spawn_all(1, PROBES)?;
    Ok(PROBES as f64 / started.elapsed().as_secs_f64())
}

/// The system's load average of the last minute.
fn load() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|first| first.parse().ok()).unwrap_or(f64::NAN)
}
