//! The properties of a cluster at rest, where nothing is stopping and the scheduler has no more to decide: 6, 10, 12, and
//! the promises of 4 and 8.

use super::cluster::{NoticeKind, PoolAccess, RunningUnit, TinyBackfill, TinyBooking, TinyCluster, TinyRun};
use super::finding::{BreachKind, PropertyBreach};
use super::gpu_set::GpuSet;
use super::order::StartEffect;
use super::rights::{GivingWay, list_selections};
use super::{LONG_GRACE, RuleReading, SETTLING_TIME, Seconds};

/// Whether a waiting run could start.
pub(crate) enum StartChance {
    None,
    /// The run could start, but only if the scheduler rearranged running runs or a reservation, which it need not try.
    Hidden,
    Certain(PropertyBreach),
}

impl TinyCluster {
    /// Checks everything but the chances of waiting runs, and ends all promises.
    pub(crate) fn check_rest(&mut self, breaches: &mut Vec<PropertyBreach>) {
        self.note_reservations();
        for run in 0..self.runs.len() {
            if let Some(promise) = self.runs[run].promise.take().filter(|promise| promise.is_binding) {
                breaches.push(self.report_broken(run, promise));
            }
        }
        for unit in &self.units {
            if unit.gpus().overlaps(self.leaving)
                || self.bookings.iter().any(|booking| self.must_clear(unit, booking))
            {
                breaches.push(self.report(BreachKind::MissingNotice, unit.run));
            }
        }
        for booking in &self.bookings {
            let usable = (booking.gpus - self.out_of_service).count();
            if booking.count.is_some_and(|count| usable < count)
                && !self.find_unbooked_idle(booking).is_empty()
            {
                breaches.push(PropertyBreach::new(BreachKind::BookingMisshapen, self.now).with(["too-few"]));
            }
        }
    }

    /// Returns whether `unit` needs its notice by now, so that its GPUs are free for maintenance, or soon enough for a holder.
    /// During the window, [`TinyCluster::find_chance`] covers the holder's runs.
    fn must_clear(&self, unit: &RunningUnit, booking: &TinyBooking) -> bool {
        let job = self.job(unit.run);
        let is_in_the_way = unit.gpus().overlaps(booking.gpus) && !booking.is_held_by(job);
        let ends_in_time = self.find_end(unit).is_some_and(|end| end <= booking.from);
        if !is_in_the_way || ends_in_time || self.now + job.grace < booking.from {
            return false;
        }
        booking.holder.is_none() || (job.grace > *LONG_GRACE.end() && self.now < booking.from)
    }

    fn find_unbooked_idle(&self, booking: &TinyBooking) -> GpuSet {
        let booked = self.bookings.iter().map(|other| other.gpus).collect();
        self.gpus_of_pool(booking.pool) - self.out_of_service - self.held_by(|_| true) - booked
    }

    /// Checks the replacement of `old` by the booking at `index`. A booking that was on few nodes stays on as few if idle GPUs
    /// allow that, unless its holder is using it.
    pub(crate) fn check_replacement(&self, index: usize, old: &TinyBooking) -> Option<PropertyBreach> {
        let gpus = Some(self.bookings[index].gpus).filter(|gpus| *gpus != old.gpus)?;
        let others = self.bookings.iter().enumerate().filter(|(other, _)| *other != index);
        let count_nodes = |gpus: GpuSet| self.nodes.iter().filter(|node| node.gpus.overlaps(gpus)).count();
        let is_used = self.held_by(|job| old.is_held_by(job)).overlaps(old.gpus);
        let available = (self.find_unbooked_idle(old) | ((old.gpus | gpus) - self.out_of_service))
            - others.map(|(_, other)| other.gpus).collect();
        let keeps_shape = |gpus: GpuSet| count_nodes(gpus) <= count_nodes(old.gpus);
        let count = old.count.filter(|count| old.gpus.count() == *count)?;
        (!is_used && !keeps_shape(gpus) && available.list_subsets(count).any(keeps_shape))
            .then(|| PropertyBreach::new(BreachKind::BookingMisshapen, self.now).with(["scattered"]))
    }

    /// Searches for a start of the waiting `run` where it is, in its other pools and in its other partitions.
    pub(crate) fn find_chance(&self, run: usize) -> StartChance {
        let chance = self.find_chance_in_place(run);
        if matches!(chance, StartChance::Certain(_)) {
            return chance;
        }
        self.list_other_pools(run)
            .find_map(|pool| self.check_fallback(run, pool))
            .or_else(|| self.check_partitions(run))
            .map_or(chance, StartChance::Certain)
    }

