//! Reads and formats times as people write them, such as `friday 09:00`, in a named time zone.

use std::path::Path;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use tidegate_os::env_vars;
use tidegate_types::time::WallMicros;

use super::duration::parse_duration;
use super::moment::IsoTime;
use crate::reader::tree::shorten;
use crate::schedule::zone::{DAY, Zone};

pub(super) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The last second that can be formatted in every zone, late in the year 9999.
const MAX_SECONDS: i64 = 253_402_000_000;
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The hours that have names in Slurm.
const NAMED_HOURS: [(&str, i64); 5] =
    [("midnight", 0), ("elevenses", 11), ("noon", 12), ("fika", 15), ("teatime", 16)];
const UNITS: [(&str, u64); 5] =
    [("seconds", 1), ("minutes", 60), ("hours", 3600), ("days", 86_400), ("weeks", 604_800)];

/// An error for a text that names no time zone, or no single moment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalTimeError {
    #[error("`{name}` is not a time zone; {}", nearest.as_ref().map_or("use a name such as `Europe/Berlin`".to_owned(), |near| format!("did you mean `{near}`?")))]
    UnknownZone { name: String, nearest: Option<String> },
    #[error("the time zone of this machine has no known name; set TZ to one such as `Europe/Berlin`")]
    UnnamedZone,
    #[error(
        "`{0}` is not a time; use a form such as `2027-03-31 18:00`, `friday 09:00`, `22:00` or `now+2h`"
    )]
    Malformed(String),
    #[error(
        "{local} occurs twice in {zone}, because clocks go back; write `{local}{first}` or `{local}{second}`"
    )]
    Ambiguous { local: String, zone: String, first: String, second: String },
    #[error("{local} does not exist in {zone}, because clocks go forward; choose an earlier or a later time")]
    Skipped { local: String, zone: String },
}

/// A time zone with its name.
#[derive(Debug, Clone)]
pub struct NamedZone {
    name: String,
    pub(crate) rules: Zone,
}

impl NamedZone {
    pub fn utc() -> NamedZone {
        NamedZone { name: "UTC".to_owned(), rules: Zone::utc() }
    }

    /// Finds a zone by its name at IANA or in Windows.
    ///
    /// # Errors
    /// No zone has this name.
    pub fn find(name: &str) -> Result<NamedZone, LocalTimeError> {
        let rules = Zone::from_name(name).ok_or_else(|| LocalTimeError::UnknownZone {
            name: shorten(name),
            nearest: Zone::suggest_name(name),
        })?;
        Ok(NamedZone { name: name.to_owned(), rules })
    }

    /// Finds the user's zone: that of `TZ`, or else that of this machine.
    ///
    /// # Errors
    /// The zone is given by rules or by a file, and not by a known name.
    pub fn find_local() -> Result<NamedZone, LocalTimeError> {
        if cfg!(windows) && std::env::var_os(env_vars::TZ).is_none() {
            return NamedZone::find(&Zone::find_system_name().ok_or(LocalTimeError::UnnamedZone)?);
        }
        let setting = std::env::var(env_vars::TZ).unwrap_or_else(|_| "/etc/localtime".to_owned());
        let setting = setting.trim_start_matches(':');
        let path = Path::new(setting);
        // Fall back to UTC in these cases, as the C library does.
        if setting.is_empty() || (path.is_absolute() && !path.exists()) {
            return Ok(NamedZone::utc());
        }
        let find_by_path = |path: &Path| NamedZone::find(path.to_str()?.rsplit("zoneinfo/").next()?).ok();
        // Debian stores the zone name in /etc/timezone, which helps if /etc/localtime is a copy instead of a symlink.
        let find_named = || NamedZone::find(std::fs::read_to_string("/etc/timezone").ok()?.trim()).ok();
        find_by_path(path)
            .or_else(|| find_by_path(&path.read_link().ok()?))
            .or_else(|| find_named().filter(|_| setting == "/etc/localtime"))
            .ok_or(LocalTimeError::UnnamedZone)
    }

