//! The properties of stops: 2, 3, 5, 11, and the part of 4 that is known when the notice is given.

use super::cluster::{NoticeKind, PromiseReason, RunningUnit, StartPromise, TinyBooking, TinyCluster};
use super::finding::{BreachKind, PropertyBreach};
use super::gpu_set::GpuSet;
use super::order::StartEffect;
use super::rights::{GivingWay, list_orders, list_selections};
use super::{DAY, FRESH_FOR_RESIZE, GATHERING_TIME, LONG_GRACE, RuleReading, Seconds};

/// Checks the notices that lead from `before` to `after`, and adds the resulting promises to `after`.
pub(crate) fn check_stops(before: &TinyCluster, after: &mut TinyCluster, breaches: &mut Vec<PropertyBreach>) {
    let is_new =
        |unit: &&RunningUnit| before.units.iter().all(|old| old.id != unit.id || old.notice.is_none());
    let noticed: Vec<_> =
        after.units.iter().filter(is_new).filter_map(|unit| Some((unit.clone(), unit.notice?))).collect();
    for old in before.units.iter().filter(|old| after.units.iter().all(|unit| unit.id != old.id)) {
        if old.notice.is_none() && before.find_end(old) != Some(before.now) {
            breaches.push(after.report(BreachKind::ForbiddenStop, old.run).with(["without-notice"]));
        }
    }
    let mut victims_by_run = vec![Vec::new(); after.runs.len()];
    for (unit, notice) in &noticed {
        if !notice.reaches_all_members {
            breaches.push(after.report(BreachKind::PartialNotice, unit.run).with([notice.kind.name()]));
        }
        if notice.kind == NoticeKind::Yield && !after.can_restart(unit, RuleReading::May) {
            breaches.push(after.report(BreachKind::YieldWithoutRestart, unit.run));
        }
        let is_permitted = match (notice.kind, notice.beneficiary) {
            (NoticeKind::Cancel, _) => true,
            (NoticeKind::NodeLeaves, _) => unit.gpus().overlaps(after.leaving),
            (NoticeKind::Booking, _) => after.may_recall(unit, &[unit.id]),
            (NoticeKind::Grow, _) => before.may_grow(unit) || after.may_grow(unit),
            (NoticeKind::Postpone, _) => {
                let run = &after.runs[unit.run];
                run.job.deadline.is_some()
                    && run.has_checkpoint
                    && !run.job.is_protected
                    && run.pool != run.job.home
            }
            (_, Some(run)) => {
                victims_by_run[run].push((unit.id, notice.kind));
                true
            }
            (_, None) => false,
        };
        if !is_permitted {
            // If a holder needs some of the entry's recalls, but not this one, it has the right and a needless victim.
            let recalls = noticed.iter().filter(|(_, other)| other.kind == NoticeKind::Booking);
            let recalled = Vec::from_iter(recalls.map(|(other, _)| other.id));
            breaches.push(if notice.kind == NoticeKind::Booking && after.may_recall(unit, &recalled) {
                after
                    .report(BreachKind::NeedlessVictim, notice.beneficiary.unwrap_or(unit.run))
                    .with(["recall"])
            } else {
                after.report_forbidden(unit, notice.kind)
            });
        } else if notice.kind == NoticeKind::Grow {
            after.promise_restart(unit, after.job(unit.run).min_size, None);
        } else if let (NoticeKind::Booking, Some(run)) = (notice.kind, notice.beneficiary)
            && after.runs[run].promise.is_none()
        {
            // The scheduler may keep recalled GPUs for the run that needed them.
            after.promise(run, PromiseReason::OthersStopped, after.job(run).min_size, false);
        }
    }
    for (run, victims) in victims_by_run.iter().enumerate().filter(|(_, victims)| !victims.is_empty()) {
        breaches.extend(check_stops_for(run, victims, before, after));
    }
}

