//! Time zones by the names of IANA and of Windows. Their rules are built in, so all controllers agree on them.

use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase};

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::reader::fields::Field;
use crate::values::local_time::to_calendar;
use crate::values::moment::IsoTime;

pub(crate) const DAY: i64 = 86_400;

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// The rules of a time zone. Times are seconds since 1970; a local time is counted as if the zone were UTC.
#[derive(Debug, Clone)]
pub(crate) struct Zone(TimeZone);

fn windows_zones() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("windows_zones.tsv").lines().filter_map(|line| line.split_once('\t'))
}

/// An instant with its local time as it was written. Where clocks skip that time, the instant alone would not give it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ZonedTime {
    pub(super) instant: i64,
    pub(super) local: i64,
}

impl Zone {
    pub(crate) fn utc() -> Zone {
        Zone(TimeZone::UTC)
    }

    pub(crate) fn from_name(name: &str) -> Option<Zone> {
        let of_windows = windows_zones().find(|(windows, _)| windows.eq_ignore_ascii_case(name));
        let zone = ZONES.get(of_windows.map_or(name, |(_, iana)| iana)).ok()?;
        (!zone.is_unknown()).then_some(Zone(zone))
    }

    /// Reads a value of `TZ` as the C library does: a rule such as `JST-9`, or the path of a file of rules.
    pub(crate) fn from_setting(setting: &str) -> Option<Zone> {
        ZONES.try_system_with_tz_env(Some(setting.as_bytes())).ok().map(Zone)
    }

    /// Returns the name that IANA has for the zone of this machine.
    pub(crate) fn find_system_name() -> Option<String> {
        Some(ZONES.try_system().ok()?.iana_name()?.to_owned())
    }

    /// Returns the known name that is nearest to a misspelt one.
    pub(crate) fn suggest_name(name: &str) -> Option<String> {
        let offset = name.strip_prefix("UTC").or_else(|| name.strip_prefix("GMT"));
        if offset.is_some_and(|offset| offset.starts_with(['+', '-'])) {
            // The nearest name would be another offset.
            return None;
        }
        let of_iana: Vec<_> = ZONES.available().collect();
        let known = windows_zones()
            .map(|(windows, _)| -> &str { windows })
            .chain(of_iana.iter().map(|name| name.as_str()));
        nearest(name, known).map(str::to_owned)
    }

    pub(super) fn read(field: &Field<'_>) -> Result<Zone, SpecError> {
        let name = field.text()?;
        Zone::from_name(&name).ok_or_else(|| {
            field.error(SpecProblem::Invalid {
                expected: "a time zone such as `Europe/Berlin` or `Pacific Standard Time`".to_owned(),
                found: field.node.value.describe(),
                nearest: Zone::suggest_name(&name),
            })
        })
    }

    /// Returns the zone's offset at `time`, in seconds east of UTC.
    pub(crate) fn offset(&self, time: i64) -> i64 {
        self.0.to_offset(to_timestamp(time)).seconds().into()
    }

    /// Returns the abbreviation that applies at a time, such as `CEST` or `+04`.
    pub(crate) fn find_abbreviation(&self, time: i64) -> String {
        self.0.to_offset_info(to_timestamp(time)).abbreviation().to_owned()
    }

    /// Returns the first and the last instant at which clocks show the time `local`. A time that they skip is read with
    /// the offset from before the change.
    pub(crate) fn resolve(&self, local: i64) -> [i64; 2] {
        let offsets = match self.0.to_ambiguous_timestamp(to_calendar(local)).offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Gap { before: offset, .. } => {
                [offset; 2]
            }
            AmbiguousOffset::Fold { before, after } => [before, after],
        };
        offsets.map(|offset| local - i64::from(offset.seconds()))
    }

    /// Formats `time` in RFC 3339, with the offset that the zone has at that time.
    pub(super) fn format_rfc3339(&self, time: i64) -> String {
        let time = to_timestamp(time);
        let offset = self.0.to_offset(time);
        if offset == Offset::UTC { time.to_string() } else { time.display_with_offset(offset).to_string() }
    }

    pub(super) fn at(&self, instant: i64) -> ZonedTime {
        ZonedTime { instant, local: instant + self.offset(instant) }
    }

    /// Reads a time, which is local unless it has an offset. A date alone means the second `of_day` of that day.
    pub(super) fn read_time(&self, field: &Field<'_>, of_day: i64) -> Result<ZonedTime, SpecError> {
        let written = IsoTime::parse(&field.text()?)
            .ok_or_else(|| field.invalid("a date and time such as 2027-03-31T18:00:00"))?;
        if let Some(instant) = written.to_instant() {
            return Ok(self.at(instant));
        }
        let local = written.local.as_secs() + if written.has_clock { 0 } else { of_day };
        Ok(ZonedTime { instant: self.resolve(local)[0], local })
    }
}

/// Converts seconds since 1970, limiting them to the years that have rules.
fn to_timestamp(time: i64) -> Timestamp {
    Timestamp::from_second(time).unwrap_or(if time < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_posix_rule_gives_its_offsets() {
        let offset = |setting| Zone::from_setting(setting).map(|zone| zone.offset(1_800_000_000));
        assert_eq!(offset("JST-9"), Some(9 * 3600));
        assert_eq!(offset("CET-1CEST,M3.5.0,M10.5.0/3"), Some(3600));
        assert_eq!(offset("Europe/Nowhere"), None);
    }

    #[test]
    fn every_windows_time_zone_name_resolves() {
        assert!(windows_zones().count() > 130);
        for (name, _) in windows_zones() {
            assert!(Zone::from_name(name).is_some(), "{name}");
        }
    }
}
