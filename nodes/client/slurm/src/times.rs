//! Times and durations as Slurm's commands read and print them. Times are seconds since 1970.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_api::Timestamp;
use tidegate_console::error::CliError;
use tidegate_console::output::print_line;
use tidegate_spec::{LocalTimeError, NamedZone, resolve_slurm_begin};
use tidegate_types::time::WallMicros;

pub(crate) const DAY: u64 = 86_400;
pub(crate) const UNLIMITED: &str = "UNLIMITED";

/// Slurm's times have no zone beside them, so they must agree with `date`, which also falls back to UTC.
static ZONE: LazyLock<NamedZone> =
    LazyLock::new(|| NamedZone::find_local_rules().unwrap_or_else(|_| NamedZone::utc()));

pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

pub(crate) fn to_seconds(time: Option<&Timestamp>) -> Option<u64> {
    Some(time?.micros()? / 1_000_000)
}

pub(crate) fn to_wall(seconds: u64) -> WallMicros {
    WallMicros(seconds.saturating_mul(1_000_000))
}

/// Formats a time in the user's zone. `absent` stands for one that is not known.
pub(crate) fn format_time(time: Option<u64>, absent: &str) -> String {
    time.map_or_else(|| absent.to_owned(), |seconds| ZONE.format_seconds(to_wall(seconds)))
}

/// Formats a duration as `sacct` and `scontrol` do: `00:01:30` or `1-02:00:00`.
pub(crate) fn format_long(seconds: u64) -> String {
    let days = if seconds < DAY { String::new() } else { format!("{}-", seconds / DAY) };
    format!("{days}{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
}

/// Formats a duration as `squeue` and `sinfo` do: `1:30`, `1:30:00` or `1-02:00:00`.
pub(crate) fn format_short(seconds: u64) -> String {
    match seconds {
        ..3600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        3600..DAY => format!("{}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60),
        _ => format_long(seconds),
    }
}

/// Prints the line with which the output of `--long` begins.
pub(crate) fn print_date() -> Result<(), CliError> {
    print_line(&ZONE.format_time(to_wall(now())))
}

/// Parses a time of `sacct`. `now-2hours` lies in the past, a time of day is today's, and all are in the user's zone.
pub(crate) fn parse_time(text: &str) -> Result<u64, LocalTimeError> {
    let padding = "YYYY-MM-DDT00:00:00Z".get(text.len()..).unwrap_or_default();
    let now = now();
    let parse = |text: &str| ZONE.parse_time(text, to_wall(now)).map(|time| time.0 / 1_000_000);
    if to_seconds(Some(&Timestamp(format!("{text}{padding}")))).is_some() {
        return parse(text);
    }
    let dated = add_past_year(text, &format_time(Some(now), "")).unwrap_or_else(|| text.to_owned());
    let parse_slurm_date = |_| Ok(to_seconds(Some(&Timestamp(resolve_slurm_begin(&dated)?))).unwrap_or(now));
    match text.strip_prefix("now-") {
        Some(span) => parse(&format!("now+{span}")).map(|later| (2 * now).saturating_sub(later)),
        None => parse(&format!("today {text}")).or_else(|_| parse(text)).or_else(parse_slurm_date),
    }
}

/// Completes `MMDD`, `MM/DD` or `MM.DD` with the latest year in which that month has begun, because a report looks back,
/// unlike `--begin`. `today` starts with `YYYY-MM`.
fn add_past_year(text: &str, today: &str) -> Option<String> {
    let (date, clock) = text.split_at(text.find('-').unwrap_or(text.len()));
    let (month, day) =
        date.split_once(['/', '.']).or(date.split_at_checked(2).filter(|_| date.len() == 4))?;
    let (month, day) = (month.parse::<u8>().ok()?, day.parse::<u8>().ok()?);
    let (year, this_month) = (today.get(2..4)?.parse::<u8>().ok()?, today.get(5..7)?.parse::<u8>().ok()?);
    Some(format!("{month}/{day}/{}{clock}", year.saturating_sub((month > this_month).into())))
}

/// Parses the value of an option that takes a time.
pub(crate) fn parse_time_option(text: Option<&str>) -> Result<Option<u64>, CliError> {
    text.map(parse_time).transpose().map_err(|error| CliError::Usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_as_in_slurm() {
        let seconds = [0, 594, 5400, 93_600];
        assert_eq!(seconds.map(format_short), ["0:00", "9:54", "1:30:00", "1-02:00:00"]);
        assert_eq!(seconds.map(format_long), ["00:00:00", "00:09:54", "01:30:00", "1-02:00:00"]);
    }

    #[test]
    fn a_date_without_a_year_is_not_in_a_later_month() {
        let add = |text| add_past_year(text, "2027-03-15T08:00:00");
        assert_eq!(add("0101").as_deref(), Some("1/1/27"));
        assert_eq!(add("12/24-18:00").as_deref(), Some("12/24/26-18:00"));
        assert_eq!([add("03/01/25"), add("030125"), add("noon")], [None, None, None]);
    }

    #[test]
    fn dates_are_read_in_the_zone_in_which_they_are_printed() {
        assert_eq!(format_time(parse_time("2027-01-15T08:00").ok(), ""), "2027-01-15T08:00:00");
        assert!(parse_time("now-1day").unwrap() + DAY <= now() && parse_time("soon").is_err());
    }
}
