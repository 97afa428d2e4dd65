//! Parses the values of a table: numbers, durations, counts and timestamps, as spreadsheets and schedulers write them.

use std::borrow::Cow;

use tidegate_scheduler::time::WallMicros;

use super::super::RowRule;
use super::dates::{self, DateOrder, DateProblem, TraceTime};
use super::error::excerpt;
use super::table::TableCell;
use super::{RowRefusal, TraceError};

pub(super) const NO_NUMBER: RowRule = RowRule("a value is not a number");
pub(super) const NO_DURATION: RowRule = RowRule("a value is not a duration");
const NO_DATE: RowRule = RowRule("a value is not a date");

/// The maximum duration in seconds, which is three hundred years. Sums of longer times could overflow.
const MAX_SECONDS: f64 = 1e10;

/// A parser for the values of one trace, which tracks the conventions that they share.
pub(crate) struct Values {
    order: Option<DateOrder>,
    /// Whether numbers have a decimal comma. Programs that separate fields with semicolons do so for that reason.
    decimal_comma: bool,
    seen_comma: bool,
    seen_point: bool,
    /// The error for the first ambiguous value such as `1.234`, which would mean 1234 in some countries.
    thousands: Option<TraceError>,
    /// Whether a value such as `88.51` has shown that the point is a decimal point.
    decimal_point: bool,
    /// Whether some date had no time zone.
    pub(crate) no_zone: bool,
    /// Whether some date had no year.
    pub(super) no_year: bool,
    /// The time at which the file was saved. Dates without a year are assumed to be before it.
    pub(super) saved: Option<WallMicros>,
    /// Whether suffixes such as `4G` are decimal, unlike `4Gi`.
    pub(super) decimal_memory: bool,
}

impl Values {
    pub(crate) fn new(order: Option<DateOrder>, separator: u8) -> Values {
        Values {
            order,
            decimal_comma: separator == b';',
            seen_comma: false,
            seen_point: false,
            thousands: None,
            decimal_point: matches!(separator, b',' | b'|' | b' '),
            no_zone: false,
            no_year: false,
            saved: None,
            decimal_memory: false,
        }
    }

    /// Parses `cell` as a number. Returns `None` if the cell marks the value as missing.
    pub(crate) fn parse_number(&mut self, cell: &TableCell<'_>) -> Result<Option<f64>, RowRefusal> {
        let mut text = Cow::Borrowed(cell.text.trim());
        if is_missing(&text) {
            return Ok(None);
        }
        // Some spreadsheets use these non-breaking spaces as thousands separators.
        const NARROW: [char; 2] = ['\u{a0}', '\u{202f}'];
        if text.contains(NARROW) {
            text = Cow::Owned(text.replace(NARROW, ""));
        }
        let parsed = if text.contains(',') {
            self.with_comma(cell, &text)?
        } else {
            self.see_point(cell, &text);
            text.parse().ok()
        };
        if self.seen_comma && self.seen_point {
            return Err(RowRefusal::Trace(two_ways(cell)));
        }
        let number = parsed.filter(|number: &f64| number.is_finite());
        number.map(Some).ok_or_else(|| no_value(cell, NO_NUMBER, "a number", "3600"))
    }

    /// Records whether a point in the number `text` is certainly a decimal point, or could separate thousands.
    fn see_point(&mut self, cell: &TableCell<'_>, text: &str) {
        if self.decimal_point && !self.decimal_comma {
            return;
        }
        let Some((whole, part)) = text.split_once('.') else { return };
        self.seen_point = true;
        if part.len() != 3 || whole.trim_start_matches('-').len() > 3 || whole == "0" {
            self.decimal_point = true;
        } else if self.thousands.is_none() {
            self.thousands = Some(two_ways(cell));
        }
    }

    /// Returns an error if all points in the file's numbers could be thousands separators.
    pub(crate) fn check(&mut self) -> Result<(), TraceError> {
        match self.thousands.take() {
            Some(error) if !self.decimal_point => Err(error),
            _ => Ok(()),
        }
    }

    fn with_comma(&mut self, cell: &TableCell<'_>, text: &str) -> Result<Option<f64>, RowRefusal> {
        if text.bytes().any(|byte| !matches!(byte, b'0'..=b'9' | b',' | b'.' | b'-' | b'+')) {
            return Ok(None);
        }
        if !self.decimal_comma || text.contains('.') || text.matches(',').count() > 1 {
            return Err(RowRefusal::Trace(two_ways(cell)));
        }
        self.seen_comma = true;
        Ok(text.replace(',', ".").parse().ok())
    }

    /// Parses a duration given in seconds or as a clock time such as `2-03:04:05`, and returns it in microseconds.
    /// Returns `None` if the value is missing.
    pub(crate) fn parse_duration(&mut self, cell: &TableCell<'_>) -> Result<Option<i64>, RowRefusal> {
        let text = cell.text.trim();
        let seconds = if text.contains(':') {
            Some(
                clock(text)
                    .ok_or_else(|| no_value(cell, NO_DURATION, "a duration", "3600` or `1-02:30:00"))?,
            )
        } else {
            self.parse_number(cell)?
        };
        match seconds {
            Some(seconds) if seconds.abs() > MAX_SECONDS => {
                Err(no_value(cell, NO_DURATION, "a possible duration in seconds", "3600"))
            }
            seconds => Ok(seconds.map(|seconds| (seconds * 1e6).round() as i64)),
        }
    }