    /// Searches all placements and sets of victims for a start of the waiting `run` that delays no run ahead of it.
    pub(super) fn find_chance_in_place(&self, run: usize) -> StartChance {
        let size = self.job(run).min_size;
        let options: Vec<_> =
            self.units.iter().map(|unit| self.list_ways(unit, run, size, RuleReading::Must)).collect();
        let mut chance = StartChance::None;
        for ways in list_selections(&options)
            .iter()
            .filter(|ways| self.respects_guarantees(ways, run, size, RuleReading::Must))
        {
            for outcome in self.list_outcomes(ways, run, size, RuleReading::Must) {
                let effect = self.rate_start(run, outcome.gpus, &outcome.cluster);
                let is_plain = outcome.is_in_place && ways.iter().all(|way| way.kind != NoticeKind::Move);
                if effect == StartEffect::Harmless && is_plain && self.outlasts_boot(run, ways, outcome.gpus)
                {
                    return StartChance::Certain(self.report_chance(run, ways, outcome.gpus));
                } else if effect != StartEffect::Delays {
                    chance = StartChance::Hidden;
                }
            }
        }
        chance
    }

    /// Returns whether `run` can still start by `ways` once the VMs that it needs for `gpus` are ready. By then a budget may
    /// have run out, a booking may be too near, or a gang may keep the slots or collect the GPUs.
    fn outlasts_boot(&self, run: usize, ways: &[GivingWay<'_>], gpus: GpuSet) -> bool {
        let mut later = self.clone();
        later.spend_until(self.now + self.find_boot_delay(run, gpus));

        // A VM would be paid for in vain if the run fits on the present ones before it is ready.
        let ends = self.units.iter().filter_map(|unit| self.find_end(unit));
        let fits_after = |end| {
            let present = TinyCluster { unready: self.unready | self.unrented, ..self.advance_to(end) };
            present.fits(run, RuleReading::Must)
        };
        if gpus.overlaps(self.unrented) && ends.filter(|end| *end <= later.now).any(fits_after) {
            return false;
        }

        let outcomes = later.list_outcomes(ways, run, self.job(run).min_size, RuleReading::Must);
        outcomes
            .iter()
            .any(|outcome| later.rate_start(run, outcome.gpus, &outcome.cluster) == StartEffect::Harmless)
    }

    fn report_chance(&self, run: usize, ways: &[GivingWay<'_>], gpus: GpuSet) -> PropertyBreach {
        let is_in_one_booking = self.bookings.iter().any(|booking| booking.gpus.contains(gpus));
        let waits_for_booking = |rival: usize| {
            let start = self.forecast(rival, RuleReading::Must).map(|(start, _)| start);
            rival != run && self.bookings.iter().any(|booking| Some(booking.until) == start)
        };
        let could_be_covered = |way: &GivingWay<'_>| {
            let job = self.job(way.unit.run);
            job.is_protected && way.unit.gpus().count() <= self.teams[job.team].guarantee
        };
        let is_of_other_owner = |team: usize| team != self.job(run).team && self.teams[team].guarantee > 0;
        let shape = |run: usize| (self.job(run).user, self.job(run).gpus_per_member, self.job(run).min_size);

        // A run ahead whose start can come would explain the wait as well.
        let rivals = self.list_waiting().filter(|rival| *rival != run && !self.is_surely_ahead(run, *rival));
        let rivals = Vec::from_iter(rivals);
        let is_in_vain = ways.is_empty()
            && !rivals.is_empty()
            && rivals.iter().all(|rival| self.waits_for_service(*rival));
        self.report(if is_in_vain { BreachKind::IdleInVain } else { BreachKind::CouldStart }, run)
            .with_if(
                self.list_waiting().any(|rival| rival != run && shape(rival) == shape(run)),
                "equal-rival",
            )
            .with_if(ways.iter().any(could_be_covered), "protected-victim-fits-guarantee")
            .with_if(ways.iter().any(|way| way.unit.size() > 1), "gang-victim")
            .with(ways.iter().map(|way| way.kind.name()))
            .with_if(ways.is_empty(), "directly")
            .with_if(
                ways.iter().any(|way| is_of_other_owner(self.job(way.unit.run).team)),
                "victim-team-has-guarantee",
            )
            .with_if(self.bookings.len() > 1, "two-bookings")
            .with_if(ways.len() > 1, "several")
            .with_if(self.exceeds_quota(run, gpus, RuleReading::Must), "needs-refund")
            .with_if(gpus.overlaps(self.booked_for(run)) && !is_in_one_booking, "beyond-booking")
            .with_if(self.list_waiting().any(waits_for_booking), "rival-waits-for-booking")
    }

    /// A run that can start at once in another of its pools has to move there, unless that pool has a queue of its own, or
    /// the start would take the quota for which a run ahead of it waits.
    fn check_fallback(&self, run: usize, pool: usize) -> Option<PropertyBreach> {
        let has_queue = self.list_waiting().any(|other| self.runs[other].pool == pool);
        let moved = self.with_move(run, pool);
        let is_harmless = |gpus: GpuSet| {
            self.rate_start(run, gpus, &moved.with_start(run, gpus)) != StartEffect::Delays
                || self.without_quota().rate_start(run, gpus, &moved.with_start(run, gpus).without_quota())
                    == StartEffect::Delays
        };
        (!has_queue && moved.list_placements(run, self.job(run).min_size, RuleReading::Must).any(is_harmless))
            .then(|| moved.report(BreachKind::CouldStart, run).with(["in-fallback"]))
    }

    /// Lists the pools to which `run` has to move by now if it can start there.
    fn list_other_pools(&self, run: usize) -> impl Iterator<Item = usize> {
        let TinyRun { job, pool, .. } = self.runs[run];
        // A run may have to wait for a newer one that is ahead of it.
        let rivals = self.list_waiting().filter(|other| self.runs[*other].pool == pool);
        let waits_since = rivals.map(|other| self.runs[other].waits_since).max().unwrap_or(self.now);
        let delay = self.pools[0].fallback_after.max(if pool == job.home { 0 } else { SETTLING_TIME });
        let is_due =
            job.home == 0 && self.now >= waits_since + delay && self.units.iter().all(|unit| unit.run != run);
        // A run with a deadline waits for low-priority VMs while it is on schedule.
        let is_due = is_due && job.deadline.is_none();
        (0..self.pools.len()).filter(move |other| {
            is_due && *other != pool && self.pools[*other].access == PoolAccess::Fallback
        })
    }

    /// Returns whether a run of `pool` may grow at its next checkpoint. The pool rents and keeps VMs for that, and cannot
    /// foresee that the run has stopped saving, or that it gains no time from its further members.
    pub(crate) fn awaits_growth(&self, pool: usize) -> bool {
        self.units.iter().any(|unit| {
            let run = &self.runs[unit.run];
            let is_late = run.job.time.is_some() && unit.size() > run.job.min_size;
            run.pool == pool && (run.has_checkpoint || is_late) && unit.size() < run.job.max_size
        })
    }

    /// Returns whether a run waits in `pool`, and a unit, its protection or a booking ends within `time`.
    pub(crate) fn may_start_within(&self, pool: usize, time: Seconds) -> bool {
        let ends = self.units.iter().filter_map(|unit| self.find_end(unit));
        let unprotected = self.units.iter().map(|unit| unit.started + self.pool_of(unit.run).min_run_time);
        let mut changes = ends
            .chain(unprotected.filter(|at| *at > self.now))
            .chain(self.bookings.iter().flat_map(|booking| [booking.from, booking.until]));
        self.list_waiting().any(|run| self.runs[run].pool == pool)
            && changes.any(|change| (self.now..=self.now + time).contains(&change))
    }

    /// Returns whether the waiting `run` starts once all units and bookings have ended.
    pub(crate) fn can_start_eventually(&self, run: usize) -> bool {
        let empty = self.emptied();
        let is_open =
            |other: &usize| self.runs[*other].pending > 0 || self.units.iter().any(|unit| unit.run == *other);
        // Any run can get ahead of another by waiting for days.
        let is_stuck = |other: usize| {
            self.runs[other].pool == self.runs[run].pool && !empty.fits(other, RuleReading::Must)
        };
        let is_held_up = self.pool_of(run).backfill == TinyBackfill::None
            && (0..self.runs.len()).filter(is_open).any(is_stuck);
        empty.fits(run, RuleReading::Must) && !is_held_up
    }
}
