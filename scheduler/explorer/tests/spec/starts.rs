//! The properties of starts and of moves between pools and partitions: 1, 7, and parts of 4 and 8.

use super::cluster::{
    PaidClaim, PoolAccess, PromiseReason, RunningUnit, StartPromise, TinyBackfill, TinyCluster, TinyRun,
};
use super::finding::{BreachKind, PropertyBreach};
use super::gpu_set::GpuSet;
use super::order::StartEffect;
use super::rights::list_orders;
use super::{EXPECTED_BOOT_TIME, RuleReading};

/// Checks the starts and moves that lead from `before` to `after`, and updates the promises in `after`.
pub(crate) fn check_starts(
    before: &TinyCluster,
    after: &mut TinyCluster,
    breaches: &mut Vec<PropertyBreach>,
) {
    let is_new = |unit: &RunningUnit| before.units.iter().all(|old| old.id != unit.id);
    let started: Vec<RunningUnit> = after.units.iter().filter(|unit| is_new(unit)).cloned().collect();
    // An elastic run gets its further members after all other starts, although the entry lists them with its first ones.
    // Several such runs take turns, so any of them may get the last member.
    let illegal = after.list_illegal_starts(&started, before);
    if !illegal.is_empty() {
        let (widened, plain): (Vec<_>, Vec<_>) =
            started.iter().partition(|unit| unit.size() > after.job(unit.run).min_size);
        let is_legal = |order: &Vec<&RunningUnit>| {
            let units = Vec::from_iter(plain.iter().chain(order).map(|unit| (*unit).clone()));
            after.list_illegal_starts(&units, before).is_empty()
        };
        if !list_orders(&widened).iter().any(is_legal) {
            breaches.extend(illegal);
        }
    }
    breaches.extend(started.iter().filter_map(|unit| after.check_model_choice(unit)));
    if !started.is_empty() {
        breaches
            .extend(after.list_waiting().filter_map(|run| after.check_reservation(run, &started, before)));
    }
    for unit in &started {
        after.runs[unit.run].reserved_since = None;
        let promise = after.runs[unit.run].promise.take();
        // An element of an array may have started on other GPUs, while those that were promised are still being freed.
        if after.runs[unit.run].pending > 0 && after.units.iter().any(|other| other.notice.is_some()) {
            after.runs[unit.run].promise =
                promise.map(|promise| StartPromise { is_binding: false, ..promise });
        }
        if promise.is_some_and(|promise| promise.is_binding && unit.size() < promise.size) {
            breaches.push(after.report(BreachKind::BrokenPromise, unit.run).with(["too-small"]));
        }
    }
    for run in 0..before.runs.len() {
        if before.runs[run].pool != after.runs[run].pool {
            breaches.extend(before.check_move(run, after));
            // A run that is ahead of its deadline goes back to wait for low-priority VMs.
            let is_postponed = before.units.iter().any(|unit| unit.run == run);
            after.promise(run, PromiseReason::ChangedPool, after.job(run).min_size, !is_postponed);
        }
        if before.runs[run].partition != after.runs[run].partition {
            breaches.extend(after.note_switch(run, before));
        }
        if before.runs[run].claim.is_none() && after.runs[run].claim.is_some() {
            breaches.extend(after.check_claim(run, &started));
        }
    }
}

impl TinyCluster {
    fn without_units(&self, units: &[RunningUnit]) -> TinyCluster {
        self.without(|unit| units.iter().any(|other| other.id == unit.id))
    }

    /// Checks the starts of `units`, which happen in this order, and may redeem the claims in `before`.
    fn list_illegal_starts(&self, units: &[RunningUnit], before: &TinyCluster) -> Vec<PropertyBreach> {
        let check = |at: usize| {
            let unit = &units[at];
            let is_first = units[..at].iter().all(|earlier| earlier.run != unit.run);
            let cluster = self.without_units(&units[at..]);
            match before.runs[unit.run].claim {
                Some(claim) if is_first && unit.size() <= claim.size => {
                    cluster.after_payment(claim).check_legality(unit)
                }
                _ => cluster.check_legality(unit),
            }
        };
        (0..units.len()).filter_map(check).collect()
    }