/// Checks the stops of `victims` for `run`, and adds the resulting promises to `after`.
fn check_stops_for(
    run: usize,
    victims: &[(u64, NoticeKind)],
    before: &TinyCluster,
    after: &mut TinyCluster,
) -> Option<PropertyBreach> {
    let mut undecided = after.clone();
    let is_victim = |unit: &&mut RunningUnit| victims.iter().any(|(id, _)| *id == unit.id);
    undecided.units.iter_mut().filter(is_victim).for_each(|unit| unit.notice = None);
    let verdict = undecided.check_decision(run, victims).or_else(|breach| {
        // The entry may have decided the stops before its starts and its other notices, which change who is within a
        // guarantee. Rights are also judged before the recalls that belong to the same decision.
        let is_about_rights = matches!(
            breach.kind,
            BreachKind::ForbiddenStop | BreachKind::GuaranteeTaken | BreachKind::CostlierVictim
        );
        if !is_about_rights {
            return Err(breach);
        }
        let earlier = undecided.without(|unit| before.units.iter().all(|old| old.id != unit.id));
        let (unnoticed, with_recalls) = undecided.undo_notices(before, run, victims);
        earlier
            .check_decision(run, victims)
            .or_else(|_| unnoticed.check_decision(run, &with_recalls))
            .or(Err(breach))
    });
    // The scheduler keeps GPUs for the runs even after a wrong decision, which must not count as a second breach.
    let is_growing = |unit: &RunningUnit| {
        unit.run == run && unit.notice.is_some_and(|notice| notice.kind == NoticeKind::Grow)
    };
    let reason =
        if after.units.iter().any(is_growing) { PromiseReason::Growth } else { PromiseReason::OthersStopped };
    after.promise(run, reason, after.job(run).min_size, verdict.is_ok());
    let (restarts, breach) = match verdict {
        Ok(restarts) => (restarts, None),
        Err(breach) => (Vec::new(), Some(breach)),
    };
    let is_restarting =
        |unit: &&RunningUnit| victims.iter().any(|(id, kind)| *id == unit.id && kind.restarts());
    for unit in undecided.units.iter().filter(is_restarting) {
        match restarts.iter().find(|(id, _)| *id == unit.id) {
            Some((_, size)) => after.promise_restart(unit, *size, Some(run)),
            None => after.promise(unit.run, PromiseReason::Restart, after.job(unit.run).min_size, false),
        }
    }
    breach
}

/// The ids of the units that have to start again at once, each with its least size.
type OwedRestarts = Vec<(u64, u32)>;

impl TinyCluster {
    pub(super) fn promise(&mut self, run: usize, reason: PromiseReason, size: u32, is_binding: bool) {
        self.runs[run].promise = Some(StartPromise { reason, since: self.now, size, is_binding });
    }

    /// Returns the cluster without the notices that were given since `before`, and the `victims` of `run` together with the
    /// units that were recalled for it.
    fn undo_notices(
        &self,
        before: &TinyCluster,
        run: usize,
        victims: &[(u64, NoticeKind)],
    ) -> (TinyCluster, Vec<(u64, NoticeKind)>) {
        let mut cluster = self.clone();
        let mut victims = victims.to_vec();
        for unit in &mut cluster.units {
            let is_new = before.units.iter().all(|old| old.id != unit.id || old.notice.is_none());
            if let Some(notice) = unit.notice.take_if(|_| is_new)
                && notice.beneficiary == Some(run)
            {
                victims.push((unit.id, notice.kind));
            }
        }
        (cluster, victims)
    }

    /// A unit that is resized or moved restarts, unless another run that waits, or is on its way back to the queue, could
    /// have preempted it anyway.
    fn promise_restart(&mut self, unit: &RunningUnit, size: u32, beneficiary: Option<usize>) {
        let may_preempt =
            |rival: usize| self.may_preempt(unit, rival, self.job(rival).min_size, RuleReading::May);
        let is_served = |rival: usize| Some(rival) == beneficiary && self.runs[rival].pending == 1;
        let is_requeued = |other: &&RunningUnit| {
            other.notice.is_some_and(|notice| matches!(notice.kind, NoticeKind::Preempt | NoticeKind::Yield))
        };
        let requeued = self.units.iter().filter(is_requeued).map(|other| other.run);
        let is_exposed =
            self.list_waiting().chain(requeued).any(|rival| !is_served(rival) && may_preempt(rival));
        self.promise(unit.run, PromiseReason::Restart, size, !is_exposed);
    }