    /// Parses `cell` as a whole number. Returns `None` if the value is missing or negative, since many traces write -1
    /// for unknown.
    pub(crate) fn count(&mut self, cell: &TableCell<'_>) -> Result<Option<u32>, RowRefusal> {
        match self.parse_number(cell)? {
            None => Ok(None),
            Some(number) if number < 0.0 => Ok(None),
            Some(number) if number.fract() == 0.0 && number <= f64::from(u32::MAX) => Ok(Some(number as u32)),
            Some(_) => Err(no_value(cell, NO_NUMBER, "a whole number below 4 billion", "8")),
        }
    }

    pub(crate) fn parse_time(&mut self, cell: &TableCell<'_>) -> Result<Option<TraceTime>, RowRefusal> {
        let text = cell.text.trim();
        if is_missing(text) {
            return Ok(None);
        }
        if text.contains(|c: char| c.is_ascii_lowercase())
            && let Some((year, rest)) = dates::normalize_spelled(text)
        {
            let year = year.map_or_else(|| self.infer_year(cell, &rest), Ok)?;
            return self.parse_date(cell, &format!("{year}-{rest}")).map(Some);
        }
        if text.contains([':', '/']) || text.matches(['-', '.']).count() > 1 {
            return self.parse_date(cell, text).map(Some);
        }
        let moment = self.parse_number(cell)?.and_then(dates::number);
        moment.map(Some).ok_or_else(|| no_value(cell, NO_DATE, "a possible time", "2026-12-31T17:20:00Z"))
    }

    /// Returns the latest year in which the day and time `rest` are before the file was saved, allowing for any time
    /// zone.
    fn infer_year(&mut self, cell: &TableCell<'_>, rest: &str) -> Result<i32, RowRefusal> {
        let latest = self.saved.and_then(|saved| i64::try_from(saved.0 / 1_000_000 + 86_400).ok());
        let Some(latest) = latest.and_then(|at| time::OffsetDateTime::from_unix_timestamp(at).ok()) else {
            let problem =
                format!("`{}` has no year; `LSB_DISPLAY_YEAR=Y bjobs` prints it", excerpt(&cell.text));
            return Err(RowRefusal::Trace(cell.error(problem)));
        };
        self.no_year = true;
        let this_year = dates::parse_date(&format!("{}-{rest}", latest.year()), None);
        let has_come = this_year.is_ok_and(|date| date.micros / 1_000_000 <= latest.unix_timestamp());
        Ok(latest.year() - i32::from(!has_come))
    }

    /// Parses a timestamp that must be a date. Small numbers are refused, because spreadsheets turn dates into numbers
    /// such as 46145.4, which are not seconds.
    pub(crate) fn parse_calendar_time(
        &mut self,
        cell: &TableCell<'_>,
    ) -> Result<Option<TraceTime>, RowRefusal> {
        match self.parse_time(cell)? {
            Some(TraceTime::Elapsed(_)) => Err(no_value(cell, NO_DATE, "a date", "2026-12-31T17:20:00Z")),
            moment => Ok(moment),
        }
    }

    fn parse_date(&mut self, cell: &TableCell<'_>, text: &str) -> Result<TraceTime, RowRefusal> {
        match dates::parse_date(text, self.order) {
            Ok(date) => {
                self.no_zone |= !date.has_zone;
                Ok(TraceTime::Date(date.micros))
            }
            Err(DateProblem::Order) => Err(RowRefusal::Trace(order_is_missing(cell, text))),
            Err(DateProblem::NoDate) => Err(no_value(cell, NO_DATE, "a date", "2026-12-31T17:20:00Z")),
        }
    }
}

