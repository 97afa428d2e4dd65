//! Where a run may start: the rules of capacity, health, models, users, bookings and quota.

use super::amounts::WHOLE;
use super::cluster::{RunningUnit, TEAMS, TinyBooking, TinyCluster, TinyJob, TinyNode};
use super::gpu_set::GpuSet;
use super::{DAY, RESERVATION_WAIT, RuleReading};

impl TinyCluster {
    /// Lists every set of GPUs on which `size` members of `run` may start now.
    pub(super) fn list_placements(
        &self,
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> impl Iterator<Item = GpuSet> {
        let sets = self.find_free(run).list_subsets(size * self.job(run).gpus_per_member);
        sets.filter(move |gpus| self.find_barrier(run, *gpus, reading).is_none())
    }

    pub(super) fn fits(&self, run: usize, reading: RuleReading) -> bool {
        self.list_placements(run, self.job(run).min_size, reading).next().is_some()
    }

    /// Returns whether one unit of each of `runs` can start now, all on GPUs of `within`.
    pub(super) fn fit_together(&self, runs: &[usize], within: GpuSet, reading: RuleReading) -> bool {
        let Some((&first, others)) = runs.split_first() else { return true };
        self.list_placements(first, self.job(first).min_size, reading).any(|gpus| {
            within.contains(gpus) && self.with_start(first, gpus).fit_together(others, within, reading)
        })
    }

    /// Names the rule that forbids `run` to start on `gpus` now, if there is one.
    pub(super) fn find_barrier(
        &self,
        run: usize,
        gpus: GpuSet,
        reading: RuleReading,
    ) -> Option<&'static str> {
        if !self.find_free(run).contains(gpus) || !self.has_amounts_for(run, gpus) {
            Some("capacity")
        } else if gpus.overlaps(self.out_of_service) {
            Some("health")
        } else if reading == RuleReading::Must && gpus.overlaps(self.unready) {
            Some("unready")
        } else if !self.suits(run, gpus) {
            Some("requirements")
        } else if self.meets_other_user(run, gpus) {
            Some("other-user")
        } else if self.bookings.iter().any(|booking| self.is_barred_by(booking, run, gpus, reading)) {
            Some("booking")
        } else if self.exceeds_quota(run, gpus, reading) {
            Some("quota")
        } else if i64::from(gpus.count() / self.job(run).gpus_per_member)
            > self.count_free_slots(run, reading)
        {
            Some("slots")
        } else {
            None
        }
    }

    /// Returns how many more members of `run` the workspace may run. Slots may be kept for a gang that has waited long.
    pub(super) fn count_free_slots(&self, run: usize, reading: RuleReading) -> i64 {
        let Some(max) = self.max_running else { return u32::MAX.into() };
        let own = self.list_units_with_slots(reading);
        let running = own.map(|unit| unit.gpus().count() / self.job(unit.run).gpus_per_member);

        let is_overdue =
            |other: &usize| *other != run && self.runs[*other].queued + RESERVATION_WAIT <= self.now;
        let sizes = self.list_waiting().filter(is_overdue).map(|other| self.job(other).min_size);
        let kept = sizes.filter(|size| *size > 1 && reading == RuleReading::Must).max().unwrap_or(0);
        i64::from(max) - i64::from(running.sum::<u32>() + kept)
    }

    /// Lists the units that count as running. A child on a loan may have the slot of its waiting parent.
    fn list_units_with_slots(&self, reading: RuleReading) -> impl Iterator<Item = &RunningUnit> {
        self.units.iter().filter(move |unit| unit.taken.is_none() || reading == RuleReading::Must)
    }

    /// Returns whether `gpus` reach a node that takes one user at a time, and has a unit of another user than that of `run`.
    fn meets_other_user(&self, run: usize, gpus: GpuSet) -> bool {
        let unconfined = gpus & self.for_one_user;
        let is_of_other_user = |job: &TinyJob| job.user != self.job(run).user;
        !unconfined.is_empty() && self.widen_to_nodes(unconfined).overlaps(self.held_by(is_of_other_user))
    }

    /// Returns whether `gpus` are of the right models and machines, and divide into members that each have one node.
    fn suits(&self, run: usize, gpus: GpuSet) -> bool {
        let job = self.job(run);
        let is_distinct = job.needs_distinct_nodes && !self.pool_of(run).is_rented;
        let divides =
            self.nodes.iter().map(|node| (gpus & node.gpus).count()).all(|count| {
                count % job.gpus_per_member == 0 && (count <= job.gpus_per_member || !is_distinct)
            });
        let is_mixed = gpus.overlaps(self.v100s) && !self.v100s.contains(gpus);
        divides && job.suitable.contains(gpus) && !(job.needs_one_model && is_mixed)
    }

    fn is_barred_by(&self, booking: &TinyBooking, run: usize, gpus: GpuSet, reading: RuleReading) -> bool {
        let job = self.job(run);
        if !booking.gpus.overlaps(gpus) || booking.is_held_by(job) {
            return false;
        }
        let may_cross = self.may_cross_bookings(run);
        if booking.from <= self.now {
            return booking.holder.is_none() || !may_cross;
        }
        let ends_in_time = self.now + reading.round(job.time.unwrap_or(DAY)) <= booking.from;
        // The scheduler need not start a run that would get its notice at once.
        let is_pointless =
            reading == RuleReading::Must && self.now + reading.round(job.grace + 1) > booking.from;
        // A later booking does not keep a holder from its own.
        let is_entitled = may_cross || self.booked_for(run).contains(gpus);
        !ends_in_time && (!is_entitled || is_pointless)
    }