    /// Returns the cluster with only the quota that still binds the start on `claim`. No other start may have taken what
    /// the claim has paid for, but what others lend can change, a budget can run out, and a booking needs no quota.
    fn after_payment(mut self, claim: PaidClaim) -> TinyCluster {
        let is_booked =
            |unit: &RunningUnit| self.bookings.iter().any(|booking| booking.gpus.overlaps(unit.gpus()));
        if self.quota_changed >= claim.since {
            self.max_running = None;
        }
        if self.quota_changed.max(self.exemption_ended) >= claim.since || self.units.iter().any(is_booked) {
            return self.without_quota();
        }
        for quota in &mut self.teams {
            quota.lending_limit = None;
            quota.budget = None;
        }
        self
    }

    /// A claim needs its quota and its slots when it is made: at once, or when the units that are stopping have ended.
    fn check_claim(&self, run: usize, started: &[RunningUnit]) -> Option<PropertyBreach> {
        // An owner may start whatever others borrow, and a holder needs no quota in its booking. So those that have `started`
        // in the entry may have come after the claim.
        let is_new = |unit: &RunningUnit| started.iter().any(|new| new.id == unit.id);
        let is_booked =
            |unit: &RunningUnit| is_new(unit) && self.find_shelter(unit.run, 0).contains(unit.gpus());
        let is_owner = |unit: &RunningUnit| is_new(unit) && self.is_guaranteed(unit.run, 0);

        let stopped = self.without(|unit| unit.notice.is_some());
        let is_paid = [self, &stopped].iter().any(|cluster| {
            let mut lending_all = cluster.without(is_booked);
            lending_all.teams.iter_mut().for_each(|quota| quota.lending_limit = None);
            i64::from(self.job(run).min_size) <= cluster.count_free_slots(run, RuleReading::May)
                && !lending_all.is_at_limit(run, RuleReading::May)
                && !cluster
                    .without(|unit| is_owner(unit) || is_booked(unit))
                    .is_at_limit(run, RuleReading::May)
        });
        (!is_paid).then(|| self.report(BreachKind::IllegalStart, run).with(["claim"]))
    }

    fn check_legality(&self, unit: &RunningUnit) -> Option<PropertyBreach> {
        let job = self.job(unit.run);
        let is_whole = (job.min_size..=job.max_size).contains(&unit.size())
            && unit.gpus().count() == unit.size() * job.gpus_per_member;
        let barrier = if !is_whole {
            "size"
        } else if self.now < self.runs[unit.run].queued {
            "deferred"
        } else if unit.taken.is_some() {
            // Waiting parents lend their CPUs, their memory, their quota and their slots, also on a node that is being drained.
            let mut lent =
                self.without(|other| self.runs.iter().any(|run| run.job.parent == Some(other.run)));
            for node in
                (0..self.nodes.len()).filter(|node| self.out_of_service.contains(GpuSet::host_of(*node)))
            {
                lent.out_of_service = lent.out_of_service - GpuSet::all_of(node);
            }
            lent.max_running = None;
            lent.find_barrier(unit.run, unit.gpus(), RuleReading::May)?
        } else {
            self.find_barrier(unit.run, unit.gpus(), RuleReading::May)?
        };
        Some(self.report(BreachKind::IllegalStart, unit.run).with([barrier]))
    }

    /// A run that names no model takes the model of which its pool has fewer GPUs last.
    fn check_model_choice(&self, unit: &RunningUnit) -> Option<PropertyBreach> {
        let (run, pool) = (unit.run, self.gpus_of_pool(self.runs[unit.run].pool));
        let mut models = [pool & self.v100s, pool - self.v100s];
        models.sort_by_key(|gpus| gpus.count());
        let [scarce, plentiful] = models;
        // A promise may be for particular GPUs, and bookings go before the choice of a model.
        let is_free_to_choose = !self.job(run).names_model
            && unit.taken.is_none()
            && self.runs[run].promise.is_none()
            && !self.is_holder(run);
        if !is_free_to_choose || scarce.count() == plentiful.count() || !unit.gpus().overlaps(scarce) {
            return None;
        }
        let before = self.without(|other| other.id == unit.id);
        let preferred = plentiful - self.bookings.iter().map(|booking| booking.gpus).collect();
        let is_better = |gpus: GpuSet| {
            preferred.contains(gpus)
                && before.rate_start(run, gpus, &before.with_start(run, gpus)) == StartEffect::Harmless
        };
        let has_better = before.list_placements(run, unit.size(), RuleReading::Must).any(is_better);
        has_better.then(|| before.report(BreachKind::ScarceModelTaken, run))
    }

