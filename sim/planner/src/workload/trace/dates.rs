//! Parses timestamps as traces write them: seconds since the beginning of the log, seconds since 1970, or dates.

use std::fmt;
use std::str::FromStr;

use tidegate_sim_base::Micros;
use time::{Date, Month, PrimitiveDateTime, Time, UtcOffset};

/// The smallest number that is read as seconds since 1970. A trace that counts from its own beginning never reaches
/// this value, which is 31 years, whereas dates since 2001 do.
const FIRST_EPOCH: f64 = 1e9;
/// The smallest number that is read as milliseconds since 1970. From `FIRST_MICROS` on, numbers are read as
/// microseconds.
const FIRST_MILLIS: f64 = 1e11;
const FIRST_MICROS: f64 = 1e14;
const LAST_MICROS: f64 = 1e17;

/// The order of day and month in dates such as `03/04/2017`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
}

impl fmt::Display for DateOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            DateOrder::DayFirst => "day-first",
            DateOrder::MonthFirst => "month-first",
        })
    }
}

/// The error returned when parsing a text that names no `DateOrder`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write `day-first` for dates such as 31/12/2026, or `month-first` for 12/31/2026")]
pub struct UnknownDateOrder;

impl FromStr for DateOrder {
    type Err = UnknownDateOrder;

