//! Formats why a run waits, and what would start it.

use crate::local_time::DISPLAY_ZONE;
use tidegate_api::{AdviceView, Reason};
use tidegate_spec::NamedZone;
use tidegate_types::time::WallMicros;

/// Lists the reasons why a run waits, an estimate of its start, and changes that would start it.
pub fn advice(summary: &str, advice: &AdviceView) -> String {
    let mut text = summary.to_owned();
    if !advice.reasons.is_empty() {
        text.push(':');
    }
    let mut follows_capacity = false;
    for reason in &advice.reasons {
        let kind = &reason.details["reason"];
        if std::mem::replace(&mut follows_capacity, kind == "capacity") && kind == "shortage" {
            // Both reasons describe one shortage, and the first has already given the amounts.
            text.push_str(&format!("; {}", reason.text.split(" (").next().unwrap_or_default()));
            continue;
        }
        text.push_str(&format!("\n  - {}", reason.text));
        text.extend(format_times(reason, &DISPLAY_ZONE).map(|times| format!("\n      {times}")));
    }
    if let Some(estimate) = &advice.estimate {
        let place = advice.position.as_ref().filter(|position| position.waiting > 1);
        let place = place.map(|position| {
            format!("It is number {} of {} in the queue. ", position.ahead + 1, position.waiting)
        });
        text.push_str(&format!("\n\n{}{}.", place.unwrap_or_default(), sentence(&estimate.text)));
    }
    if !advice.suggestions.is_empty() {
        text.push_str("\n\nEach of these would start it:");
    }
    for suggestion in &advice.suggestions {
        text.push_str(&format!("\n  - {}", suggestion.text));
        text.extend(suggestion.commands.iter().map(|command| format!("\n      {command}")));
    }
    text
}

/// Formats a reason's booking window or earliest start time in `zone`. The server's text gives only relative times,
/// because the server does not know the user's time zone.
fn format_times(reason: &Reason, zone: &NamedZone) -> Option<String> {
    let format = |pointer| Some(zone.format_time(WallMicros(reason.details.pointer(pointer)?.as_u64()?)));
    let window = format("/period/from").zip(format("/period/until"));
    window.map(|(from, until)| format!("{from} to {until}")).or_else(|| format("/begin"))
}

/// Returns `text` with its first letter capitalised.
fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn bookings_and_earliest_starts_are_shown_with_their_zone() {
        let (from, until) = (1_799_395_200_000_000_u64, 1_799_409_600_000_000_u64);
        let format = |details| {
            let reason = Reason { text: String::new(), hint: None, action: None, details };
            format_times(&reason, &NamedZone::utc())
        };
        let window = format(json!({"reason": "booked", "period": {"from": from, "until": until}}));
        assert_eq!(window.unwrap(), "Fri 2027-01-08 08:00 UTC to Fri 2027-01-08 12:00 UTC");
        assert_eq!(format(json!({"reason": "deferred", "begin": from})).unwrap(), "Fri 2027-01-08 08:00 UTC");
        assert_eq!(format(json!({"reason": "standby"})), None);
    }
}