    /// Finds the user's zone like [`NamedZone::find_local`], but also accepts a rule such as `JST-9` or a file. Only use
    /// the result on this machine, because a server may not know its name.
    ///
    /// # Errors
    /// `TZ` has neither a known name nor rules.
    pub fn find_local_rules() -> Result<NamedZone, LocalTimeError> {
        NamedZone::find_local().or_else(|error| {
            let name = std::env::var(env_vars::TZ).unwrap_or_else(|_| "/etc/localtime".to_owned());
            let rules = Zone::from_setting(&name).ok_or(error)?;
            Ok(NamedZone { name, rules })
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Parses a time. A weekday or a time of day alone means the next one, and a day alone means its start.
    ///
    /// # Errors
    /// The text is no time, or a clock change repeats or skips that time.
    pub fn parse_time(&self, text: &str, now: WallMicros) -> Result<WallMicros, LocalTimeError> {
        self.parse_seconds(text, to_seconds(now), to_seconds(now)).map(to_wall)
    }

    /// Parses a time into seconds since 1970 like [`NamedZone::parse_time`], but a weekday or a time of day means the
    /// first one after `after`.
    pub(crate) fn parse_seconds(&self, text: &str, now: i64, after: i64) -> Result<i64, LocalTimeError> {
        let malformed = || LocalTimeError::Malformed(shorten(text));
        let lower = text.trim().to_lowercase();
        let seconds = if let Some(rest) = lower.strip_prefix("now") {
            now.saturating_add(parse_delay(&rest.replace(' ', "")).ok_or_else(malformed)?)
        } else if let Some(seconds) = parse_with_offset(text) {
            seconds
        } else {
            let local = parse_local(&lower, self.to_local(now), self.to_local(after));
            self.resolve(local.ok_or_else(malformed)?)?
        };
        Some(seconds).filter(|seconds| (0..=MAX_SECONDS).contains(seconds)).ok_or_else(malformed)
    }

    /// Returns the one moment at which clocks show a local time.
    pub(crate) fn resolve(&self, local: i64) -> Result<i64, LocalTimeError> {
        let [first, second] = self.rules.resolve(local);
        let zone = self.name.clone();
        if first != second {
            let [first, second] = [first, second].map(|time| format_offset(local - time));
            return Err(LocalTimeError::Ambiguous { local: format_clock(local), zone, first, second });
        }
        if self.to_local(first) != local {
            return Err(LocalTimeError::Skipped { local: format_clock(local), zone });
        }
        Ok(first)
    }

    /// Returns what clocks show at a moment, counted as if the zone were UTC.
    pub(crate) fn to_local(&self, seconds: i64) -> i64 {
        seconds + self.rules.offset(seconds)
    }

    /// Formats a time with its weekday and zone, as in `Fri 2027-01-08 09:00 CET`.
    pub fn format_time(&self, time: WallMicros) -> String {
        let local = self.to_local(to_seconds(time));
        let weekday = to_calendar(local).strftime("%a");
        format!("{weekday} {} {}", format_clock(local), self.rules.find_abbreviation(to_seconds(time)))
    }

    /// Formats a time to the second and without its zone, as in `2027-01-08T09:00:00`.
    pub fn format_seconds(&self, time: WallMicros) -> String {
        to_calendar(self.to_local(to_seconds(time))).to_string()
    }

    /// Formats a time for use in a name, as in `20270108-0900`.
    pub fn format_compact(&self, time: WallMicros) -> String {
        to_calendar(self.to_local(to_seconds(time))).strftime("%Y%m%d-%H%M").to_string()
    }
}

pub(crate) fn to_seconds(time: WallMicros) -> i64 {
    ((time.0 / 1_000_000) as i64).min(MAX_SECONDS)
}

pub(crate) fn to_wall(seconds: i64) -> WallMicros {
    WallMicros(seconds.clamp(0, MAX_SECONDS) as u64 * 1_000_000)
}

pub(crate) fn to_calendar(local: i64) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_secs(local))
}

/// Formats a local time as `2027-01-08 09:00`, with seconds unless they are zero.
pub(crate) fn format_clock(local: i64) -> String {
    let time = to_calendar(local);
    time.strftime(if time.second() == 0 { "%F %H:%M" } else { "%F %T" }).to_string()
}

fn format_offset(seconds: i64) -> String {
    let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

/// Parses a date and time that has its offset from UTC, and so needs no zone.
pub(crate) fn parse_with_offset(text: &str) -> Option<i64> {
    IsoTime::parse(text.trim())?.to_instant()
}

/// Parses what follows `now`: nothing, `+90m`, or Slurm's `+2hours`.
fn parse_delay(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }
    let delay = text.strip_prefix('+')?;
    let with_long_unit = || {
        let (count, unit) = delay.split_at(delay.find(|c: char| !c.is_ascii_digit())?);
        let (_, factor) = UNITS.iter().find(|(name, _)| name.starts_with(unit))?;
        count.parse::<u64>().ok()?.checked_mul(*factor)
    };
    parse_duration(delay).or_else(with_long_unit)?.try_into().ok()
}

/// Parses a day, a time of day, or both in any order. All three times are local.
fn parse_local(text: &str, now: i64, after: i64) -> Option<i64> {
    let text = match text.split_once('t') {
        Some((date, clock)) if parse_date(date).is_some() => format!("{date} {clock}"),
        _ => text.to_owned(),
    };
    let mut tokens: Vec<&str> = text.split_whitespace().collect();
    let day = tokens.iter().enumerate().find_map(|(at, token)| Some((at, parse_day(token, now, after)?)));
    let (midnight, period) = match day {
        Some((at, day)) => {
            tokens.remove(at);
            day
        }
        None => (after - after.rem_euclid(DAY), DAY),
    };
    let local =
        midnight + if day.is_some() && tokens.is_empty() { 0 } else { parse_clock(&tokens.concat())? };
    Some(if local <= after { local + period } else { local })
}

/// Returns the start of a day, and the time after which its name recurs, which is 0 for a single day.
fn parse_day(token: &str, now: i64, after: i64) -> Option<(i64, i64)> {
    if let Some(weekday) = WEEKDAYS.iter().position(|name| token.len() >= 3 && name.starts_with(token)) {
        let days = weekday as i64 - i64::from(to_calendar(after).weekday().to_monday_zero_offset());
        return Some((after - after.rem_euclid(DAY) + days.rem_euclid(7) * DAY, 7 * DAY));
    }
    let today = now - now.rem_euclid(DAY);
    match token {
        "today" => Some((today, 0)),
        "tomorrow" => Some((today + DAY, 0)),
        _ => Some((parse_date(token)?, 0)),
    }
}

/// Returns the local time at which a date such as `2027-03-31` starts.
pub(crate) fn parse_date(text: &str) -> Option<i64> {
    let has_full_year = text.find('-') == Some(4);
    let date = Date::strptime("%Y-%m-%d", text).ok().filter(|_| has_full_year)?;
    Some(date.duration_since(EPOCH.date()).as_secs())
}

/// Returns the seconds since midnight of `18:00`, `18:00:30`, `6pm` or `noon`.
fn parse_clock(text: &str) -> Option<i64> {
    if let Some((_, hour)) = NAMED_HOURS.iter().find(|(name, _)| *name == text) {
        return Some(hour * 3600);
    }
    let half = [("am", 0), ("pm", 12)]
        .into_iter()
        .find_map(|(suffix, hours)| Some((text.strip_suffix(suffix)?, hours)));
    let parts = half.map_or(text, |(digits, _)| digits).split(':');
    let parts: Vec<i64> = parts.map(|part| part.parse::<u8>().ok().map(i64::from)).collect::<Option<_>>()?;
    let (hour, minute, second) = match parts[..] {
        [hour] if half.is_some() => (hour, 0, 0),
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let hour = match half {
        Some((_, hours)) => (1..=12).contains(&hour).then_some(hour % 12 + hours)?,
        None => hour,
    };
    (hour < 24 && minute < 60 && second < 60).then_some(hour * 3600 + minute * 60 + second)
}