    fn report_forbidden(&self, unit: &RunningUnit, kind: NoticeKind) -> PropertyBreach {
        let bookings = || self.bookings.iter().filter(|booking| booking.gpus.overlaps(unit.gpus()));
        let is_before_window =
            |booking: &TinyBooking| unit.started <= booking.from && !booking.is_held_by(self.job(unit.run));
        self.report(BreachKind::ForbiddenStop, unit.run)
            .with([kind.name()])
            .with_if(bookings().any(|booking| booking.holder.is_some()), "on-booked-gpus")
            .with_if(bookings().any(is_before_window), "started-before-window")
            .with_if(self.may_cross_bookings(unit.run), "crosses")
            .with_if(self.runs[unit.run].has_checkpoint, "saves")
    }

    fn may_recall(&self, unit: &RunningUnit, staying: &[u64]) -> bool {
        self.bookings.iter().any(|booking| self.may_clear(unit, booking, staying))
    }

    /// Returns whether `booking` may stop `unit`: for maintenance, or because runs of its holder need the unit's GPUs, and
    /// would not fit beside the `staying` units.
    fn may_clear(&self, unit: &RunningUnit, booking: &TinyBooking, staying: &[u64]) -> bool {
        let job = self.job(unit.run);
        let ends_in_time = self.find_end(unit).is_some_and(|end| end <= booking.from);
        let is_due = self.now + job.grace >= booking.from && !ends_in_time;
        if !is_due || !booking.gpus.overlaps(unit.gpus()) || booking.is_held_by(job) {
            return false;
        }
        if booking.holder.is_none() || (job.grace > *LONG_GRACE.start() && unit.started < booking.from) {
            return true;
        }
        if self.now < booking.from {
            return false;
        }

        // The other units that are stopping count as gone, but those that restart cannot make this stop needless.
        let window = self.advance_to(self.now);
        let cleared = window.without(|other| other.notice.is_some());
        let spared = window.without(|other| {
            !staying.contains(&other.id) && other.notice.is_some_and(|notice| !notice.kind.restarts())
        });
        let of_holder =
            window.bookings.iter().filter(|other| other.holder == booking.holder && other.from <= window.now);
        let all_booked = of_holder.map(|other| other.gpus).collect();
        let own_units: Vec<_> =
            self.list_units_of_holder(booking, booking.until).into_iter().map(|run| vec![run]).collect();
        list_selections(&own_units).iter().any(|runs| {
            [booking.gpus, all_booked, GpuSet::ALL].into_iter().any(|within| {
                // A run cannot use GPUs that may be reserved for a run ahead of it, nor recall a gang for its unbooked GPUs alone.
                let is_kept_out = |run| {
                    !spared.list_placements(run, self.job(run).min_size, RuleReading::Must).any(|gpus| {
                        within.contains(gpus)
                            && !self.has_idle_recall(run, gpus, all_booked)
                            && spared.rate_start(run, gpus, &spared.with_start(run, gpus))
                                == StartEffect::Harmless
                    })
                };
                cleared.fit_together(runs, within, RuleReading::May)
                    && (!spared.fit_together(runs, within, RuleReading::Must)
                        || matches!(runs[..], [run] if is_kept_out(run)))
            })
        })
    }

    /// Returns whether a start of `run` on `gpus` takes GPUs of a unit that is recalled for it, but none that are `booked`.
    fn has_idle_recall(&self, run: usize, gpus: GpuSet, booked: GpuSet) -> bool {
        self.units.iter().any(|unit| {
            unit.notice
                .is_some_and(|notice| (notice.kind, notice.beneficiary) == (NoticeKind::Booking, Some(run)))
                && gpus.overlaps(unit.gpus())
                && !gpus.overlaps(unit.gpus() & booked)
        })
    }

    /// Lists the runs of a booking's holder that are queued by `time`, once for each unit that could fit in its bookings.
    fn list_units_of_holder(&self, booking: &TinyBooking, time: Seconds) -> Vec<usize> {
        let of_holder = self.bookings.iter().filter(|other| other.holder == booking.holder);
        let booked: GpuSet = of_holder.map(|other| other.gpus).collect();
        let mut units = Vec::new();
        for (index, run) in self.runs.iter().enumerate() {
            if booking.is_held_by(&run.job) && run.pool == booking.pool && run.queued <= time {
                units.extend(std::iter::repeat_n(index, run.pending.min(booked.count()) as usize));
            }
        }
        units
    }

