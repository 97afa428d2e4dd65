//! Presents the cost window of a report to its reader.

use serde::Serialize;
use tidegate_scheduler::time::WallMicros;

use super::part::date;
use super::text::span;
use crate::cluster::CostWindow;
use tidegate_sim_base::Micros;

/// The period that a report's costs cover. `cost`, its parts and the node hours are those of the jobs of this window.
/// `cost_per_week` is `cost` divided by `weeks`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WindowPart {
    /// The date at which the window starts, or `None` if the jobs have no dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The start of the window, in seconds since the beginning of the workload.
    pub from_seconds: f64,
    pub seconds: f64,
    pub weeks: f64,
    /// The number of jobs that arrived long before or after all others. They are paid for, but do not lengthen the
    /// window.
    pub stray_jobs: usize,
}

impl WindowPart {
    pub fn of(window: CostWindow, begins: Option<WallMicros>) -> WindowPart {
        WindowPart {
            from: date(begins, Micros::millis(window.from.0)),
            from_seconds: window.from.0 as f64 / 1000.0,
            seconds: window.length().0 as f64 / 1000.0,
            weeks: window.weeks(),
            stray_jobs: window.strays,
        }
    }

    /// Returns sentences that explain what the weekly cost means.
    pub fn describe(&self) -> String {
        let from = match &self.from {
            Some(date) => date.replace('T', " ").replace('Z', " UTC"),
            None => format!("second {:.0}", self.from_seconds),
        };
        let mut text = format!(
            "Cost a week is the cost of all jobs to their ends, spread over the window in which they came: {} from {from}.",
            span(self.seconds)
        );
        match self.stray_jobs {
            0 => {}
            1 => text.push_str(" 1 job came far outside it, and is paid for too."),
            jobs => text.push_str(&format!(" {jobs} jobs came far outside it, and are paid for too.")),
        }
        if self.seconds < 86_400.0 {
            text.push_str(" That is less than a day: the figure is scaled up, and is no forecast of a week.");
        } else if self.weeks < 0.9 {
            text.push_str(" That is less than a week: the figure is scaled up.");
        }
        text
    }
}
