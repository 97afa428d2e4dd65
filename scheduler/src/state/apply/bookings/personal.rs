//! Checks a personal booking against the limits of its pool, its user's quotas and budgets, and other teams' guarantees.

use super::refuse;
use crate::booking::{BookedResources, BookingHolder, BookingWindow};
use crate::duration::format_exact;
use crate::gpus::Devices;
use crate::ids::NodeId;
use crate::refusal::Refusal;
use crate::run_quota::{QuotaHolder, QuotaUnit};
use crate::state::State;
use crate::state::bookings::{BookedPart, StoredBooking};
use crate::state::run_quota::{Holding, Meter, QuotaSubject, RunQuotaAccount};
use crate::time::{Millis, WallMicros};
use std::collections::BTreeMap;

const HOUR_MILLIS: u64 = 3_600_000;

/// The amount of one meter that a booking reserves, and the accounts that it is attributed to.
struct BookedAmount<'a> {
    stored: &'a StoredBooking,
    team: &'a str,
    amount: u64,
}

/// The check of a new personal booking against one meter.
struct MeterCheck<'a> {
    state: &'a State,
    meter: &'a Meter,
    subject: QuotaSubject<'a>,
    /// The part of the booking's window that is still to come.
    window: BookingWindow,
    /// All bookings that the meter counts, including the new one.
    booked: Vec<BookedAmount<'a>>,
}

/// Returns the milliseconds between two times, or 0 if `until` is the earlier one.
fn measure_span(from: WallMicros, until: WallMicros) -> u64 {
    until.0.saturating_sub(from.0) / 1000
}

impl State {
    pub(super) fn check_personal_booking(&self, new: &StoredBooking) -> Result<(), Refusal> {
        let booking = &new.booking;
        if !booking.is_personal {
            return Ok(());
        }

        let (Some((user, count)), [window]) = (booking.find_personal_terms(), booking.windows.as_slice())
        else {
            return Err(refuse(
                booking,
                "a personal booking is for one user and a number of GPUs, and does not repeat",
            ));
        };

        let flaw = self
            .find_exceeded_limit(new, user, count, *window)
            .or_else(|| self.find_quota_flaw(new, user, *window));
        flaw.map_or(Ok(()), |reason| Err(refuse(booking, &reason)))
    }

    /// Returns why the booking exceeds the pool's limits on personal bookings, or `None` if it is within them.
    /// `user` books `count` GPUs, and `window` is the part of the booked time that is still to come.
    fn find_exceeded_limit(
        &self,
        new: &StoredBooking,
        user: &str,
        count: u32,
        window: BookingWindow,
    ) -> Option<String> {
        let pool = &new.booking.pool;
        let Some(limits) = self.pool_options(new.pool).personal_bookings else {
            return Some(format!(
                "pool {pool} takes no personal bookings; ask an operator to book for you, or to set `personal_bookings`"
            ));
        };

        if count > limits.gpus {
            return Some(format!(
                "it has {count} GPUs, and a person can book at most {} in pool {pool}",
                limits.gpus
            ));
        }
        if window.from > self.wall.after(limits.ahead) {
            let ahead = format_exact(limits.ahead.0);
            return Some(format!(
                "a person can book at most {ahead} ahead in pool {pool}; choose an earlier start"
            ));
        }

        // The limit covers all of a person's bookings, or a chain of short ones would defeat it.
        let mut length = measure_span(window.from, window.until);
        let mut names = Vec::new();
        let others = self.list_pool_bookings(new.pool).map(|other| &other.booking);
        for other in others.filter(|other| other.name != new.booking.name && other.is_personal_for(user)) {
            for other_window in other.list_windows_from(self.wall) {
                if new.booking.overlaps(*other_window) {
                    return Some(format!(
                        "{user} has booking {} at the same time; change that one instead",
                        other.name
                    ));
                }
                length += measure_span(other_window.from, other_window.until);
                names.push(other.name.as_str());
            }
        }

        if let Some(max) = limits.count
            && names.len() >= max as usize
        {
            return Some(format!(
                "{user} already has {}, and a person can have at most {max} at a time in pool {pool}; change or delete \
                 one, or wait until one has ended",
                names.join(", ")
            ));
        }
        if length <= limits.duration.0 {
            return None;
        }

        let together =
            if names.is_empty() { String::new() } else { format!(" together with {}", names.join(", ")) };
        let length = format_exact(length);
        let max = format_exact(limits.duration.0);
        Some(format!(
            "it lasts {length}{together}, and a person can have at most {max} booked in pool {pool}"
        ))
    }

    /// Returns why a run quota of the pool forbids the booking, or `None` if all of them allow it.
    fn find_quota_flaw(&self, new: &StoredBooking, user: &str, window: BookingWindow) -> Option<String> {
        let subject = self.find_booking_subject(user, self.pool(new.pool)?);
        let window = BookingWindow { from: window.from.max(self.wall), ..window };
        let is_other = |other: &&StoredBooking| {
            (&other.booking.workspace, &other.booking.name) != (&new.booking.workspace, &new.booking.name)
                && !other.booking.list_windows_from(self.wall).is_empty()
        };

        self.run_quota.list_meters(subject.pool).find_map(|meter| {
            let mut booked = vec![self.measure_booked(meter, new)?];
            booked.extend(
                self.bookings().filter(is_other).filter_map(|other| self.measure_booked(meter, other)),
            );
            MeterCheck { state: self, meter, subject, window, booked }.find_flaw()
        })
    }