    /// An elastic run restarts to grow just after a checkpoint, or just after its start on VMs, if a larger size fits.
    fn may_grow(&self, unit: &RunningUnit) -> bool {
        let is_gathering = self.pool_of(unit.run).is_rented && self.now <= unit.started + GATHERING_TIME;
        let stopped = self.without(|other| other.id == unit.id || other.notice.is_some());
        (is_gathering || unit.saved.is_some_and(|saved| self.now <= saved + FRESH_FOR_RESIZE))
            && unit.size() < self.job(unit.run).max_size
            && stopped.list_placements(unit.run, unit.size() + 1, RuleReading::May).next().is_some()
    }

    /// Checks that `victims` may be stopped for `run`, that this helps, and that no fewer would do.
    fn check_decision(
        &self,
        run: usize,
        victims: &[(u64, NoticeKind)],
    ) -> Result<OwedRestarts, PropertyBreach> {
        let job = self.job(run);
        let mut verdict = self.check_decision_at(run, job.min_size, victims);
        // An elastic run may also reclaim the further members that its team's guarantee covers.
        let restarting = self.without(|unit| unit.run == run);
        for size in job.min_size + 1..=job.max_size {
            if restarting.is_guaranteed(run, size * job.gpus_per_member) {
                verdict = verdict
                    .or_else(|breach| restarting.check_decision_at(run, size, victims).or(Err(breach)));
            }
        }
        verdict
    }

