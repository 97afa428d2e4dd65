//! Reads durations from the command line.

use std::time::Duration;

/// Accepts `90s`, `45m`, `2h`, `1d`, combinations such as `1h30m`, and a bare number of seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let seconds = tidegate_spec::parse_duration(text).map(Duration::from_secs);
    seconds.ok_or("give a duration such as 90s, 45m, 1h30m or 2d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_and_mistakes_are_answered_with_examples() {
        for (text, seconds) in [("0s", 0), ("90", 90), ("45m", 2700), ("1h30m", 5400), ("2d", 172_800)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "soon", "1,5h", "-1s"] {
            assert!(duration(text).is_err_and(|error| error.contains("such as 90s")), "{text}");
        }
    }
}