    /// Records which runs surely have a reservation for several GPUs. A run that needs one GPU may lose its turn to a lower
    /// share, or else a newcomer would have to wait behind a whole series of short runs.
    pub(super) fn note_reservations(&mut self) {
        for run in 0..self.runs.len() {
            let TinyRun { pool, waits_since, reserved_since, .. } = self.runs[run];
            let is_waiting = self.count_needed(run) > 1 && self.list_waiting().any(|waiting| waiting == run);
            let start = is_waiting.then(|| self.forecast(run, RuleReading::Must)).flatten();
            let since = reserved_since.filter(|since| *since >= waits_since).unwrap_or(self.now);
            let is_first = start.is_some_and(|_| {
                let mut rivals =
                    self.list_waiting().filter(|other| *other != run && self.runs[*other].pool == pool);
                rivals.all(|other| {
                    let TinyRun { queued, job, .. } = self.runs[other];
                    let is_latecomer =
                        queued > since && job.band == self.job(run).band && !self.have_same_share(run, other);
                    self.is_surely_ahead(run, other)
                        || (is_latecomer && self.is_ahead_given(run, other, true))
                })
            });
            self.runs[run].reserved_since =
                (is_first && !self.is_at_limit(run, RuleReading::Must) && !self.lacks_slots(run))
                    .then_some(since);
            self.runs[run].reserved_start = start.map(|(start, _)| start);
        }
    }

    /// A run that lacks slots of its workspace gets no reservation.
    fn lacks_slots(&self, run: usize) -> bool {
        i64::from(self.job(run).min_size) > self.count_free_slots(run, RuleReading::Must)
    }

    /// If `first` is ahead of all waiting runs of its pool, the units that have `started` behind it must not delay it.
    fn check_reservation(
        &self,
        first: usize,
        started: &[RunningUnit],
        before: &TinyCluster,
    ) -> Option<PropertyBreach> {
        let is_rival = |run: &usize| *run != first && self.runs[*run].pool == self.runs[first].pool;
        let is_new = |unit: &RunningUnit| started.iter().any(|new| new.id == unit.id);
        // A deferred run enters the queue in the same instant as another run starts, and either may come first.
        if self.is_future_uncertain(started, before)
            || self.lacks_slots(first)
            || self.runs[first].queued == self.now
            || !started.iter().any(|unit| is_rival(&unit.run))
        {
            return None;
        }
        // Each start can end a team's standing as an owner, so the order has to hold before and after every one.
        let stages: Vec<TinyCluster> =
            (0..=started.len()).map(|count| self.without_units(&started[count..])).collect();
        let before = &stages[0];
        let (earliest, wanted) = before.forecast(first, RuleReading::Must)?;
        let is_behind = |run: usize| {
            // A reservation is not lost to the lower share of a run that has come since.
            let is_latecomer = started.iter().all(|unit| unit.run != first)
                && self.runs[first].reserved_since.is_some_and(|since| since < self.runs[run].queued)
                && self.runs[first].reserved_start == Some(earliest)
                && self.job(run).band == self.job(first).band
                && !self.have_same_share(first, run);
            stages.iter().all(|stage| {
                stage.is_surely_ahead(first, run) || (is_latecomer && stage.is_ahead_given(first, run, true))
            })
        };
        if !self.list_waiting().filter(is_rival).all(is_behind) {
            return None;
        }
        // A run that waits for quota holds up only its own user's runs.
        let is_at_limit = [before, self].iter().any(|stage| stage.is_at_limit(first, RuleReading::Must));
        let must_wait = |run: usize| {
            is_rival(&run) && is_behind(run) && (!is_at_limit || self.job(run).user == self.job(first).user)
        };
        // A booking is used without regard to quota, so it does not stay idle for a run that waits for quota elsewhere.
        let is_exempt = |unit: &RunningUnit| {
            (is_at_limit
                || (!unit.gpus().overlaps(wanted) && self.pool_of(first).backfill != TinyBackfill::None))
                && self.booked_for(unit.run).contains(unit.gpus())
        };
        let may_pass = |unit: &RunningUnit| is_exempt(unit) || before.may_go_ahead_of(first, unit);
        let undisturbed = self.undo_starts(&is_new, &|unit| must_wait(unit.run) && !may_pass(unit));
        let (reserved, gpus) = undisturbed.forecast(first, RuleReading::Must)?;
        let expected = reserved.max(self.now + self.find_boot_delay(first, gpus));
        let is_delayed = self.forecast(first, RuleReading::May).is_none_or(|(start, _)| start > expected);
        let later = || started.iter().map(|unit| unit.run).filter(|run| must_wait(*run));
        // Outside its bookings, a holder at its limit holds up only its own user's runs.
        let may_be_passed = later().all(|run| self.job(run).user != self.job(first).user)
            && TinyCluster { bookings: Vec::new(), ..before.clone() }.is_at_limit(first, RuleReading::Must);
        // A child on a loan starts ahead of the queue, as long as it delays no run.
        let is_out_of_turn = |unit: &RunningUnit| {
            unit.taken.is_none() && undisturbed.units.iter().all(|other| other.id != unit.id)
        };
        let is_passed = self.pool_of(first).backfill == TinyBackfill::None
            && self.units.iter().any(is_out_of_turn)
            && !may_be_passed;
        (is_delayed || is_passed).then(|| {
            self.report(BreachKind::FirstRunDelayed, first)
                .with_if(
                    later()
                        .chain(self.list_waiting().filter(is_rival))
                        .any(|run| !before.is_surely_ahead(first, run)),
                    "by-share",
                )
                .with_if(self.advance_to(reserved).is_holder(first), "in-booking")
        })
    }