    fn from_str(text: &str) -> Result<DateOrder, UnknownDateOrder> {
        match text {
            "day-first" => Ok(DateOrder::DayFirst),
            "month-first" => Ok(DateOrder::MonthFirst),
            _ => Err(UnknownDateOrder),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TraceTime {
    /// Microseconds since the beginning of the log.
    Elapsed(i64),
    /// Microseconds since 1970.
    Date(i64),
}

impl TraceTime {
    pub(crate) fn micros(self) -> i64 {
        match self {
            TraceTime::Elapsed(micros) | TraceTime::Date(micros) => micros,
        }
    }

    pub(crate) fn after(self, time: Micros) -> TraceTime {
        match self {
            TraceTime::Elapsed(micros) => TraceTime::Elapsed(micros.saturating_add_unsigned(time.0)),
            TraceTime::Date(micros) => TraceTime::Date(micros.saturating_add_unsigned(time.0)),
        }
    }
}

/// A parsed date in microseconds since 1970, and whether its text had a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadDate {
    pub(crate) micros: i64,
    pub(crate) has_zone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DateProblem {
    /// The date is ambiguous, because day and month could be swapped.
    Order,
    NoDate,
}

/// Interprets a plain number as a timestamp, inferring its unit from its magnitude. Returns `None` if `value` is out of
/// range.
pub(crate) fn number(value: f64) -> Option<TraceTime> {
    match value.abs() {
        seconds if seconds < FIRST_EPOCH => Some(TraceTime::Elapsed((value * 1e6).round() as i64)),
        _ if value < 0.0 => None,
        seconds if seconds < FIRST_MILLIS => Some(TraceTime::Date((seconds * 1e6).round() as i64)),
        millis if millis < FIRST_MICROS => Some(TraceTime::Date((millis * 1e3).round() as i64)),
        micros if micros < LAST_MICROS => Some(TraceTime::Date(micros.round() as i64)),
        _ => None,
    }
}

/// Parses a date such as `2017-03-04T17:20:00+01:00`. Everything after the day is optional.
pub(crate) fn parse_date(text: &str, order: Option<DateOrder>) -> Result<ReadDate, DateProblem> {
    let (day, rest) = match text.find(['T', ' ']) {
        Some(at) => (&text[..at], text[at + 1..].trim()),
        None => (text, ""),
    };
    let day = parse_day(day, order)?;
    let (clock, zone) = split_zone(rest);
    let clock = match clock {
        "" => Time::MIDNIGHT,
        clock => time_of_day(clock).ok_or(DateProblem::NoDate)?,
    };
    let offset = zone.map(|zone| offset(zone).ok_or(DateProblem::NoDate)).transpose()?;
    let moment = PrimitiveDateTime::new(day, clock).assume_offset(offset.unwrap_or(UtcOffset::UTC));
    let micros = i64::try_from(moment.unix_timestamp_nanos() / 1000).map_err(|_| DateProblem::NoDate)?;
    match micros {
        ..0 => Err(DateProblem::NoDate),
        _ => Ok(ReadDate { micros, has_zone: offset.is_some() }),
    }
}

/// Returns the number, from 1 to 12, of the month whose English name starts with `name`. At least three letters are
/// required.
pub(crate) fn month(name: &str) -> Option<usize> {
    const NAMES: &str =
        "january february march april may june july august september october november december";
    let lowercase = name.to_ascii_lowercase();
    NAMES.split(' ').position(|name| lowercase.len() >= 3 && name.starts_with(&lowercase)).map(|at| at + 1)
}

/// Converts a date with a month name, such as `Thu Dec  7 19:14:55 2017` or `7-Dec-2017 7:14 PM`, into its year (if it
/// has one) and a text such as `12-7 19:14:55`.
pub(crate) fn normalize_spelled(text: &str) -> Option<(Option<i32>, String)> {
    // LSF appends a letter (L, E or X) to a time to show how it was determined.
    const SKIPPED: [&str; 10] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun", "L", "E", "X"];
    let mut year = None;
    let mut named = None;
    let mut day = None;
    let mut clock = String::new();
    let tokens = text.split([' ', ',']).flat_map(|token| {
        let is_day = token.contains(char::is_alphabetic) && !token.contains(':');
        token.split(move |c| is_day && matches!(c, '-' | '/'))
    });
    for token in tokens.filter(|token| !token.is_empty() && !SKIPPED.contains(token)) {
        match (token.parse::<u16>().ok().filter(|_| !token.starts_with('+')), month(token)) {
            (Some(number), _) if token.len() == 4 && year.is_none() => year = Some(i32::from(number)),
            (Some(number), _) if day.is_none() => day = Some(number),
            (Some(_), _) => return None,
            (None, Some(number)) => named = Some(number),
            (None, None) => clock.extend([" ", token]),
        }
    }
    Some((year, format!("{}-{}{clock}", named?, day?)))
}

fn parse_day(text: &str, order: Option<DateOrder>) -> Result<Date, DateProblem> {
    let mut parts = text.split(['-', '/', '.']);
    let (Some(a), Some(b), Some(c), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
        return Err(DateProblem::NoDate);
    };
    let digits = |part: &str, max: usize| -> Result<u16, DateProblem> {
        let right = (1..=max).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
        if right { part.parse().map_err(|_| DateProblem::NoDate) } else { Err(DateProblem::NoDate) }
    };
    let (year, month, day) = if a.len() == 4 {
        (digits(a, 4)?, digits(b, 2)?, digits(c, 2)?)
    } else {
        let first = digits(a, 2)?;
        let second = digits(b, 2)?;
        let year = if c.len() == 4 { digits(c, 4)? } else { return Err(DateProblem::NoDate) };
        match order {
            Some(DateOrder::DayFirst) => (year, second, first),
            Some(DateOrder::MonthFirst) => (year, first, second),
            None => return Err(DateProblem::Order),
        }
    };
    let month = u8::try_from(month).unwrap_or(0);
    let day = u8::try_from(day).unwrap_or(0);
    let month = Month::try_from(month).map_err(|_| DateProblem::NoDate)?;
    Date::from_calendar_date(year.into(), month, day).map_err(|_| DateProblem::NoDate)
}

/// Splits a time of day from its zone suffix, such as `Z`, `UTC`, `+01:00` or `-0500`.
fn split_zone(text: &str) -> (&str, Option<&str>) {
    let at = text.find(['Z', 'U', 'G', '+', '-']);
    at.map_or((text, None), |at| (text[..at].trim_end(), Some(&text[at..])))
}

fn offset(zone: &str) -> Option<UtcOffset> {
    if matches!(zone, "Z" | "UTC" | "GMT") {
        return Some(UtcOffset::UTC);
    }
    let digits: String = zone[1..].chars().filter(|c| *c != ':').collect();
    let known = matches!(digits.len(), 2 | 4) && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = |part: &str| part.parse::<i32>().ok();
    let (hours, minutes) = known.then(|| digits.split_at(2))?;
    let seconds = number(hours)? * 3600 + if minutes.is_empty() { 0 } else { number(minutes)? * 60 };
    UtcOffset::from_whole_seconds(if zone.starts_with('-') { -seconds } else { seconds }).ok()
}

/// Reads `17:20`, `17:20:00.5` or `5:20 PM`.
fn time_of_day(text: &str) -> Option<Time> {
    let half = |names: [&str; 2]| names.iter().find_map(|name| text.strip_suffix(name)).map(str::trim_end);
    let (clock, half) = match (half(["AM", "am"]), half(["PM", "pm"])) {
        (Some(clock), _) => (clock, Some(0)),
        (_, Some(clock)) => (clock, Some(12)),
        _ => (text, None),
    };
    let mut parts = clock.split(':');
    let hour: u8 = parts.next()?.parse().ok()?;
    let minute: u8 = parts.next()?.parse().ok()?;
    let seconds: f64 = parts.next().map_or(Some(0.0), |part| part.parse().ok())?;
    if parts.next().is_some() || !(0.0..60.0).contains(&seconds) {
        return None;
    }
    let hour = match half {
        Some(half) if (1..=12).contains(&hour) => hour % 12 + half,
        Some(_) => return None,
        None => hour,
    };
    let micros = ((seconds * 1e6).round() as u32).min(59_999_999);
    Time::from_hms_micro(hour, minute, (micros / 1_000_000) as u8, micros % 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2017-04-03 17:20 UTC in microseconds.
    const MOMENT: i64 = 1_491_240_000_000_000;

    #[test]
    fn iso_dates_are_read_with_and_without_zone() {
        for (text, has_zone) in [
            ("2017-04-03T17:20:00", false),
            ("2017-04-03 17:20", false),
            ("2017/04/03 17:20", false),
            ("2017-04-03 5:20 PM", false),
            ("2017-04-03T17:20:00.000Z", true),
            ("2017-04-03 17:20:00 UTC", true),
            ("2017-04-03T19:20:00+02:00", true),
            ("2017-04-03T12:20:00-0500", true),
            ("2017-04-03T22:50:00+05:30", true),
        ] {
            assert_eq!(parse_date(text, None), Ok(ReadDate { micros: MOMENT, has_zone }), "{text}");
        }
        assert_eq!(parse_date("2017-04-03", None).unwrap().micros, MOMENT - (17 * 60 + 20) * 60_000_000);
    }

    #[test]
    fn dates_with_the_year_last_need_a_day_and_month_order() {
        for (text, order) in [
            ("03/04/2017 17:20", DateOrder::DayFirst),
            ("3.4.2017 17:20:00", DateOrder::DayFirst),
            ("04/03/2017 5:20 PM", DateOrder::MonthFirst),
        ] {
            assert_eq!(parse_date(text, None), Err(DateProblem::Order));
            assert_eq!(parse_date(text, Some(order)).unwrap().micros, MOMENT, "{text}");
        }
        assert_eq!(parse_date("04/30/2017", Some(DateOrder::DayFirst)), Err(DateProblem::NoDate));
    }

    #[test]
    fn invalid_dates_are_refused() {
        for text in [
            "",
            "soon",
            "2017-13-01",
            "2017-02-29",
            "17-04-03",
            "2017-04-03 25:00",
            "2017-04-03 17:20 PDT",
            "2017-04-03T17:20:00+99:99",
            "1969-12-31",
            "2017-04-03 13:00 PM",
            "2017-04-03 17",
            "é-é-é",
        ] {
            assert_eq!(parse_date(text, Some(DateOrder::DayFirst)), Err(DateProblem::NoDate), "{text}");
        }
    }

    #[test]
    fn numeric_times_are_relative_seconds_or_unix_timestamps() {
        assert_eq!(number(4.709_164), Some(TraceTime::Elapsed(4_709_164)));
        assert_eq!(number(-5.0), Some(TraceTime::Elapsed(-5_000_000)));
        assert_eq!(number(1_491_240_000.0), Some(TraceTime::Date(MOMENT)));
        assert_eq!(number(1_491_240_000_000.0), Some(TraceTime::Date(MOMENT)));
        assert_eq!(number(1_491_240_000_000_000.0), Some(TraceTime::Date(MOMENT)));
        assert_eq!(number(1e30), None);
    }
}
