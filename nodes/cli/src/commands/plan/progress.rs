//! Shows the progress of the simulations and the time left. The first Ctrl-C stops the simulations and keeps the
//! finished results.

use indicatif::{ProgressBar, ProgressStyle};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::table::span;
use tidegate_study::StudyProgress;

/// The number of steps in the progress bar.
const STEPS: u64 = 1000;
/// The interval, in seconds, at which progress lines are printed if there is no terminal.
const LINE_AFTER: u64 = 20;

pub(super) struct PlanProgressBar {
    bar: ProgressBar,
    started_at: Instant,
    /// The number of progress lines printed so far in place of the bar.
    lines: AtomicU64,
    interrupted: Arc<AtomicBool>,
}

impl PlanProgressBar {
    /// Shows a progress bar if standard error is a terminal, and installs a Ctrl-C handler.
    pub(super) fn begin() -> Result<PlanProgressBar, CliError> {
        let interrupted = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&interrupted);
        let stop = move || {
            if seen.swap(true, Ordering::Relaxed) {
                std::process::exit(i32::from(CliError::Interrupted.code()));
            }
            note(
                "\nending the simulations; the figures of those that have ended follow. Press Ctrl-C again to stop now",
            );
        };
        ctrlc::set_handler(stop)
            .map_err(|error| anyhow::Error::from(error).context("cannot listen for Ctrl-C"))?;
        let style = ProgressStyle::with_template("simulating {wide_bar} {percent} %, {msg}")
            .map_err(anyhow::Error::from)?;
        let bar = ProgressBar::new(STEPS).with_style(style);
        Ok(PlanProgressBar { bar, started_at: Instant::now(), lines: AtomicU64::new(0), interrupted })
    }
}

impl StudyProgress for PlanProgressBar {
    fn report(&self, done: f64) -> ControlFlow<()> {
        // Restart a finished bar, because some reports need an additional simulation.
        if self.bar.is_finished() {
            self.bar.reset();
        }
        if done > 0.0 {
            let left = self.started_at.elapsed().as_secs_f64() * (1.0 - done) / done;
            self.bar.set_message(format!("{} left", span(left)));
        }
        let due = self.started_at.elapsed().as_secs() / LINE_AFTER;
        if self.bar.is_hidden() && self.lines.fetch_max(due, Ordering::Relaxed) < due {
            note(format!("simulating: about {:.0} % done", done * 100.0));
        }
        self.bar.set_position((done * STEPS as f64) as u64);
        if self.is_interrupted() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn end(&self) {
        self.bar.finish_and_clear();
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }
}