    /// Returns the most that `meter`, the counter of one run quota, can count of a booking, whichever GPUs it gets, with the
    /// team that pays. Returns `None` if it counts nothing.
    fn measure_booked<'a>(&'a self, meter: &Meter, stored: &'a StoredBooking) -> Option<BookedAmount<'a>> {
        let pool = self.pool(stored.pool)?;
        // The subject is the accounts that pay. Only a personal booking has a user.
        let user = stored.booking.find_personal_terms().map_or("", |(user, _)| user);
        let subject = self.find_booking_subject(user, pool);

        // Measures resources as if one element of that subject held them. The meter may count only some models of GPUs.
        let measure = |resources, node: Option<NodeId>, devices| {
            let names = node.map(|node| self.find_gpu_names(node)).unwrap_or_default();
            meter.measure(
                &subject,
                &[Holding { resources, elements: 1, names, devices, ..Holding::default() }],
            )
        };

        let amount: u64 = if let BookedResources::Gpus { count, model } = &stored.booking.resources {
            // The GPUs may come from any node or future VM, so count each as the dearest one.
            // Each candidate is a node's size, its id, and its GPUs of the booked model with any amount of memory.
            let nodes = self.nodes().filter(|(_, node)| node.pool == stored.pool);
            let of_nodes = nodes
                .map(|(id, node)| (node.capacity(pool), Some(id), self.select_gpus(id, model.as_deref(), 0)));
            let has_vms = !self.machines.has_pool(stored.pool);
            let of_vms = if has_vms { Some((pool.capacity(), None, Devices::ALL)) } else { None };
            let sizes = of_nodes.chain(of_vms).filter(|(_, _, devices)| !devices.is_empty());
            let per_gpu = sizes.map(|(size, node, devices)| {
                let one_gpu = BookedPart::from_devices(size, Devices::first(1));
                measure(one_gpu.resources, node, devices)
            });
            per_gpu.max()?.saturating_mul(u64::from(*count))
        } else {
            // The booking names its nodes, so its parts are known.
            let parts = self.list_booked_parts(stored).into_iter();
            parts.map(|(node, part)| measure(part.resources, Some(node), part.devices)).sum()
        };

        let team =
            if let BookingHolder::Team(team) = &stored.booking.holder { team.as_str() } else { subject.team };
        (amount > 0).then_some(BookedAmount { stored, team, amount })
    }
}

