//! Reads the value of `--begin`.

use std::time::{SystemTime, UNIX_EPOCH};

use tidegate_types::time::WallMicros;

use crate::values::local_time::{
    LocalTimeError, NamedZone, format_clock, parse_with_offset, to_calendar, to_seconds,
};

/// Converts a time in the user's zone to the value of the job key `begin`.
///
/// # Errors
/// The text is no time, or it needs the user's zone and that is unknown.
pub fn resolve_begin(text: &str) -> Result<String, LocalTimeError> {
    resolve_locally(text, |_, _| text.to_owned())
}

/// Converts a time like [`resolve_begin`], but also accepts Slurm's dates, in which the month comes first.
pub fn resolve_slurm_begin(text: &str) -> Result<String, LocalTimeError> {
    resolve_locally(text, |zone, now| rewrite_dates(text, zone.to_local(to_seconds(now))))
}

/// Formats the present as Slurm does, in this machine's zone, or in UTC if that is unknown.
pub fn format_slurm_now() -> String {
    NamedZone::find_local_rules().unwrap_or_else(|_| NamedZone::utc()).format_seconds(read_clock())
}

fn read_clock() -> WallMicros {
    WallMicros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64)
}

fn resolve_locally(
    text: &str,
    rewrite: impl Fn(&NamedZone, WallMicros) -> String,
) -> Result<String, LocalTimeError> {
    let now = read_clock();
    let zone = NamedZone::find_local_rules().or_else(|error| {
        let needs_zone = !text.starts_with("now") && parse_with_offset(text).is_none();
        if needs_zone { Err(error) } else { Ok(NamedZone::utc()) }
    })?;
    let time = to_seconds(zone.parse_time(&rewrite(&zone, now), now)?);
    Ok(format!("{}:{:02}Z", format_clock(time - time % 60).replace(' ', "T"), time % 60))
}

/// Rewrites `MM/DD[/YY]`, `MM.DD[.YY]` and `MMDD[YY]`, each with an optional `-HH:MM[:SS]`, as ISO dates.
fn rewrite_dates(text: &str, local_now: i64) -> String {
    let today = to_calendar(local_now);
    let rewrite = |token: &str| {
        let (date, clock) = token
            .split_once('-')
            .filter(|(_, clock)| clock.contains(':') && !clock.contains('-'))
            .unwrap_or((token, ""));
        let parts: Vec<&str> = match date.len() {
            _ if date.contains(['/', '.']) => date.split(['/', '.']).collect(),
            4 | 6 => (0..date.len()).step_by(2).map(|at| date.get(at..at + 2)).collect::<Option<_>>()?,
            _ => return None,
        };
        let numbers: Vec<u8> = parts.iter().map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let (month, day, year) = match numbers[..] {
            // Without a year, use the next occurrence of the date.
            [month, day] => (
                month,
                day,
                i32::from(today.year())
                    + i32::from((month, day) < (today.month().cast_unsigned(), today.day().cast_unsigned())),
            ),
            [month, day, year] => (month, day, 2000 + i32::from(year)),
            _ => return None,
        };
        Some(format!("{year}-{month:02}-{day:02} {clock}"))
    };
    let tokens = text.split_whitespace().map(|token| rewrite(token).unwrap_or_else(|| token.to_owned()));
    tokens.collect::<Vec<_>>().join(" ")
}
