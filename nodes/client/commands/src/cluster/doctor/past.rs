//! `tidegate doctor --since` lists the conditions that the controllers have recorded.

use std::time::Duration;
use tidegate_api::{ConditionRecord, ConditionView, ControllerResponse, Page, Timestamp};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::local_time::DISPLAY_ZONE;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{between, span};
use tidegate_types::sorting::CompactSort;
use tidegate_types::time::WallMicros;

/// Prints the records of all controllers in `responses`, of which the first is the one that `client` uses. A controller
/// that was down or cut off lacks some, and has others that only it has seen.
pub(super) fn list(
    format: OutputFormat,
    client: &Client,
    responses: &[ControllerResponse],
    since: Duration,
) -> Result<(), CliError> {
    let mut records = client.clone().without_retries().list_conditions(since.as_secs())?.items;
    let note_missing = |id: u64, why: &dyn std::fmt::Display| {
        note(format_args!("warning: what only c{id} has seen is missing: {why}"));
    };
    for response in responses.iter().skip(1) {
        match response {
            ControllerResponse::Given(vitals) => {
                let own = vitals.controllers.iter().find(|other| other.id == vitals.controller);
                let url = own.map(|own| own.http.as_str()).unwrap_or_default();
                match client.at(url).and_then(|other| other.list_conditions(since.as_secs())) {
                    Ok(page) => records.extend(page.items),
                    Err(error) => note_missing(vitals.controller, &error),
                }
            }
            ControllerResponse::Missing(id, why) => note_missing(*id, why),
            ControllerResponse::Unlinked(id) => note_missing(*id, &"it cannot be asked"),
        }
    }
    format.print(&Page::whole(merge(records)), |page| {
        if page.items.is_empty() {
            return format!("nothing was wrong in the last {}", span(since.as_secs_f64()));
        }
        page.items.iter().map(format_record).collect()
    })
}

/// Sorts `records` by their beginning, and joins those of the same condition that overlap.
fn merge(mut records: Vec<ConditionRecord>) -> Vec<ConditionRecord> {
    records.compact_sort_by_key(|record| record.began.clone());
    let mut merged: Vec<ConditionRecord> = Vec::new();
    for record in records {
        let overlaps = |earlier: &&mut ConditionRecord| {
            earlier.condition.identity() == record.condition.identity()
                && earlier.ended.as_ref().is_none_or(|ended| *ended >= record.began)
                && (!record.is_event() || earlier.condition == record.condition)
        };
        match merged.iter_mut().rfind(overlaps) {
            Some(earlier) => earlier.ended = choose_end(earlier, record),
            None => merged.push(record),
        }
    }
    merged
}

/// Returns the end of two overlapping records. Of two copies of one record, the one that has ended sooner was closer to
/// the facts: a controller that was cut off or down learns of the end late.
fn choose_end(earlier: &ConditionRecord, later: ConditionRecord) -> Option<Timestamp> {
    let ends = [earlier.ended.clone(), later.ended];
    if earlier.began == later.began {
        return ends.into_iter().flatten().min();
    }
    let [first, second] = ends;
    Some(first?.max(second?))
}

fn format_record(record: &ConditionRecord) -> String {
    let ConditionView { check, result, text, remedy, .. } = &record.condition;
    let duration = match &record.ended {
        Some(_) if record.is_event() => String::new(),
        Some(ended) => format!(", for {}", between(Some(&record.began), Some(ended))),
        None => ", and not over".to_owned(),
    };
    let began = DISPLAY_ZONE.format_seconds(WallMicros(record.began.micros().unwrap_or_default()));
    format!("{began}{duration}\n  {result:<8} {check:<13} {text}\n{:25}{remedy}\n", "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::Severity;

    #[test]
    fn copies_and_overlaps_are_joined_but_repeats_and_other_events_are_not() {
        let record = |subject: &str, text: &str, began: u32, ended: Option<u32>| ConditionRecord {
            condition: ConditionView::new("nodes.silent", subject, Severity::Failed, text, ""),
            began: Timestamp(began.to_string()),
            ended: ended.map(|ended| Timestamp(ended.to_string())),
        };
        let all = [
            record("a", "", 1, None),
            record("a", "", 1, Some(3)),
            record("b", "", 2, Some(4)),
            record("b", "", 3, Some(5)),
            record("a", "", 6, None),
            record("c", "one", 7, Some(7)),
            record("c", "two", 7, Some(7)),
            record("c", "one", 7, Some(7)),
        ];
        let expected = [&all[1], &record("b", "", 2, Some(5)), &all[4], &all[5], &all[6]].map(Clone::clone);
        assert_eq!(merge(all.to_vec()), expected);
    }
}
