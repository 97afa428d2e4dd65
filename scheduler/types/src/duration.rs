//! Formats durations as text, for tables and for sentences.

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Formats a duration in at most two units, such as `1h05m`. The remainder is truncated, and a negative duration is shown
/// as zero.
pub fn span(seconds: f64) -> String {
    let whole = seconds as u64;
    match whole {
        0..10 => format!("{:.1}s", seconds.max(0.0)),
        10..MINUTE => format!("{whole}s"),
        MINUTE..HOUR => format!("{}m{:02}s", whole / MINUTE, whole % MINUTE),
        HOUR..DAY => format!("{}h{:02}m", whole / HOUR, whole % HOUR / MINUTE),
        _ => format!("{}d{:02}h", whole / DAY, whole % DAY / HOUR),
    }
}

/// Formats a duration like [`span`], but rounds to the second and keeps the sign. Use it for computed figures, such as
/// means and differences.
pub fn rounded_span(seconds: f64) -> String {
    let sign = if seconds < 0.0 { "-" } else { "" };
    match seconds.abs() {
        short @ 0.05..9.95 => format!("{sign}{}", span(short)),
        long @ 9.95.. => format!("{sign}{}", span(long.round())),
        _ => "0s".to_owned(),
    }
}

/// Formats `millis` with as many units as needed, in the syntax of files and flags, such as `1d12h`. The duration is
/// rounded up to whole seconds.
#[doc(hidden)]
pub fn format_exact(millis: u64) -> String {
    let mut seconds = millis.div_ceil(1000);
    let mut text = String::new();
    for (name, unit) in [('d', DAY), ('h', HOUR), ('m', MINUTE), ('s', 1)] {
        if seconds >= unit {
            text += &format!("{}{name}", seconds / unit);
            seconds %= unit;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Formats `millis` for a sentence, rounded to a single unit, such as `3 minutes`.
#[doc(hidden)]
pub fn format_span(millis: u64) -> String {
    let seconds = millis / 1000;
    let (name, unit) = match seconds {
        0 => return "a moment".to_owned(),
        1..90 => ("second", 1),
        90..5400 => ("minute", MINUTE),
        5400..129_600 => ("hour", HOUR),
        _ => ("day", DAY),
    };
    let count = (seconds + unit / 2) / unit;
    format!("{count} {name}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_truncated_rounded_or_in_words() {
        let seconds = [0.0, 1.44, 59.7, 3900.0, 129_600.0, -61.0];
        assert_eq!(seconds.map(span), ["0.0s", "1.4s", "59s", "1h05m", "1d12h", "0.0s"]);
        assert_eq!(seconds.map(rounded_span), ["0s", "1.4s", "1m00s", "1h05m", "1d12h", "-1m01s"]);
        let texts = [999, 1440, 90_000, 3_900_000, 129_600_000].map(format_span);
        assert_eq!(texts, ["a moment", "1 second", "2 minutes", "65 minutes", "2 days"]);
    }
}