    fn check_decision_at(
        &self,
        run: usize,
        size: u32,
        victims: &[(u64, NoticeKind)],
    ) -> Result<OwedRestarts, PropertyBreach> {
        let report = |kind| self.report(kind, run).with(victims.iter().map(|(_, kind)| kind.name()));
        // What is stopping already counts as gone, so that decisions need not wait for each other.
        let stopped = self.after_stops(|unit| unit.notice.is_some());
        let mut options = Vec::new();
        for unit in &self.units {
            let Some((_, kind)) = victims.iter().find(|(id, _)| *id == unit.id) else { continue };
            let mut ways = stopped.list_ways(unit, run, size, RuleReading::May);
            ways.retain(|way| way.kind == *kind);
            if ways.is_empty() {
                let is_long = self.job(run).time.is_some_and(|time| time > DAY);
                return Err(self.report_forbidden(unit, *kind).with_if(is_long, "for-long-run"));
            }
            options.push(ways);
        }
        // A notice does not say to which size a run shrinks, so any permitted one will do. The smallest come first.
        let mut decisions = list_selections(&options);
        decisions.retain(|ways| ways.len() == victims.len());
        // The restarts may be paid for in any order, which matters if one of them needs no quota but uses it up.
        let has_outcome =
            |ways: &[GivingWay<'_>]| !stopped.list_outcomes(ways, run, size, RuleReading::May).is_empty();
        decisions.retain(|ways| {
            let (restarts, stops): (Vec<_>, Vec<_>) =
                ways.iter().copied().partition(|way| way.restart_size > 0);
            list_orders(&restarts).into_iter().any(|order| has_outcome(&[order, stops.clone()].concat()))
        });
        if decisions.is_empty() {
            let is_stuck = |ways: &Vec<GivingWay<'_>>| {
                ways[0].restart_size > 0
                    && !stopped
                        .without(|unit| unit.id == ways[0].unit.id)
                        .fits(ways[0].unit.run, RuleReading::May)
            };
            return Err(report(BreachKind::FutileStop).with_if(options.iter().any(is_stuck), "no-restart"));
        }
        decisions.retain(|ways| stopped.respects_guarantees(ways, run, size, RuleReading::May));
        let Some(ways) = decisions.first() else { return Err(report(BreachKind::GuaranteeTaken)) };
        if let Some(relief) = self.find_needless_victim(ways, run, size) {
            let has_gang = ways.iter().any(|way| way.unit.size() > 1);
            let breach = report(BreachKind::NeedlessVictim).with([relief]);
            return Err(breach.with_if(has_gang, "gang-victim").with_if(ways.len() > 1, "several"));
        }
        if let Some(cheaper) = self.find_cheaper_victim(ways, run, size) {
            return Err(report(BreachKind::CostlierVictim)
                .with_if(self.job(cheaper.run).is_protected, "spares-protected"));
        }
        let find_least_size = |way: &GivingWay<'_>| {
            let of_unit = decisions.iter().flatten().filter(|other| other.unit.id == way.unit.id);
            (way.unit.id, of_unit.map(|other| other.restart_size).min().unwrap_or(0))
        };
        Ok(ways.iter().map(find_least_size).filter(|(_, size)| *size > 0).collect())
    }

    /// Returns whether `ways` let `run` start beyond doubt: nothing else has to be rearranged, and no run is delayed,
    /// also if the units that are stopping end at once.
    pub(super) fn surely_suffices(&self, ways: &[GivingWay<'_>], run: usize, size: u32) -> bool {
        let finish_stops = |cluster: &TinyCluster| cluster.without(|unit| unit.notice.is_some());
        self.respects_guarantees(ways, run, size, RuleReading::Must)
            && !finish_stops(self).list_outcomes(ways, run, size, RuleReading::Must).is_empty()
            && self.list_outcomes(ways, run, size, RuleReading::Must).iter().any(|outcome| {
                outcome.is_in_place
                    && self.rate_start(run, outcome.gpus, &outcome.cluster) == StartEffect::Harmless
                    && finish_stops(self).rate_start(run, outcome.gpus, &finish_stops(&outcome.cluster))
                        == StartEffect::Harmless
            })
    }

    /// Returns the cluster once a further VM for `run` could be ready. A budget may have run out by then.
    pub(super) fn after_boot(&self, run: usize) -> TinyCluster {
        let mut later = self.clone();
        later.spend_until(self.now + self.find_boot_delay(run, self.gpus_of_pool(self.runs[run].pool)));
        later
    }

    /// Returns whether one of the victims could be spared, or could shrink instead of being stopped, as a fact.
    fn find_needless_victim(&self, ways: &[GivingWay<'_>], run: usize, size: u32) -> Option<&'static str> {
        // What is free may be reserved for a run that waits for the VM's successor.
        if self.is_replacing_vm()
            && self.list_waiting().any(|other| other != run && !self.is_surely_ahead(run, other))
        {
            return None;
        }
        ways.iter().enumerate().find_map(|(position, victim)| {
            let others = [&ways[..position], &ways[position + 1..]].concat();
            if self.surely_suffices(&others, run, size)
                && self.after_boot(run).surely_suffices(&others, run, size)
            {
                return Some("could-spare");
            }
            let mut milder = self.list_ways(victim.unit, run, size, RuleReading::Must);
            milder.retain(|way| way.kind == NoticeKind::Shrink && victim.restart_size == 0);
            let suffices = |way| self.surely_suffices(&[others.as_slice(), &[way]].concat(), run, size);
            milder.into_iter().any(suffices).then_some("could-shrink")
        })
    }

    /// Finds a unit that could replace the only victim of a preemption, and that is cheaper in priority or lost work
    /// without being dearer in any respect.
    fn find_cheaper_victim(&self, ways: &[GivingWay<'_>], run: usize, size: u32) -> Option<&RunningUnit> {
        let &[GivingWay { unit: victim, kind: NoticeKind::Preempt, .. }] = ways else { return None };
        let measure = |unit: &RunningUnit| {
            let job = self.job(unit.run);
            let [cpus, memory] = unit.taken.unwrap_or(job.amounts).map(|each| u64::from(each * unit.size()));
            [job.band.into(), self.now - unit.unsaved_since(), job.measure(unit.gpus()).into(), cpus, memory]
        };
        // A unit that starts in this instant may have no attempt yet that could be stopped.
        self.units.iter().filter(|unit| unit.started < self.now).find(|unit| {
            let [cost, actual] = [measure(unit), measure(victim)];
            let is_cheaper =
                cost[..2] != actual[..2] && cost.iter().zip(actual).all(|(cost, actual)| *cost <= actual);
            let team = self.job(unit.run).team;
            // An elastic run grows only at the expense of other teams, since its own team's run would take the members back.
            let keeps_guarantee = if team == self.job(run).team {
                size == self.job(run).min_size
            } else {
                self.count_borrowed(team) >= self.weigh_member(unit) * unit.size()
            };
            is_cheaper
                && keeps_guarantee
                && self
                    .list_ways(unit, run, size, RuleReading::Must)
                    .into_iter()
                    .any(|way| way.kind == NoticeKind::Preempt && self.surely_suffices(&[way], run, size))
        })
    }
}
