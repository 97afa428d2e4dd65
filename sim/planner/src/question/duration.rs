//! Parses and formats durations as people write them, such as `90s`, `10min`, `1h30min` or `2d`.

use tidegate_sim_base::Micros;

/// The units with their lengths in seconds, the longest first.
const UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)];

/// Parses a duration that contains no spaces. Units may be spelt out. Returns `None` if `text` is not a duration, or is
/// less than a second.
pub(super) fn read(text: &str) -> Option<Micros> {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let one = ["an", "a", "one"].iter().find_map(|one| text.strip_prefix(one)).map(|unit| format!("1{unit}"));
    let mut rest = one.as_deref().unwrap_or(text);
    let mut seconds = 0.0_f64;
    let mut last = f64::INFINITY;
    while !rest.is_empty() {
        let (number, more) = rest.split_at(rest.find(|c| !is_number(c))?);
        let (unit, more) = more.split_at(more.find(is_number).unwrap_or(more.len()));
        let factor = match unit {
            "w" | "week" | "weeks" => 604_800.0,
            "d" | "day" | "days" => 86_400.0,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600.0,
            "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
            "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
            _ => return None,
        };
        // Each unit may appear only once, from longest to shortest.
        if factor >= last {
            return None;
        }
        rest = more;
        seconds += number.parse::<f64>().ok()? * factor;
        last = factor;
    }
    (1.0..1e10).contains(&seconds).then(|| Micros::seconds(seconds.round() as u64))
}

/// Formats `span` as it is written in a question, dropping fractions of a second.
pub fn write(span: Micros) -> String {
    let mut rest = span.0 / 1_000_000;
    let mut text = String::new();
    for (unit, seconds) in UNITS {
        if rest >= seconds {
            text.push_str(&format!("{}{unit}", rest / seconds));
            rest %= seconds;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, seconds, written) in [
            ("90s", 90, "1min30s"),
            ("10m", 600, "10min"),
            ("10min", 600, "10min"),
            ("1h30m", 5_400, "1h30min"),
            ("1.5hours", 5_400, "1h30min"),
            ("anhour", 3_600, "1h"),
            ("2d", 172_800, "2d"),
        ] {
            assert_eq!(read(text), Some(Micros::seconds(seconds)), "{text}");
            assert_eq!(write(Micros::seconds(seconds)), written);
        }
        for text in ["", "0s", "h", "10", "5min1h", "1.5.h", "5ms", "soon", "99999999999999999999s"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