    /// Returns whether a VM is on its way in or out. Forecasts leave it out, while a reservation may count on its successor.
    pub(super) fn is_replacing_vm(&self) -> bool {
        let changing = self.leaving | (self.unready - self.unrented);
        self.nodes.iter().any(|node| self.pools[node.pool].is_rented && node.gpus.overlaps(changing))
    }

    /// Reservations assume true estimates, and there is none of when a stopping unit ends or a promised run starts.
    fn is_future_uncertain(&self, started: &[RunningUnit], before: &TinyCluster) -> bool {
        self.units.iter().any(|unit| unit.notice.is_some())
            || self.is_replacing_vm()
            || self
                .list_waiting()
                .any(|run| self.runs[run].promise.is_some() || self.runs[run].claim.is_some())
            || started
                .iter()
                .any(|unit| before.runs[unit.run].claim.is_some() && self.runs[unit.run].promise.is_none())
    }

    /// Returns whether `unit` may delay `first`, because it takes only what is lent, or should end before a new VM is ready.
    fn may_go_ahead_of(&self, first: usize, unit: &RunningUnit) -> bool {
        let job = self.job(unit.run);
        let borrows_slot =
            unit.taken.is_some() && self.user_quota.runs.is_some() && job.user == self.job(first).user;
        let is_brief =
            job.time.is_some_and(|time| time <= EXPECTED_BOOT_TIME.max(self.pool_of(first).boot_time));
        borrows_slot || (is_brief && self.pool_of(first).is_rented) || self.waits_for_lender(first, unit)
    }

    /// Returns whether `unit` runs on a loan, and `first` cannot start before the lender ends, which waits for `unit`.
    fn waits_for_lender(&self, first: usize, unit: &RunningUnit) -> bool {
        let Some(parent) = self.job(unit.run).parent.filter(|_| unit.taken.is_some()) else { return false };
        let start = self.forecast(first, RuleReading::Must).map(|(start, _)| start);
        let ends_then =
            self.units.iter().any(|lender| lender.run == parent && self.find_end(lender) == start);

        let mut waiting = self.clone();
        waiting.runs[parent].job.time = None;
        ends_then || waiting.forecast(first, RuleReading::Must).map(|(start, _)| start) != start
    }

