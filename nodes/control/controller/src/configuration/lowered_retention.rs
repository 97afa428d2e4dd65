//! Says what a lower retention would delete, before the cluster takes it.

use super::keys::OUTPUTS_DAYS;
use tidegate_scheduler::State;
use tidegate_scheduler::state::configuration::{RETENTION_DAYS, RETENTION_RUNS};
use tidegate_scheduler::time::Millis;

/// The number of runs that the description names.
const NAMED_RUNS: usize = 3;

/// Describes what would be deleted at the time `now` if `key` had the value `json`. Returns `None` if nothing would be,
/// beyond what the present value deletes. It reads all ended runs, so `state` should be a fork.
pub fn describe_deletion(state: &State, now: Millis, key: &str, json: &str) -> Option<String> {
    let list_due = |json: &str| {
        let number: u64 = json.parse().ok()?;
        let (max_age, max_count) = match key {
            RETENTION_DAYS | OUTPUTS_DAYS => (Millis::seconds(number.saturating_mul(86_400)), u64::MAX),
            RETENTION_RUNS => (Millis::NEVER, number),
            _ => return None,
        };
        Some(state.list_due_runs(max_age, max_count, now))
    };
    // Both lists begin with the oldest run, so the shorter one is the start of the other.
    let present = state.configuration().values().get(key).and_then(|value| list_due(&value.json));
    let due = list_due(json)?.skip(present.map_or(0, Iterator::count));
    let lost = due.filter(|(_, run)| !state.is_kept(*run, state.wall()));
    let names: Vec<&str> = lost.filter_map(|(_, run)| Some(&*state.run(run)?.name)).collect();

    let runs = match names.len() {
        0 => return None,
        1 => format!("the ended run {}", names[0]),
        count => format!("{count} ended runs, such as {}", names[..count.min(NAMED_RUNS)].join(", ")),
    };
    let what = if key == OUTPUTS_DAYS { "the outputs" } else { "the records, logs, metrics and files" };
    Some(format!("{key} = {json} would now delete {what} of {runs}"))
}
