//! Shows times in the user's zone.

use std::sync::LazyLock;
use tidegate_api::{BookingWindowView, Timestamp};
use tidegate_spec::NamedZone;
use tidegate_types::time::WallMicros;

/// The time zone in which times are shown: the user's, or UTC if that is unknown. Every time is shown with its zone, so
/// the fallback misleads nobody.
pub static DISPLAY_ZONE: LazyLock<NamedZone> =
    LazyLock::new(|| NamedZone::find_local().unwrap_or_else(|_| NamedZone::utc()));

/// Formats a time as in `Fri 2027-01-08 09:00 CET`.
pub fn format_local(time: &Timestamp) -> String {
    time.micros().map_or_else(|| time.0.clone(), |micros| DISPLAY_ZONE.format_time(WallMicros(micros)))
}

pub fn format_window(window: &BookingWindowView) -> String {
    format!("{} to {}", format_local(&window.from), format_local(&window.until))
}
