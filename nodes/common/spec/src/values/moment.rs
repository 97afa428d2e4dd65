//! Parses dates such as `2027-03-31`, and dates with a time. A time without an offset is in UTC.

use jiff::SignedDuration;
use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;

use super::local_time::EPOCH;

/// The first moment that RFC 3339 cannot express.
const YEAR_10000_MICROS: u64 = 253_402_300_800_000_000;

/// A date in ISO 8601, which may have a time of day, and then an offset.
pub(crate) struct IsoTime {
    /// The time since 1970, counted as if the offset were zero.
    pub(crate) local: SignedDuration,
    pub(crate) has_clock: bool,
    /// The offset in seconds east of UTC.
    offset: Option<i64>,
}

impl IsoTime {
    pub(crate) fn parse(text: &str) -> Option<IsoTime> {
        // jiff reads only calendar dates, and a stored schedule may have a day of a week or of the year.
        let (day, rest) = text.split_at(text.find(['T', ' ']).unwrap_or(text.len()));
        let forms = [("%G-W%V-%u", 10), ("%GW%V%u", 8), ("%Y-%j", 8), ("%Y%j", 7)];
        let mut forms = forms.into_iter().filter(|(_, length)| day.len() == *length);
        let date = forms.find_map(|(form, _)| Date::strptime(form, day).ok());
        let text = date.map_or_else(|| text.to_owned(), |date| format!("{date}{rest}"));

        // Refuse a zone in brackets, which would otherwise be ignored.
        let pieces = Pieces::parse(&text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
        Some(IsoTime {
            local: pieces.date().to_datetime(pieces.time().unwrap_or_default()).duration_since(EPOCH),
            has_clock: pieces.time().is_some(),
            offset: pieces.to_numeric_offset().map(|offset| offset.seconds().into()),
        })
    }

    /// Returns the seconds since 1970, if the time has an offset.
    pub(crate) fn to_instant(&self) -> Option<i64> {
        Some(self.local.as_secs() - self.offset?)
    }
}

/// Parses a date, or a date with a time, into microseconds since 1970. A date alone means the end of that day in UTC.
pub fn parse_moment(text: &str) -> Option<u64> {
    parse(text, SignedDuration::from_hours(24))
}

/// Parses a time like [`parse_moment`], but a date alone means the start of that day.
pub fn parse_start(text: &str) -> Option<u64> {
    parse(text, SignedDuration::ZERO)
}

fn parse(text: &str, of_day: SignedDuration) -> Option<u64> {
    let written = IsoTime::parse(text)?;
    let local = if written.has_clock { written.local } else { written.local + of_day };
    let moment = local - SignedDuration::from_secs(written.offset.unwrap_or(0));
    u64::try_from(moment.as_micros()).ok().filter(|micros| *micros < YEAR_10000_MICROS)
}

#[cfg(test)]
mod tests {
    use super::{parse_moment, parse_start};

    #[test]
    fn bare_date_parses_to_the_start_or_end_of_the_day() {
        assert_eq!(parse_moment("1970-01-01"), Some(86_400_000_000));
        assert_eq!(parse_start("1970-01-02"), Some(86_400_000_000));
        assert_eq!(parse_start("1970-01-01T00:00:01.5+00:00"), Some(1_500_000));
        assert_eq!(parse_moment("1970-01-01T00:00:01.5+00:00"), Some(1_500_000));
        assert_eq!(parse_moment("1970-01-01T02:00:00+01:00"), Some(3_600_000_000));
        assert_eq!(parse_moment("9999-12-31T23:59:59Z"), Some(253_402_300_799_000_000));
        for same in ["2027-W13-3T18:00Z", "2027W133T18:00Z", "2027-090T18:00Z", "2027090T18:00Z"] {
            assert_eq!(parse_moment(same), parse_moment("2027-03-31T18:00:00Z"), "{same}");
        }
        for wrong in [
            "",
            "tomorrow",
            "2027-02-30",
            "2027-13-01",
            "31.3.2027",
            "1969-01-01",
            "2027-03-31T12:00[Asia/Tokyo]",
        ] {
            assert_eq!(parse_moment(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn timestamps_parse_without_seconds_or_utc_offset() {
        for text in ["1970-01-01T01:00:00", "1970-01-01T01:00", "1970-01-01T03:00+02:00"] {
            assert_eq!(parse_start(text), Some(3_600_000_000), "{text}");
            assert_eq!(parse_moment(text), Some(3_600_000_000), "{text}");
        }
    }
}
