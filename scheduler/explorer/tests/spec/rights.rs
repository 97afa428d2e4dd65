//! Who may stop whom, and what the cluster looks like after a set of stops.

use super::amounts::WHOLE;
use super::cluster::{NoticeKind, RunningUnit, TEAMS, TinyCluster, TinyNode, TinyOrder};
use super::gpu_set::GpuSet;
use super::{DAY, FRESH_FOR_RESIZE, RuleReading, SHRINK_WAIT, Seconds};

/// One way in which a unit can give way to a waiting run.
#[derive(Clone, Copy, Debug)]
pub(super) struct GivingWay<'a> {
    pub(super) unit: &'a RunningUnit,
    pub(super) kind: NoticeKind,
    /// The number of members with which the unit starts again at once. It is 0 if the unit goes back to the queue.
    pub(super) restart_size: u32,
}

/// A cluster in which the victims have stopped or restarted, and the run for which they did has started.
pub(super) struct StopOutcome {
    pub(super) cluster: TinyCluster,
    /// The GPUs on which the run has started.
    pub(super) gpus: GpuSet,
    /// Whether every unit that restarts does so on the GPUs that its first members had.
    pub(super) is_in_place: bool,
}

impl TinyCluster {
    /// Lists the ways in which `unit` can give way to `size` members of `run`. This is the table of ranks.
    pub(super) fn list_ways<'a>(
        &self,
        unit: &'a RunningUnit,
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> Vec<GivingWay<'a>> {
        let way = |kind, restart_size| GivingWay { unit, kind, restart_size };
        let mut ways = Vec::new();
        if unit.notice.is_some() || unit.run == run || self.runs[unit.run].pool != self.runs[run].pool {
            return ways;
        }
        let mut wanted = self.find_shelter(run, size) - self.booked_for(unit.run);
        if reading == RuleReading::Must {
            wanted = wanted & self.job(run).suitable;
        }
        let is_recalled = unit.gpus().overlaps(wanted);
        if is_recalled {
            ways.push(way(NoticeKind::Booking, 0));
        }
        if self.now < unit.started + self.pool_of(run).min_run_time {
            return ways;
        }
        let shelter = self.find_shelter(unit.run, unit.size());
        let is_booked = |gpus: &GpuSet| shelter.contains(*gpus);
        let booked_members = unit.members.iter().filter(|gpus| is_booked(gpus)).count() as u32;
        let uses_booking = unit.gpus().overlaps(shelter);
        let may_preempt = !uses_booking && self.may_preempt(unit, run, size, reading);
        if may_preempt {
            ways.push(way(NoticeKind::Preempt, 0));
        }
        if may_preempt || is_recalled || self.is_time_to_shrink(unit, run, reading) {
            // Only the holder's own runs get the members that are within a booking. The last ranks are given up first.
            let kept = match reading {
                _ if self.job(unit.run).team == self.job(run).team => 0,
                RuleReading::May => booked_members,
                RuleReading::Must => {
                    unit.members.iter().rposition(is_booked).map_or(0, |rank| rank as u32 + 1)
                }
            };
            let min_size = self.job(unit.run).min_size.max(kept);
            ways.extend((min_size..unit.size()).map(|size| way(NoticeKind::Shrink, size)));
        }
        let victim = &self.runs[unit.run];
        if !uses_booking
            && victim.has_checkpoint
            && !victim.job.is_protected
            && self.is_interruptible(unit, reading)
            && victim.job.band <= self.job(run).band
        {
            if self.may_yield(unit, run, reading) {
                ways.push(way(NoticeKind::Yield, 0));
            }
            if self.pool_of(run).defragments && self.may_move(unit) {
                ways.push(way(NoticeKind::Move, 1));
            }
        }
        ways
    }

    /// Returns whether `run` may preempt `unit`, to reclaim a guarantee or by the pool's policy.
    pub(super) fn may_preempt(
        &self,
        unit: &RunningUnit,
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> bool {
        let (job, victim, pool) = (self.job(run), self.job(unit.run), self.pool_of(run));
        let is_of_other_team = victim.team != job.team;
        if self.reclaims_share(unit, run, size, reading) {
            return true;
        }
        // A run that no guarantee would cover does not preempt its own team's runs within the guarantee.
        let is_covered = self.weigh_member(unit) * unit.size() > self.count_borrowed(victim.team);
        if self.is_exposed(run, reading)
            && !is_of_other_team
            && self.teams[job.team].guarantee > 0
            && is_covered
        {
            return false;
        }

        let reclaims =
            is_of_other_team && victim.has_gpus() && self.is_guaranteed(run, size * job.gpus_per_member);
        let wins_by_band = pool.preempts_by_band && victim.band < job.band;
        let may_win_by_share = pool.preempts_by_share && victim.band == job.band && is_of_other_team;
        let wins = reclaims || wins_by_band || (may_win_by_share && reading == RuleReading::May);
        wins && !self.is_protected(unit)
    }

    /// Returns whether no guarantee would protect `run` from the owners of another team.
    fn is_exposed(&self, run: usize, reading: RuleReading) -> bool {
        let job = self.job(run);
        let is_rival = |other: &RunningUnit| {
            let of_other = self.job(other.run);
            self.runs[other.run].pool == self.runs[run].pool
                && of_other.team != job.team
                && of_other.has_gpus()
                && !of_other.is_within_share()
        };
        let has_borrower = || (0..TEAMS).any(|team| team != job.team && self.count_borrowed(team) > 0);
        let has_rival = reading == RuleReading::Must
            && !job.is_within_share()
            && (self.units.iter().any(is_rival) || has_borrower());
        !job.has_gpus() || has_rival
    }

    /// Returns whether `run` may preempt `unit` for the CPUs and memory that come with its team's guaranteed devices. A unit
    /// that has GPUs must give way only if its node lacks them.
    pub(super) fn reclaims_share(
        &self,
        unit: &RunningUnit,
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> bool {
        let (job, victim) = (self.job(run), self.job(unit.run));
        let has_right = victim.team != job.team
            && job.is_within_share()
            && !victim.is_within_share()
            && self.is_guaranteed(run, size * job.gpus_per_member);
        if !has_right || !victim.has_gpus() {
            return has_right;
        }

        // The CPUs and the memory of a promised start, such as the restart of a run that shrinks, may be kept on that node.
        let members = if reading == RuleReading::May { size } else { 1 };
        let mut needed = job.amounts.map(|each| members * each);
        for other in (0..self.runs.len()).filter(|other| *other != run && reading == RuleReading::May) {
            let promised = self.runs[other].promise.as_ref().map_or(0, |promise| promise.size);
            needed = [0, 1].map(|kind| needed[kind] + promised * self.job(other).amounts[kind]);
        }

        (0..self.nodes.len()).filter(|node| unit.gpus().overlaps(self.nodes[*node].gpus)).any(|node| {
            let is_large = self.nodes[node].gpus.count() >= job.gpus_per_member;
            is_large && self.find_free_amounts(node).iter().zip(needed).any(|(free, needed)| *free < needed)
        })
    }

    /// Deployments, runs with a deadline or with unfinished children, and borrowers neither yield nor move.
    fn is_interruptible(&self, unit: &RunningUnit, reading: RuleReading) -> bool {
        let job = self.job(unit.run);
        let is_open =
            |run: usize| self.runs[run].pending > 0 || self.units.iter().any(|other| other.run == run);
        let has_children =
            (0..self.runs.len()).any(|run| self.job(run).parent == Some(unit.run) && is_open(run));
        let has_loan = unit.taken.is_some() && reading == RuleReading::Must;
        !job.is_service && job.deadline.is_none() && !has_children && !has_loan
    }

    /// Returns whether `preemptible: false` protects `unit`. Where teams own GPUs, it does so only within the guarantee,
    /// which covers a team's oldest units.
    fn is_protected(&self, unit: &RunningUnit) -> bool {
        let job = self.job(unit.run);
        if !job.is_protected {
            return false;
        }
        let older = Vec::from_iter(self.units.iter().map(|other| other.id).take_while(|id| *id != unit.id));
        let held = self.sum_occupied(job.team, |other| {
            other.id == unit.id || (older.contains(&other.id) && other.notice.is_none())
        });
        let has_owners = self.teams.iter().any(|quota| quota.guarantee > 0);
        !has_owners || !job.has_gpus() || held <= self.teams[job.team].guarantee * WHOLE
    }

    /// An elastic run that saves checkpoints shrinks at its next one, or after a bounded wait. Others shrink at once.
    fn is_time_to_shrink(&self, unit: &RunningUnit, run: usize, reading: RuleReading) -> bool {
        let is_due = match reading {
            RuleReading::May => {
                self.now <= unit.unsaved_since() + FRESH_FOR_RESIZE
                    || self.now >= self.runs[run].queued + SHRINK_WAIT.start()
            }
            RuleReading::Must => {
                let waits_since = self.runs[run].waits_since.max(unit.unsaved_since());
                unit.saved == Some(self.now) || self.now >= waits_since + SHRINK_WAIT.end()
            }
        };
        is_due || !self.runs[unit.run].has_checkpoint
    }

    /// Returns whether `way` may be open only just after a save, which would be too old once a new VM has booted.
    fn needs_fresh_save(&self, way: &GivingWay<'_>) -> bool {
        matches!(way.kind, NoticeKind::Yield | NoticeKind::Move)
            || (way.kind == NoticeKind::Shrink && way.unit.saved == Some(self.now))
    }

    /// A single run moves just after a save: within a sixtieth of the time for which it had run then.
    fn may_move(&self, unit: &RunningUnit) -> bool {
        let Some(saved) = unit.saved else { return false };
        let is_single = self.job(unit.run).elements == 1 && unit.size() == 1;
        is_single && self.now <= saved + ((saved - unit.started) / 60).clamp(2, 60)
    }

    fn may_yield(&self, unit: &RunningUnit, run: usize, reading: RuleReading) -> bool {
        let Some((turn, saved)) = self.pool_of(run).yield_after.zip(unit.saved) else { return false };
        let find_level =
            |served: Seconds| (served / turn).checked_ilog2().map_or(0, |doublings| doublings + 1);
        let (waiting, ran) = (&self.runs[run], self.now - unit.started);
        let is_due = ran >= turn
            && self.now <= saved + (turn / 60).clamp(2, 60)
            && find_level(waiting.served) < find_level(self.runs[unit.run].served + ran);
        // Property 11 judges the restart of a unit that has yielded.
        is_due
            && (reading == RuleReading::May || self.can_restart(unit, reading))
            && match reading {
                // A yield does not pay if most of its GPUs would stand idle for days.
                RuleReading::May => {
                    let is_endless =
                        waiting.job.time.is_some_and(|time| time > DAY) && !waiting.has_checkpoint;
                    !is_endless || self.has_uneven_jobs || unit.gpus().count() <= 2 * self.count_needed(run)
                }
                // Between two people the shares decide, for a run with a time the scheduler weighs the cost, and a pool that
                // can grow lets no run yield.
                RuleReading::Must => {
                    let is_own = waiting.job.user == self.job(unit.run).user;
                    let is_idle = |node: &TinyNode| {
                        node.pool == waiting.pool
                            && !self.widen_to_rivalry(node.gpus).overlaps(self.held_by(|_| true))
                    };
                    let may_grow = self.pool_of(run).is_rented && self.nodes.iter().any(is_idle);
                    !may_grow
                        && waiting.job.time.is_none()
                        && (is_own || self.pool_of(run).order == TinyOrder::Strict)
                }
            }
    }

    /// Returns whether quota lets `unit` start again once all other runs have ended. The scheduler need not look beyond the
    /// GPUs that the unit has.
    pub(super) fn can_restart(&self, unit: &RunningUnit, reading: RuleReading) -> bool {
        let empty = self.without(|_| true);
        let gpus = unit.members.iter().copied().take(self.job(unit.run).min_size as usize).collect();
        match reading {
            RuleReading::May => !empty.is_at_limit(unit.run, reading),
            RuleReading::Must => {
                let unbooked = TinyCluster { bookings: Vec::new(), ..empty };
                unbooked.find_barrier(unit.run, gpus, reading).is_none()
            }
        }
    }

    /// Returns whether every other team keeps its guarantee. A unit cannot stop in part, so an owner that reclaims may
    /// take one member, or one unit at its minimum, more than a team has borrowed.
    pub(super) fn respects_guarantees(
        &self,
        ways: &[GivingWay<'_>],
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> bool {
        // A guarantee of devices does not cover a run that exceeds their share of the node.
        let exceeds_share = !self.job(run).is_within_share();
        let is_owner = self.is_guaranteed(run, size * self.job(run).gpus_per_member) && !exceeds_share;
        if reading == RuleReading::Must && self.makes_own_victim_owner(ways, run, size) {
            return false;
        }
        (0..TEAMS).filter(|team| *team != self.job(run).team).all(|team| {
            let (mut lost, mut largest, mut recalled) = (0, 0, 0);
            for way in ways.iter().filter(|way| self.job(way.unit.run).team == team) {
                let per_member = self.weigh_member(way.unit);
                let exceeds_share =
                    way.kind == NoticeKind::Preempt && self.reclaims_share(way.unit, run, size, reading);
                if way.kind == NoticeKind::Booking || exceeds_share {
                    recalled += way.unit.size() * per_member;
                    continue;
                }
                lost += (way.unit.size() - way.restart_size) * per_member;
                largest = largest.max(if way.restart_size == 0 {
                    way.unit.size().min(self.job(way.unit.run).min_size) * per_member
                } else {
                    per_member
                });
            }
            let borrowed = self.count_borrowed(team).saturating_sub(recalled);
            let clears_node = ways.iter().any(|way| way.unit.gpus().overlaps(self.for_one_user));
            let is_one_victim = lost == largest || !clears_node || reading == RuleReading::May;
            lost <= borrowed || (is_owner && is_one_victim && lost < borrowed + largest)
        })
    }

    /// Returns whether `run` takes so much less than the runs of its own team that it stops, that one of them could reclaim
    /// the rest from another team.
    fn makes_own_victim_owner(&self, ways: &[GivingWay<'_>], run: usize, size: u32) -> bool {
        let job = self.job(run);
        let is_loss = |way: &&GivingWay<'_>| !matches!(way.kind, NoticeKind::Move | NoticeKind::Booking);
        let own = ways.iter().filter(is_loss).filter(|way| self.job(way.unit.run).team == job.team);
        let lost: u32 =
            own.clone().map(|way| self.weigh_member(way.unit) * (way.unit.size() - way.restart_size)).sum();
        let preempted = own.clone().filter(|way| way.kind == NoticeKind::Preempt);
        let forfeits = preempted.count() > 0 && lost > self.count_borrowed(job.team);
        if forfeits && self.is_exposed(run, RuleReading::Must) {
            return true;
        }

        let count_returning =
            |way: &GivingWay<'_>| if way.restart_size > 0 { 1 } else { self.job(way.unit.run).min_size };
        let weights = own.map(|way| self.weigh_member(way.unit) * count_returning(way));
        let kept = self.count_borrowed(job.team) + size * job.gpus_per_member * job.gpu_milli;
        self.teams[job.team].guarantee > 0
            && (0..TEAMS).any(|team| team != job.team && self.count_borrowed(team) > 0)
            && weights.filter(|weight| *weight > 0).min().is_some_and(|smallest| lost >= kept + smallest)
    }

    /// Returns the thousandths of GPUs that a team holds beyond its guarantee, without those that it is giving up.
    pub(super) fn count_borrowed(&self, team: usize) -> u32 {
        self.sum_occupied(team, |unit| unit.notice.is_none())
            .saturating_sub(self.teams[team].guarantee * WHOLE)
    }

    /// Lists every outcome of giving way to `size` members of `run`. There is none if a unit that has to restart
    /// cannot, or if the run then does not fit.
    pub(super) fn list_outcomes(
        &self,
        ways: &[GivingWay<'_>],
        run: usize,
        size: u32,
        reading: RuleReading,
    ) -> Vec<StopOutcome> {
        // Only borrowed members need give up their slots of the workspace.
        let shrinks = ways.iter().filter(|way| way.kind == NoticeKind::Shrink);
        let freed_slots: u32 = shrinks.map(|way| way.unit.size() - way.restart_size).sum();
        let is_short = i64::from(freed_slots) + self.count_free_slots(run, reading) < size.into();
        if is_short && reading == RuleReading::Must {
            return Vec::new();
        }

        // The scheduler need not risk a start that a booking forbids once the victims have used their grace periods.
        let grace = ways.iter().map(|way| self.job(way.unit.run).grace).max();
        let delay = grace.filter(|_| reading == RuleReading::Must && !self.bookings.is_empty());
        let list_placements = |cluster: &TinyCluster, run: usize, size: u32| {
            let mut placements = Vec::from_iter(cluster.list_placements(run, size, reading));
            if let Some(delay) = delay {
                let later =
                    TinyCluster { units: cluster.units.clone(), ..cluster.advance_to(self.now + delay) };
                placements.retain(|gpus| later.find_barrier(run, *gpus, reading).is_none());
            }
            placements.into_iter()
        };
        let mut restarted =
            vec![(self.after_stops(|unit| ways.iter().any(|way| way.unit.id == unit.id)), true)];
        for &GivingWay { unit, restart_size, .. } in ways.iter().filter(|way| way.restart_size > 0) {
            let place: GpuSet = unit.members.iter().copied().take(restart_size as usize).collect();
            let restart = |(cluster, is_in_place): &(TinyCluster, bool)| -> Vec<_> {
                let placements = list_placements(cluster, unit.run, restart_size);
                placements
                    .map(|gpus| (cluster.with_start(unit.run, gpus), *is_in_place && gpus == place))
                    .collect()
            };
            restarted = restarted.iter().flat_map(restart).collect();
        }
        // A booking stops a run only for the booked GPUs.
        let recalled = || ways.iter().filter(|way| way.kind == NoticeKind::Booking);
        let needs_booked =
            |gpus: &GpuSet| recalled().all(|way| gpus.overlaps(way.unit.gpus() & self.booked_for(run)));
        // A holder need not be stopped for a run that then borrows booked GPUs, which could be recalled at once.
        let has_holder = ways.iter().any(|way| {
            self.bookings.iter().any(|booking| booking.holder == Some(self.job(way.unit.run).team))
                && self.job(way.unit.run).team != self.job(run).team
        });
        let active = self.bookings.iter().filter(|booking| {
            booking.from <= self.now + delay.unwrap_or(0) && !booking.is_held_by(self.job(run))
        });
        let mut barred: GpuSet = active
            .filter(|_| has_holder && reading == RuleReading::Must)
            .map(|booking| booking.gpus)
            .collect();
        if reading == RuleReading::Must && ways.iter().any(|way| self.needs_fresh_save(way)) {
            barred = barred | self.unrented;
        }
        let mut outcomes = Vec::new();
        for &(ref cluster, is_in_place) in &restarted {
            let placements = list_placements(cluster, run, size)
                .filter(|gpus| needs_booked(gpus) && !gpus.overlaps(barred));
            outcomes.extend(placements.map(|gpus| StopOutcome {
                cluster: cluster.with_start(run, gpus),
                gpus,
                is_in_place,
            }));
        }
        outcomes
    }
}

/// Lists every selection of at most one item from each list, the shortest selections first.
pub(super) fn list_selections<T: Copy>(lists: &[Vec<T>]) -> Vec<Vec<T>> {
    let mut selections = vec![Vec::new()];
    for list in lists {
        let extend = |selection: &Vec<T>| {
            list.iter().map(|item| [selection.as_slice(), &[*item]].concat()).collect::<Vec<_>>()
        };
        selections.extend(selections.iter().flat_map(extend).collect::<Vec<_>>());
    }
    selections.sort_by_key(Vec::len);
    selections
}

/// Lists every order of `items`, beginning with their own.
pub(super) fn list_orders<T: Copy>(items: &[T]) -> Vec<Vec<T>> {
    if items.len() <= 1 {
        return vec![items.to_vec()];
    }

    let mut orders = Vec::new();
    for (at, first) in items.iter().enumerate() {
        let rest = [&items[..at], &items[at + 1..]].concat();
        orders.extend(list_orders(&rest).into_iter().map(|order| [vec![*first], order].concat()));
    }
    orders
}
