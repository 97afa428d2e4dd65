//! Fetches and formats a run's goodput for `tidegate run show`.

use std::collections::BTreeMap;
use tidegate_api::{GoodputView, RunDetails, RunGoodput};
use tidegate_client::Client;
use tidegate_console::output::note;
use tidegate_console::table::{count, span};

/// The maximum number of elements of an array whose goodput is fetched. The server reads every attempt, which would
/// make `run show` slow for a larger array.
const MAX_ELEMENTS: u32 = 10_000;

/// Fetches the goodput of a run. Returns `None` for an array of more than `MAX_ELEMENTS` elements.
/// If the request fails, prints a warning and returns `None`.
pub(super) fn fetch(client: &Client, details: &RunDetails) -> Option<RunGoodput> {
    if details.summary.count > MAX_ELEMENTS {
        return None;
    }
    match client.run_goodput(&details.summary.name) {
        Err(error) => {
            note(format!("warning: the run's goodput cannot be shown: {error}"));
            None
        }
        Ok(goodput) => Some(goodput),
    }
}

/// Describes the goodput of the whole run. An elastic run also gets a line for each of its sizes.
pub(super) fn describe(goodput: &RunGoodput) -> Option<String> {
    let mut sizes: BTreeMap<u32, (f64, f64)> = BTreeMap::new();
    for attempt in &goodput.attempts {
        let (kept, total) = sizes.entry(attempt.instances).or_default();
        *kept += attempt.time.kept_seconds;
        *total += attempt.time.total_seconds;
    }
    let lines = sizes.into_iter().map(|(size, (kept, total))| {
        format!("\nwith {}: {} kept of {}", count(size as usize, "instance"), span(kept), span(total))
    });
    Some(line(goodput.time.as_ref()?) + &lines.collect::<String>())
}

fn line(time: &GoodputView) -> String {
    let parts = [
        (time.queue_seconds, "queued"),
        (time.start_seconds, "starting"),
        (time.lost_seconds, "lost"),
        (time.stalled_seconds, "stalled"),
        (time.storing_seconds, "storing"),
    ];
    let visible = parts.into_iter().filter(|(seconds, _)| *seconds >= 0.05);
    let rest: String = visible.map(|(seconds, name)| format!(", {} {name}", span(seconds))).collect();
    format!("{:.0}% ({} of kept work{rest})", time.goodput * 100.0, span(time.kept_seconds))
}
