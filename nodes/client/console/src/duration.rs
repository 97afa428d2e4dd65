//! Reads durations from the command line.

use crate::output::note;
use std::time::Duration;

/// Parses a duration argument. Accepts `90s`, `45m`, `2h`, `1d`, combinations such as `1h30m`, Slurm's `01:30:00` and
/// `2-00:00:00`, and a bare number of seconds.
pub fn parse_duration_arg(text: &str) -> Result<Duration, &'static str> {
    let seconds =
        tidegate_spec::parse_duration(text).or_else(|| whole_clock_time(text)).map(Duration::from_secs);
    seconds.ok_or("give a duration such as 90s, 45m, 1h30m or 2d")
}

/// Parses a duration after which work is stopped, and warns if a missing unit makes it a few seconds.
pub fn parse_limit_arg(text: &str) -> Result<Duration, &'static str> {
    if let Some(warning) = tidegate_spec::describe_bare_duration(text) {
        note(format_args!("warning: {warning}"));
    }
    parse_duration_arg(text)
}

/// Parses a Slurm duration that has hours, minutes and seconds, and returns it in seconds. Slurm's shorter forms look
/// like a time of day or a month, so only a run's time limit accepts them.
fn whole_clock_time(text: &str) -> Option<u64> {
    tidegate_spec::clock_time(text).filter(|_| text.matches(':').count() == 2)
}

/// Converts a duration in Slurm's format, which the server does not understand, to seconds such as `90s`. Returns other
/// text unchanged.
pub fn for_server(text: &str) -> String {
    whole_clock_time(text).map_or_else(|| text.to_owned(), |seconds| format!("{seconds}s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_errors_show_examples() {
        for (text, seconds) in
            [("0s", 0), ("90", 90), ("45m", 2700), ("1h30m", 5400), ("2d", 172_800), ("1-00:01:00", 86_460)]
        {
            assert_eq!(parse_duration_arg(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "soon", "1,5h", "-1s", "12:00", "2027-03"] {
            assert!(parse_duration_arg(text).is_err_and(|error| error.contains("such as 90s")), "{text}");
        }
    }
}