    pub(super) fn may_cross_bookings(&self, run: usize) -> bool {
        let job = self.job(run);
        job.crosses_bookings.unwrap_or(self.runs[run].has_checkpoint && !job.is_protected)
    }

    /// Returns the GPUs of the active bookings that `run` holds.
    pub(super) fn booked_for(&self, run: usize) -> GpuSet {
        let own = self.bookings.iter().filter(|booking| booking.is_held_by(self.job(run)));
        own.filter(|booking| booking.from <= self.now).map(|booking| booking.gpus).collect()
    }

    /// Returns the booked GPUs that protect `run` with `size` members, and that it can recall. A personal booking gives a
    /// larger run neither right.
    pub(super) fn find_shelter(&self, run: usize, size: u32) -> GpuSet {
        let needed = Some(size * self.job(run).gpus_per_member);
        let too_small = self.list_personal_bookings(run).filter(|booking| booking.count < needed);
        self.booked_for(run) - too_small.map(|booking| booking.gpus).collect()
    }

    fn list_personal_bookings(&self, run: usize) -> impl Iterator<Item = &TinyBooking> {
        self.bookings.iter().filter(move |booking| {
            booking.person == Some(self.job(run).user)
                && booking.pool == self.runs[run].pool
                && booking.from <= self.now
        })
    }

    /// Returns whether `run` may use an active booking in its pool.
    pub(super) fn is_holder(&self, run: usize) -> bool {
        self.booked_for(run).overlaps(self.gpus_of_pool(self.runs[run].pool))
    }

    pub(super) fn exceeds_quota(&self, run: usize, gpus: GpuSet, reading: RuleReading) -> bool {
        if self.booked_for(run).contains(gpus) && self.list_personal_bookings(run).next().is_none() {
            return false;
        }
        let job = self.job(run);
        let exceeds =
            |limit: Option<u32>, held: u32, more: u32| more > 0 && limit.is_some_and(|max| held + more > max);
        let exceeds_gpus = |limit: Option<u32>, within: GpuSet, selects: &dyn Fn(&TinyJob) -> bool| {
            limit.is_some_and(|max| {
                job.measure(gpus & within) > 0 && self.count_occupied_after(run, gpus, within, selects) > max
            })
        };
        let running = self.list_units_with_slots(reading).filter(|unit| self.job(unit.run).user == job.user);
        let quota = &self.teams[job.team];
        quota.has_spent_budget()
            || exceeds_gpus(quota.limit, GpuSet::ALL, &|other| other.team == job.team)
            || exceeds_gpus(quota.a100_limit, GpuSet::ALL - self.v100s, &|other| other.team == job.team)
            || exceeds_gpus(self.user_quota.gpus, GpuSet::ALL, &|other| other.user == job.user)
            || exceeds(self.user_quota.runs, running.count() as u32, 1)
            || (job.has_gpus()
                && !self.is_guaranteed(run, gpus.count())
                && self.takes_unlent_gpus(run, gpus, reading))
    }

    /// Returns whether a start would leave too few GPUs for what other teams own, do not use and do not lend.
    fn takes_unlent_gpus(&self, run: usize, gpus: GpuSet, reading: RuleReading) -> bool {
        let count_unlent = |team: usize| {
            let quota = &self.teams[team];
            let unlent = quota.lending_limit.map_or(0, |lent| quota.guarantee.saturating_sub(lent));
            unlent.saturating_sub((self.held_by(|job| job.team == team) - GpuSet::HOSTS).count())
        };
        let unlent: u32 = (0..TEAMS).filter(|team| *team != self.job(run).team).map(count_unlent).sum();

        // A VM that is evicted or being deleted can be replaced, so its GPUs may count as left for their owner.
        let is_left = |node: &TinyNode| {
            reading == RuleReading::May
                && self.pools[node.pool].is_rented
                && node.gpus.overlaps(self.leaving | self.unready)
        };
        let find_usable =
            |node: &TinyNode| if is_left(node) { node.gpus } else { node.gpus - self.out_of_service };
        let in_service: GpuSet = self.nodes.iter().map(find_usable).collect();
        let taken: GpuSet = match reading {
            RuleReading::May => {
                self.units.iter().filter(|unit| unit.notice.is_none()).map(RunningUnit::gpus).collect()
            }
            // The manual does not say whether booked GPUs count as left for an owner.
            RuleReading::Must => {
                self.held_by(|_| true) | self.bookings.iter().map(|booking| booking.gpus).collect()
            }
        };
        unlent > 0 && (in_service - taken).count() < unlent + gpus.count()
    }

    /// Returns whether the team of `run` stays within its guarantee if it gets `more` GPUs. A fraction needs
    /// a whole one.
    pub(super) fn is_guaranteed(&self, run: usize, more: u32) -> bool {
        let job = self.job(run);
        let guarantee = self.teams[job.team].guarantee * WHOLE;
        job.has_gpus() && guarantee > 0 && self.sum_occupied(job.team, |_| true) + more * WHOLE <= guarantee
    }

    /// Returns whether quota alone would keep `run` waiting, even if all GPUs of its pool were free.
    pub(super) fn is_at_limit(&self, run: usize, reading: RuleReading) -> bool {
        let usable = self.list_places(run) - self.out_of_service;
        let mut sets =
            usable.list_subsets(self.count_needed(run)).filter(|gpus| self.suits(run, *gpus)).peekable();
        sets.peek().is_some() && sets.all(|gpus| self.exceeds_quota(run, gpus, reading))
    }

    /// Returns the number of GPUs that `run` needs to start.
    pub(super) fn count_needed(&self, run: usize) -> u32 {
        self.job(run).min_size * self.job(run).gpus_per_member
    }
}
