//! Computes the times of a trigger, and the next action of a schedule. Nothing here reads a clock. Times are seconds
//! since 1970.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use super::trigger::{CalendarPattern, Frequency, Trigger};
use super::zone::DAY;

/// The number of days that are searched for the next time: the longest wait for a 29th of February, with a year to
/// spare.
const SEARCHED_DAYS: i64 = 9 * 366;

/// The facts that determine the next action of a schedule that is not paused.
#[derive(Debug, Clone, Copy)]
pub struct ScheduleFacts {
    /// The time at which the schedule was created. A recurrence without a `start_time` counts from that minute.
    pub created: i64,
    /// The time at which the schedule was changed or resumed, or the last due time that was dealt with, whichever is
    /// later.
    pub since: i64,
    pub now: i64,
    /// Whether the schedule's last run is still open while its runs may not overlap.
    pub is_blocked: bool,
}

/// The next action of a schedule. `missed` counts the earlier times that have passed without a leader, and get no run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleAction {
    /// Do nothing until this time, or indefinitely if `None`.
    Wait(Option<i64>),
    Submit {
        /// The scheduled time, in Unix seconds.
        due: i64,
        missed: u64,
    },
    Skip {
        /// The scheduled time, in Unix seconds.
        due: i64,
        missed: u64,
    },
}

impl Trigger {
    /// Returns the schedule's next action. Of all times that have come due, only the last one gets a run.
    pub fn decide(&self, ScheduleFacts { created, since, now, is_blocked }: ScheduleFacts) -> ScheduleAction {
        let mut times = self.times_after(since, created).peekable();
        match std::iter::from_fn(|| times.next_if(|time| *time <= now)).zip(0..).last() {
            None => ScheduleAction::Wait(times.next()),
            Some((due, missed)) if is_blocked => ScheduleAction::Skip { due, missed },
            Some((due, missed)) => ScheduleAction::Submit { due, missed },
        }
    }

    /// Returns the trigger's times that are later than `after`, in order. `created` is the start of a trigger without a
    /// `start_time`.
    pub fn times_after(&self, after: i64, created: i64) -> impl Iterator<Item = i64> + '_ {
        let start = self.start.unwrap_or_else(|| self.zone.at(created - created % 60));
        let first = start.instant;
        let after = after.max(first - 1);
        let times: Box<dyn Iterator<Item = i64>> =
            if self.frequency < Frequency::Day && self.pattern == CalendarPattern::default() {
                let step = self.interval * if self.frequency == Frequency::Hour { 3600 } else { 60 };
                Box::new(((after - first).div_euclid(step) + 1..).map(move |count| first + count * step))
            } else {
                Box::new(self.by_calendar(after, start.local))
            };
        times.take_while(|time| self.end.is_none_or(|end| *time <= end))
    }

    /// Formats `time` in RFC 3339, with the offset that the trigger's zone has at that time.
    pub fn local_text(&self, time: i64) -> String {
        self.zone.format_rfc3339(time)
    }

    /// Returns the times after `after` that match the calendar pattern, in order. `first` is the local time from which
    /// intervals count.
    fn by_calendar(&self, after: i64, first: i64) -> impl Iterator<Item = i64> + '_ {
        let searched = SEARCHED_DAYS + if self.frequency < Frequency::Day { 0 } else { 31 * self.interval };
        let mut day = after.div_euclid(DAY) - 2;
        let mut found = BTreeSet::new();
        let mut empty_days = 0;
        std::iter::from_fn(move || {
            // Look ahead by a day before yielding a time, because a daylight saving change can interleave the times of
            // adjacent days.
            while found.first().is_none_or(|time| *time >= (day - 1) * DAY) && empty_days < searched {
                if self.has_day(day, first.div_euclid(DAY)) == Some(true) {
                    found.extend(self.times_on_day(day, first).filter(|time| *time > after));
                }
                day += 1;
                empty_days = if found.is_empty() { empty_days + 1 } else { 0 };
            }
            found.pop_first()
        })
    }

    /// Returns whether the trigger has times on `day`, or `None` for a day beyond the calendar. Both arguments are days
    /// since 1970.
    fn has_day(&self, day: i64, first_day: i64) -> Option<bool> {
        let date_of = |day: i64| {
            Timestamp::from_second(day * DAY).ok().map(|time| Offset::UTC.to_datetime(time).date())
        };
        let date = date_of(day)?;
        let first = date_of(first_day)?;
        let CalendarPattern { week_days, month_days, months, .. } = &self.pattern;
        let month = |date: Date| i64::from(date.year()) * 12 + i64::from(date.month());
        // Weeks start on Monday, and day 0 (1970-01-01) was a Thursday.
        let week = |day: i64| (day + 3).div_euclid(7);
        let length = date.days_in_month();
        let (periods, is_default_day) = match self.frequency {
            Frequency::Minute | Frequency::Hour => (0, true),
            Frequency::Day => (day - first_day, true),
            Frequency::Week => (week(day) - week(first_day), date.weekday() == first.weekday()),
            Frequency::Month => (month(date) - month(first), date.day() == first.day().min(length)),
        };
        let has = |list: &[i64], value: i64| list.is_empty() || list.contains(&value);
        let of_month = i64::from(date.day());
        Some(
            periods % self.interval == 0
                && (is_default_day || !week_days.is_empty() || !month_days.is_empty())
                && has(months, i64::from(date.month()))
                && has(week_days, date.weekday().to_sunday_zero_offset().into())
                && (has(month_days, of_month) || has(month_days, of_month - i64::from(length) - 1)),
        )
    }

    fn times_on_day(&self, day: i64, first: i64) -> impl Iterator<Item = i64> + '_ {
        let CalendarPattern { hours, minutes, .. } = &self.pattern;
        let of_day = first.rem_euclid(DAY);
        let or_default = |given: &[i64], unit: Frequency, count: i64, of_first: i64| match given {
            [] if self.frequency <= unit => (0..count).collect(),
            [] => vec![of_first],
            given => given.to_vec(),
        };
        let second = if minutes.is_empty() { of_day % 60 } else { 0 };
        let hours = or_default(hours, Frequency::Hour, 24, of_day / 3600);
        let minutes = or_default(minutes, Frequency::Minute, 60, of_day / 60 % 60);
        // When daylight saving time repeats an hour, only a schedule that fires every hour fires in both occurrences.
        let repeats = if hours.len() == 24 && (self.frequency != Frequency::Hour || self.interval == 1) {
            2
        } else {
            1
        };
        let is_in_turn = move |local: &i64| {
            let unit = if self.frequency == Frequency::Hour { 3600 } else { 60 };
            self.frequency >= Frequency::Day || (local / unit - first / unit) % self.interval == 0
        };
        let of_hour = move |hour: i64| {
            minutes.clone().into_iter().map(move |minute| day * DAY + hour * 3600 + minute * 60 + second)
        };
        hours
            .into_iter()
            .flat_map(of_hour)
            .filter(is_in_turn)
            .flat_map(move |local| self.zone.resolve(local).into_iter().take(repeats))
    }
}