/// Returns `true` if `text` is empty or a placeholder for a missing value, such as `n/a`.
pub(crate) fn is_missing(text: &str) -> bool {
    const PLACEHOLDERS: [&str; 10] =
        ["", "-", "-/-", "undefined", "unknown", "none", "null", "nan", "na", "n/a"];
    PLACEHOLDERS.iter().any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

/// Parses `days-hours:minutes:seconds` into seconds. Days and hours are optional. Returns `None` if `text` is not of
/// this form.
pub(crate) fn clock(text: &str) -> Option<f64> {
    let (days, clock) = match text.split_once(" days ").or_else(|| text.split_once('-')) {
        Some((days, clock)) => (days.trim().parse::<u32>().ok()?, clock),
        None => (0, text),
    };
    let parts: Vec<&str> = clock.split(':').collect();
    let (hours, minutes, seconds) = match parts[..] {
        [hours, minutes, seconds] => (hours.parse::<u32>().ok()?, minutes, seconds),
        [minutes, seconds] => (0, minutes, seconds),
        _ => return None,
    };
    let minutes = minutes.parse::<u8>().ok()?;
    let seconds = seconds.parse::<f64>().ok()?;
    let valid = minutes < 60 && (0.0..60.0).contains(&seconds);
    valid
        .then(|| f64::from(days) * 86_400.0 + f64::from(hours) * 3600.0 + f64::from(minutes) * 60.0 + seconds)
}

pub(super) fn no_value(cell: &TableCell<'_>, reason: RowRule, what: &str, example: &str) -> RowRefusal {
    let problem = format!("`{}` is not {what}; write for example `{example}`", excerpt(&cell.text));
    RowRefusal::Value(reason, cell.error(problem))
}

/// Builds the error for a number whose punctuation could separate either thousands or decimals.
fn two_ways(cell: &TableCell<'_>) -> TraceError {
    let problem = format!(
        "`{}` could be read in two ways; save the numbers with a decimal point, and without marks between thousands",
        excerpt(&cell.text)
    );
    cell.error(problem)
}

fn order_is_missing(cell: &TableCell<'_>, text: &str) -> TraceError {
    let meaning = |order| {
        let micros = dates::parse_date(text, Some(order)).ok()?.micros;
        let day = time::OffsetDateTime::from_unix_timestamp(micros / 1_000_000).ok()?.date();
        Some(format!("{day} with `--dates {order}`"))
    };
    let meanings: Vec<String> =
        [DateOrder::DayFirst, DateOrder::MonthFirst].into_iter().filter_map(meaning).collect();
    let text = excerpt(text);
    cell.error(match meanings.len() {
        0 => format!("`{text}` is not a date; write for example `2026-12-31T17:20:00Z`"),
        _ => format!("`{text}` is {}; say how to read the dates", meanings.join(", or ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(text: &str) -> TableCell<'_> {
        TableCell { line: 3, column: "x", text: Cow::Borrowed(text) }
    }

    fn message(refusal: RowRefusal) -> String {
        match refusal {
            RowRefusal::Trace(error) => format!("trace: {error}"),
            RowRefusal::Value(reason, error) => format!("{reason}: {error}"),
            RowRefusal::Row(reason) => reason.to_string(),
        }
    }

    #[test]
    fn durations_are_parsed_as_seconds_or_clock_times() {
        let mut values = Values::new(None, b',');
        for (text, seconds) in [
            ("90", Some(90.0)),
            ("9.0E+01", Some(90.0)),
            ("1:30", Some(90.0)),
            ("2-03:04:05", Some(183_845.0)),
            ("2 days 03:04:05", Some(183_845.0)),
            ("30:00:00.5", Some(108_000.5)),
            ("", None),
            ("Unknown", None),
        ] {
            let micros = seconds.map(|seconds: f64| (seconds * 1e6) as i64);
            assert_eq!(values.parse_duration(&cell(text)).unwrap(), micros, "{text}");
        }
        for text in ["about 5", "1:2:3:4", "1:99", "inf", "1e99", "#DIV/0!"] {
            assert!(matches!(values.parse_duration(&cell(text)), Err(RowRefusal::Value(..))), "{text}");
        }
    }

    #[test]
    fn a_comma_in_a_number_is_accepted_only_if_unambiguous() {
        let mut semicolons = Values::new(None, b';');
        assert_eq!(semicolons.parse_number(&cell("35,932")).unwrap(), Some(35.932));
        let both = semicolons.parse_number(&cell("1.234")).unwrap_err();
        assert!(message(both).starts_with("trace: line 3, column `x`: `1.234` could be read in two ways"));
        let mut points = Values::new(None, b';');
        assert_eq!(points.parse_number(&cell("1.234")).unwrap(), Some(1.234));
        assert!(points.check().is_err(), "all points may separate thousands");
        assert_eq!(points.parse_number(&cell("1.234")).unwrap(), Some(1.234));
        assert_eq!(points.parse_number(&cell("88.51")).unwrap(), Some(88.51));
        assert!(points.check().is_ok());
        assert_eq!(points.parse_number(&cell("1\u{a0}234")).unwrap(), Some(1234.0));
        let thousands = Values::new(None, b',').parse_number(&cell("1,234")).unwrap_err();
        assert!(matches!(thousands, RowRefusal::Trace(_)));
    }

    #[test]
    fn an_ambiguous_date_is_refused_with_both_readings() {
        let error = Values::new(None, b',').parse_time(&cell("03/04/2017 17:20")).unwrap_err();
        assert_eq!(
            message(error),
            "trace: line 3, column `x`: `03/04/2017 17:20` is 2017-04-03 with `--dates day-first`, or 2017-03-04 with \
             `--dates month-first`; say how to read the dates"
        );
        let mut values = Values::new(Some(DateOrder::DayFirst), b',');
        assert_eq!(
            values.parse_time(&cell("03/04/2017 17:20")).unwrap(),
            Some(TraceTime::Date(1_491_240_000_000_000))
        );
        assert!(values.no_zone);
    }
}
