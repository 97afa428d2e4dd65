//! Keeps steps of the wall clock out of the cost ledger, budgets and the usage of bookings.
//!
//! The wall clock dates cost, but only the cluster time measures it. When the two disagree, every VM is billed for the
//! time that has elapsed, and billing continues from the new date.
//!
//! Clouds also bill while the cluster has no leader and the cluster time does not advance, so a new leader reports that
//! outage. After a restart of all controllers, only the leader's wall clock can measure the outage. An outage is
//! therefore stored, and is shortened if the clock is set back into it.

use super::{CostKey, CostLedger, CostParts, by_day, nanos};
use crate::allowance::Period;
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::migration;
use crate::state::quota::Now;
use crate::time::{LONGEST_QUIET, Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest difference between the two clocks, in microseconds, that counts as drift or rounding instead of a step.
const TOLERANCE: u64 = 500_000;
/// The maximum length of an outage that is billed. It bounds the work and the ledger entries that a wrong clock can
/// cause.
const LONGEST_OUTAGE: Millis = Millis::seconds(92 * 24 * 3600);
/// The number of recent outages that are stored, and so can still be shortened.
const OUTAGES_KEPT: usize = 8;

/// A period without a leader, which the ledger records as idle time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct BookedOutage {
    from: WallMicros,
    until: WallMicros,
    /// The end of the outage, in cluster time.
    ended: Millis,
    pools: BTreeMap<CostKey, BilledVms>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct BilledVms {
    count: u64,
    /// The sum of the VMs' hourly prices, in millionths of a US dollar.
    hourly: u64,
}

impl BookedOutage {
    fn entries(&self) -> impl Iterator<Item = (WallMicros, &CostKey, CostParts)> {
        by_day(self.from, self.until).flat_map(move |(day, micros)| {
            self.pools.iter().map(move |(key, vms)| {
                let idle = nanos(vms.hourly, micros);
                (day, key, CostParts { idle, vm_micros: micros * vms.count, ..CostParts::default() })
            })
        })
    }

    fn add_to(&self, ledger: &mut CostLedger) {
        for (day, key, parts) in self.entries() {
            ledger.add(day, key.clone(), parts);
        }
    }

    fn remove_from(&self, ledger: &mut CostLedger) {
        let days = Arc::make_mut(&mut ledger.days);
        for (day, key, parts) in self.entries() {
            let Some(all) = days.get_mut(&day).map(Arc::make_mut) else { continue };
            let Some(booked) = all.get_mut(key) else { continue };
            booked.idle = booked.idle.saturating_sub(parts.idle);
            booked.vm_micros = booked.vm_micros.saturating_sub(parts.vm_micros);
            if *booked == CostParts::default() {
                all.remove(key);
            }
        }
        days.retain(|_, all| !all.is_empty());
    }
}

impl State {
    /// Returns `true` if there are VMs that are billed by the cluster time.
    pub(crate) fn is_billing(&self) -> bool {
        self.has_reached(migration::BILLED_TIME) && !self.rentals.vms.is_empty()
    }

    /// Returns the time up to which a controller whose clock shows `wall` reports cost. That is `wall`, or the time of
    /// the last entry if `wall` is implausibly far ahead.
    ///
    /// The leader writes entries regularly while there are VMs, so a clock that is far from the last entry is wrong.
    pub fn plausible_wall(&self, wall: WallMicros) -> WallMicros {
        let latest = self.wall.after(LONGEST_QUIET).after(LONGEST_QUIET);
        let is_wrong = self.is_billing() && !self.is_standby && wall > latest;
        if is_wrong { self.wall } else { wall }
    }

    /// Returns the time that the wall clock should show at the cluster time `now`, if it has not been set since the
    /// last entry.
    fn expected_wall(&self, now: Millis) -> WallMicros {
        self.wall.after(now.since(self.now))
    }

    /// Returns `true` if an entry with the times `now` and `wall` shows a step of the wall clock, which would move the
    /// ledger to another date.
    pub(crate) fn is_clock_step(&self, now: Millis, wall: WallMicros) -> bool {
        self.has_reached(migration::BILLED_TIME)
            && !self.rentals.is_empty()
            && self.expected_wall(now).0.abs_diff(wall.0) > TOLERANCE
            && !mutants::is(Mutant::BillClockSteps)
    }

    /// Returns whether the wall clock has skipped so much time that bookings and budgets do not count it.
    fn has_skipped_time(&self, now: Millis, wall: WallMicros) -> bool {
        let step_millis = self.expected_wall(now).0.abs_diff(wall.0) / 1000;
        self.has_reached(migration::CLOCK_STEPS) && step_millis > LONGEST_QUIET.0
    }

    /// Returns whether a plan for the times `now` and `wall` would misjudge money or a budget, until an entry has followed a
    /// step of the wall clock.
    pub(crate) fn lags_behind_clock(&self, now: Millis, wall: WallMicros) -> bool {
        self.is_clock_step(now, wall)
            || (self.has_skipped_time(now, wall) && (self.quota.has_budget() || self.run_quota.has_budget()))
    }

    /// Brings bookings and budgets up to the times of an entry. Time that the wall clock has skipped does not count.
    pub(in crate::state) fn count_time_until(&mut self, now: Millis, wall: WallMicros) {
        if !self.has_skipped_time(now, wall) {
            return self.count_booking_use(wall);
        }

        let expected = self.expected_wall(now);
        self.count_booking_use(expected);
        let before = Now { time: self.now.max(now), wall: expected };
        self.quota.follow_clock_step(before, wall);
        self.run_quota.follow_clock_step(before, wall);
    }

    /// Sets the state's clocks to the times of an entry, and corrects the ledger if the wall clock has stepped.
    pub(in crate::state) fn set_clocks(&mut self, now: Millis, wall: WallMicros) {
        if self.is_clock_step(now, wall) {
            // Bill the time that has really elapsed, and continue from the new date.
            self.wall = self.expected_wall(now);
            self.bill_all();
            for (id, _) in self.rentals.vms.clone().iter() {
                if let Some(vm) = self.rentals.vms.get_mut(&id)
                    && vm.billed_until.is_some()
                {
                    vm.billed_until = Some(wall);
                }
            }
            if wall < self.wall && !mutants::is(Mutant::KeepFalseOutage) {
                self.shorten_outages(now, wall);
            }
            self.recount_meters(wall);
        } else if self.returns_to_billed_month(wall) {
            self.wall = wall;
            self.bill_all();
            self.recount_meters(wall);
        }

        self.now = self.now.max(now);
        self.wall = wall;
    }

    /// Returns whether a month begins by `wall` that has costs already, because the clock was set back out of it. The meters
    /// would start it from zero.
    fn returns_to_billed_month(&self, wall: WallMicros) -> bool {
        let Some((last_day, _)) = self.rentals.ledger.days.last_key_value() else { return false };
        if !self.has_reached(migration::RESUMED_MONTHS) || *last_day <= self.wall {
            return false;
        }
        let (month, _) = Period::Month.around(wall);
        self.wall < month && month <= *last_day
    }

    /// Bills all VMs for a period of `span` without a leader, which has just ended.
    pub(in crate::state) fn book_outage(&mut self, span: Millis) {
        let mut pools: BTreeMap<CostKey, BilledVms> = BTreeMap::new();
        for (id, vm) in self.rentals.vms.iter().filter(|(_, vm)| vm.is_billed()) {
            if let Some(key) = self.node(id).and_then(|node| self.cost_key(node.pool, None)) {
                let vms = pools.entry(key).or_default();
                vms.count += 1;
                vms.hourly += vm.price;
            }
        }

        let from = self.wall.before(span);
        let outage =
            BookedOutage { from, until: from.after(span.min(LONGEST_OUTAGE)), ended: self.now, pools };
        outage.add_to(&mut self.rentals.ledger);
        let outages = Arc::make_mut(&mut self.rentals.outages);
        outages.insert(0, outage);
        outages.truncate(OUTAGES_KEPT);

        self.bill_all();
        self.recount_meters(self.wall);
    }

    /// Measures the stored outages again after the wall clock was set back to `wall`. If an outage would end before it
    /// started, the new clock is the wrong one, and the outage is left unchanged.
    fn shorten_outages(&mut self, now: Millis, wall: WallMicros) {
        for outage in Arc::make_mut(&mut self.rentals.outages) {
            let end = wall.before(now.since(outage.ended));

            // Allow an end slightly before `from`, because the cluster's time already covered the first part of the
            // outage.
            let earliest = outage.from.before(LONGEST_QUIET).before(LONGEST_QUIET);
            if (earliest..outage.until).contains(&end) {
                outage.remove_from(&mut self.rentals.ledger);
                outage.until = end.max(outage.from);
                outage.add_to(&mut self.rentals.ledger);
            }
        }
    }

    /// Sets every spending meter to the ledger's total for the month of `wall`. The ledger must be up to date.
    fn recount_meters(&mut self, wall: WallMicros) {
        let (month, next) = Period::Month.around(wall);
        let ledger = &self.rentals.ledger;
        for (name, account) in &mut self.rentals.accounts {
            account.meter.at = wall;
            account.meter.spent = ledger.sum_costs(month..next, &|key| *key.provider == **name);
        }
        for (id, pool) in self.pools.iter() {
            if let Some(rented) = self.rentals.pools.get_mut(&id) {
                rented.meter.at = wall;
                rented.meter.spent = ledger.sum_costs(month..next, &|key| key.is_of(&pool.settings));
            }
        }
    }
}