impl MeterCheck<'_> {
    fn find_flaw(&self) -> Option<String> {
        let accounts = self.meter.list_accounts(self.state.moment());
        let find = |holder: QuotaHolder| accounts.iter().find(|account| account.key.holder == holder);
        let QuotaSubject { team, user, .. } = self.subject;
        let own = find(QuotaHolder::User(user.to_owned())).or_else(|| find(QuotaHolder::EachUser));

        self.check_account(own, &|one| one.stored.booking.is_personal_for(user))
            .or_else(|| self.check_account(find(QuotaHolder::Team(team.to_owned())), &|one| one.team == team))
            .or_else(|| self.check_account(find(QuotaHolder::Everyone), &|_| true))
            .or_else(|| self.list_moments().into_iter().find_map(|at| self.check_guarantees(&accounts, at)))
    }

    /// Lists the moments of the window at which the booked amount grows.
    fn list_moments(&self) -> Vec<WallMicros> {
        let windows =
            self.booked.iter().flat_map(|one| one.stored.booking.list_windows_from(self.window.from));
        let starts = windows.map(|window| window.from.max(self.window.from));
        starts.filter(|at| *at < self.window.until).collect()
    }

    /// Checks the limit and the budget of `account` against the personal bookings that `is_charged` selects.
    fn check_account(
        &self,
        account: Option<&RunQuotaAccount>,
        is_charged: &dyn Fn(&BookedAmount<'_>) -> bool,
    ) -> Option<String> {
        let account = account?;
        let RunQuotaAccount { key, limit, .. } = account;
        let charged = self.booked.iter().filter(|one| one.stored.booking.is_personal && is_charged(one));
        let charged: Vec<&BookedAmount<'_>> = charged.collect();

        let sum_at = |at| {
            charged.iter().filter(|one| one.stored.booking.is_active(at)).map(|one| one.amount).sum::<u64>()
        };
        let peak = self.list_moments().into_iter().map(sum_at).max()?;
        if let Some(limit) = *limit
            && peak > limit
        {
            let scale = key.scope.unit.scale();
            let limit = limit / scale;
            let peak = peak.div_ceil(scale);
            return Some(format!(
                "the limit on {key} is {limit}, and {peak} would be booked; book fewer GPUs"
            ));
        }

        self.check_budget(account, &charged)
    }

    /// Checks that the `charged` bookings fit the budget of `account` in every period that the window touches.
    /// Returns the reason for a refusal, or `None` if they fit or the account has no budget.
    fn check_budget(&self, account: &RunQuotaAccount, charged: &[&BookedAmount<'_>]) -> Option<String> {
        let key = &account.key;
        let spending = account.spending?;
        let period = spending.budget.period;
        // Amounts are the meter's steps times milliseconds, and this is one unit for an hour. `vcpu_hours` below is in hours of
        // whichever unit the quota counts.
        let unit_hour = key.scope.unit.scale() * HOUR_MILLIS;
        let now = self.state.wall;

        let mut at = self.window.from;
        while at < self.window.until {
            let (start, end) = period.around(at);

            // Only the time that is still to come counts, because the rest is in what has been spent.
            let measure = |one: &&BookedAmount<'_>| {
                let windows = one.stored.booking.windows.iter();
                let spans = windows
                    .map(|window| measure_span(window.from.max(start).max(now), window.until.min(end)));
                one.amount.saturating_mul(spans.sum())
            };
            let booked = charged.iter().map(measure).fold(0, u64::saturating_add);
            // Nothing has been spent in a period that has not begun.
            let spent = if start <= now { spending.used } else { 0 };
            let left = spending.budget.vcpu_hours.saturating_mul(unit_hour).saturating_sub(spent);

            if booked > left {
                let left = left / unit_hour;
                let booked = booked.div_ceil(unit_hour);
                return Some(format!(
                    "the budget for {key} has {left} hours left in that {period}, and {booked} would be booked; book fewer \
                     GPUs or a shorter time"
                ));
            }
            at = end;
        }
        None
    }

    /// Checks that what the user's team holds at the time `at` leaves every other team its guarantee.
    /// Returns the reason for a refusal, or `None` if it does.
    fn check_guarantees(&self, accounts: &[RunQuotaAccount], at: WallMicros) -> Option<String> {
        let own_team = self.subject.team;

        // List the other teams that have a guarantee, and then add what each team has booked.
        let mut booked_by_team = BTreeMap::<&str, u64>::new();
        for account in accounts {
            if let QuotaHolder::Team(team) = &account.key.holder
                && team != own_team
                && self.meter.nominal(team) > 0
            {
                booked_by_team.insert(team, 0);
            }
        }
        let owners: Vec<&str> = booked_by_team.keys().copied().collect();
        if owners.is_empty() {
            return None;
        }

        for one in self.booked.iter().filter(|one| one.stored.booking.is_active(at)) {
            *booked_by_team.entry(one.team).or_default() += one.amount;
        }

        // The user's team needs its bookings, and the runs that will still hold its guarantee then. Each other team keeps its
        // guarantee, or its bookings if those are larger. The rest is available, and never less than the team's own guarantee.
        let needed = booked_by_team.remove(own_team).unwrap_or(0) + self.measure_lasting_runs(at);
        let of_others: u64 =
            booked_by_team.iter().map(|(team, booked)| self.meter.nominal(team).max(*booked)).sum();
        let available = self.measure_capacity().saturating_sub(of_others).max(self.meter.nominal(own_team));
        if needed <= available {
            return None;
        }

        // The message is in whole units, rounded so that the shortage shows.
        let unit = &self.meter.scope().unit;
        let who =
            if own_team.is_empty() { "users without a team".to_owned() } else { format!("team {own_team}") };
        Some(format!(
            "it would take from the guarantee of {}: the bookings and runs of {who} would hold {} {unit} at that time, \
             and {} are available to them; book fewer GPUs or another time",
            owners.join(" or "),
            needed.div_ceil(unit.scale()),
            available / unit.scale()
        ))
    }

    /// Returns how much of the team's guarantee its running attempts are expected to hold outside bookings at the time
    /// `at`. An owner could not reclaim that part.
    fn measure_lasting_runs(&self, at: WallMicros) -> u64 {
        let state = self.state;
        let wait = Millis(measure_span(state.wall, at));
        let lasting = state.attempts().map(|(_, attempt)| attempt).filter(|attempt| {
            (wait.0 == 0 || attempt.stated_end() > state.now.after(wait))
                && !state.is_within_booking(attempt.slot.run, attempt.node, attempt.devices, at)
        });

        let charges = lasting.filter_map(|attempt| state.find_charge(attempt));
        let own = charges.filter(|(subject, _)| subject.team == self.subject.team);
        let held: u64 = own.map(|(subject, holding)| self.meter.measure(&subject, &[holding])).sum();
        held.min(self.meter.nominal(self.subject.team))
    }

    fn measure_capacity(&self) -> u64 {
        let state = self.state;
        let scope = self.meter.scope();
        let QuotaUnit::GpusOfModel(model) = &scope.unit else { return state.find_ceiling(self.meter) };
        let nodes = state
            .nodes()
            .filter(|(_, node)| state.pool(node.pool).is_some_and(|pool| scope.covers(&pool.settings)));
        nodes.map(|(id, _)| state.select_gpus(id, Some(model), 0).count() as u64 * 1000).sum()
    }
}
