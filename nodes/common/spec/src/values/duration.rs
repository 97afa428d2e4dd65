//! Parses durations such as `1h30m`, and reads and writes ISO 8601 durations.

use jiff::fmt::temporal::SpanParser;
use jiff::{Span, SpanRelativeTo};

/// The most days that a [`Span`] can have, about 20,000 years.
const MAX_DAYS: u64 = 7_304_484;
/// The units with their length in seconds, the longest first.
const UNITS: [(char, u64); 5] = [('w', 604_800), ('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// Parses a duration such as `90s`, `45m`, `45min`, `1.5h`, `1d`, `2w` or `1h30m` into seconds; a bare number is seconds.
///
/// jiff's parser is not used, because it refuses fractions of days, as in `1.5d`.
pub fn parse_duration(text: &str) -> Option<u64> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let mut rest = text;
    let mut total = 0_u64;
    let mut units = UNITS.iter();
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let digits = &rest[..end];
        let unit = rest[end..].chars().next()?;
        let length = if rest[end..].starts_with("min") { "min".len() } else { unit.len_utf8() };
        // Each unit may appear once, in descending order: `30m1h` is refused.
        let (_, factor) = units.find(|(name, _)| *name == unit)?;
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let scale = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
        let scaled = format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(*factor)?;
        // Reject fractions of a second instead of silently dropping them.
        if !scaled.is_multiple_of(scale) {
            return None;
        }
        total = total.checked_add(scaled / scale)?;
        rest = &rest[end + length..];
    }
    (!text.is_empty()).then_some(total)
}

/// Formats `seconds` as an ISO 8601 duration of days, hours, minutes and seconds: `PT15M`, `P1DT1H1M1S`, `PT0S`.
pub fn iso8601(seconds: u64) -> String {
    let days = (seconds / 86_400).min(MAX_DAYS).cast_signed();
    let rest = (seconds % 86_400).cast_signed();
    Span::new().days(days).hours(rest / 3_600).minutes(rest / 60 % 60).seconds(rest % 60).to_string()
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds into seconds, rounded up.
pub fn parse_iso8601(text: &str) -> Option<u64> {
    iso8601_millis(text).map(|time| time.div_ceil(1000))
}

pub(crate) fn iso8601_millis(text: &str) -> Option<u64> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_with_units_are_parsed() {
        for (text, wanted) in [
            ("90", Some(90)),
            ("90s", Some(90)),
            ("45m", Some(2_700)),
            ("1h45min30s", Some(6_330)),
            ("45mi", None),
            (" 1h30m ", Some(5_400)),
            ("1d2h3m4s", Some(93_784)),
            ("", None),
            ("m", None),
            ("1.5h", Some(5_400)),
            ("1.5d", Some(129_600)),
            ("1.5s", None),
            ("1.5.0h", None),
            ("30m1h", None),
            ("1h1h", None),
            ("1w", Some(604_800)),
            ("-1s", None),
            ("99999999999999999999d", None),
            ("9999999999999999999d", None),
            ("5é", None),
        ] {
            assert_eq!(parse_duration(text), wanted, "{text}");
        }
    }

    #[test]
    fn iso_8601_durations_omit_zero_parts() {
        for (seconds, text) in [
            (0, "PT0S"),
            (59, "PT59S"),
            (60, "PT1M"),
            (120, "PT2M"),
            (900, "PT15M"),
            (3_600, "PT1H"),
            (86_400, "P1D"),
            (90_061, "P1DT1H1M1S"),
            (604_800, "P7D"),
            (1_209_601, "P14DT1S"),
            (99_999_999_999, "P1157407DT9H46M39S"),
        ] {
            assert_eq!(iso8601(seconds), text);
            assert_eq!(parse_iso8601(text), Some(seconds));
        }
        assert_eq!(iso8601_millis("PT01M0.25S"), Some(60_250));
        assert_eq!(["P", "PT", "P1M", "PT-1S", "PT1S1M", "5S"].map(parse_iso8601), [None; 6]);
    }
}