    /// Returns the cluster without the new units that `is_undone` selects, except for the members that were promised.
    fn undo_starts(
        &self,
        is_new: &dyn Fn(&RunningUnit) -> bool,
        is_undone: &dyn Fn(&RunningUnit) -> bool,
    ) -> TinyCluster {
        let mut cluster = self.clone();
        for unit in cluster.units.iter_mut().filter(|unit| is_new(unit)) {
            let promise = self.runs[unit.run].promise;
            if is_undone(unit) && promise.is_none_or(|promise| promise.reason != PromiseReason::Growth) {
                unit.members.truncate(promise.map_or(0, |promise| promise.size) as usize);
            }
            // The scheduler may have rounded up the times of the runs that it started in the same pass.
            unit.started += self.job(unit.run).time.map_or(0, |time| RuleReading::Must.round(time) - time);
        }
        cluster.units.retain(|unit| unit.size() > 0);
        cluster
    }

    /// A run may return to its own pool at any time. It may use the first pool's fallbacks after `fallback_after`, unless
    /// it can start where it is.
    fn check_move(&self, run: usize, after: &TinyCluster) -> Option<PropertyBreach> {
        let moved = &self.runs[run];
        let access = self.pools[after.runs[run].pool].access;
        if access == PoolAccess::Foreign {
            return Some(self.report(BreachKind::ForbiddenEntry, run).with(["move"]));
        }
        // A run with a deadline chooses between low-priority and dedicated pools by its progress.
        if moved.job.deadline.is_some() && self.pools[moved.job.home].is_spot {
            return None;
        }

        let is_due = moved.job.home == 0
            && access == PoolAccess::Fallback
            && self.now >= moved.queued + self.pools[0].fallback_after;
        // The entry's other decisions may come before or after the move, and a budget may run out during a boot.
        let could_stay =
            [self, &after.with_move(run, moved.pool), &self.after_boot(run)].iter().all(|cluster| {
                !cluster.is_replacing_vm() && cluster.surely_suffices(&[], run, moved.job.min_size)
            });
        if after.runs[run].pool != moved.job.home && (!is_due || could_stay) {
            return Some(self.report(BreachKind::ForbiddenMove, run).with_if(is_due, "could-stay"));
        }
        let promise = moved
            .promise
            .filter(|promise| promise.is_binding && promise.reason == PromiseReason::ChangedPool);
        promise.map(|promise| self.report_broken(run, promise))
    }

    pub(super) fn report_broken(&self, run: usize, promise: StartPromise) -> PropertyBreach {
        let is_usurper = |unit: &RunningUnit| {
            unit.started >= promise.since && self.job(unit.run).band > self.job(run).band
        };
        let breach = match promise.reason {
            PromiseReason::OthersStopped | PromiseReason::Growth => {
                self.report(BreachKind::BrokenPromise, run).with(["beneficiary"])
            }
            PromiseReason::Restart => self.report(BreachKind::BrokenPromise, run).with(["restart"]),
            PromiseReason::ChangedPool => self.report(BreachKind::NoStartAfterMove, run),
        };
        breach.with_if(self.units.iter().any(is_usurper), "higher-band-started")
    }

    /// Releases all promises, because a client or a provider has changed the cluster.
    pub(crate) fn release_promises(&mut self) {
        self.runs
            .iter_mut()
            .filter_map(|run| run.promise.as_mut())
            .for_each(|promise| promise.is_binding = false);
    }

    /// Releases the promises that `rival` may take over. It has just been queued, or its chances have changed.
    pub(crate) fn release_promises_for(&mut self, rival: usize) {
        let is_privileged = self.is_holder(rival) || self.teams[self.job(rival).team].guarantee > 0;
        let (band, has_owners) = (self.job(rival).band, self.teams.iter().any(|quota| quota.guarantee > 0));
        for (run, TinyRun { job, promise, .. }) in self.runs.iter_mut().enumerate() {
            let Some(promise) = promise.as_mut().filter(|_| run != rival) else { continue };
            let is_safe = job.is_protected && !has_owners && promise.reason == PromiseReason::Restart;
            let is_outranked = is_privileged || (band > job.band && !is_safe);
            promise.is_binding &= !is_outranked;
            promise.size = job.min_size;
        }
    }
}
