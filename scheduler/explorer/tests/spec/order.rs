//! Which waiting run is ahead of which, and whether a start delays a run that is ahead.
//!
//! The order is partial. Shares depend on a week of history, so either of two people may be ahead within a band.

use super::cluster::{RunningUnit, TinyBackfill, TinyCluster, TinyOrder};
use super::gpu_set::GpuSet;
use super::{EXPECTED_BOOT_TIME, RESERVATION_WAIT, RuleReading, Seconds};

/// The effect of a start on the runs that may be ahead of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StartEffect {
    Harmless,
    /// No run has to start later, but the scheduler may have reserved these GPUs when others would have done.
    MayCollide,
    Delays,
}

impl TinyCluster {
    /// Returns whether `first` is ahead of `second`, whatever their shares are.
    pub(super) fn is_surely_ahead(&self, first: usize, second: usize) -> bool {
        let [one, other] = [first, second].map(|run| &self.runs[run]);
        let has_same_share = self.have_same_share(first, second);
        // A deferred run has its place from its earliest start, but strict order goes by submission. Either may win.
        let is_older = (one.queued, first) < (other.queued, second)
            && (first < second || self.pool_of(first).order != TinyOrder::Strict);
        let goes_first =
            if self.pool_of(first).short_first { self.is_surely_shorter(first, second) } else { is_older };
        let goes_first = goes_first && !one.is_retried && !other.is_retried;
        let is_ahead_in_queue =
            one.job.band > other.job.band || (one.job.band == other.job.band && has_same_share && goes_first);
        self.is_ahead_given(first, second, is_ahead_in_queue)
    }

    /// Returns whether the order of two runs of one band is independent of shares.
    pub(super) fn have_same_share(&self, first: usize, second: usize) -> bool {
        match self.pool_of(first).order {
            TinyOrder::People => self.job(first).user == self.job(second).user,
            TinyOrder::Fair => self.job(first).team == self.job(second).team,
            TinyOrder::Strict => true,
        }
    }

    /// With `short_first`, a run of a minute is ahead of one of five minutes or more. Once any run has ended, a prediction
    /// may make the longer one look short too.
    fn is_surely_shorter(&self, first: usize, second: usize) -> bool {
        let known_at = self.runs[second].waits_since.max(self.runs[second].queued);
        let has_history = self.runs.iter().any(|run| run.job.time.is_some_and(|time| time <= known_at));
        let [one, other] = [first, second].map(|run| self.job(run).time.unwrap_or(Seconds::MAX));
        one <= 60 && other >= 300 && !has_history && !self.may_be_pinned(second, first)
    }

    /// Returns whether `run` may stay ahead of a `newcomer`, because it has a reservation for several GPUs.
    fn may_be_pinned(&self, run: usize, newcomer: usize) -> bool {
        self.count_needed(run) > 1
            && self.pool_of(run).order != TinyOrder::Strict
            && self.runs[run].waits_since <= self.runs[newcomer].waits_since
            && self.forecast(run, RuleReading::May).is_some()
    }

    /// Applies the rules that go before the order of the queue: fallbacks, bookings and guarantees.
    pub(super) fn is_ahead_given(&self, first: usize, second: usize, is_ahead_in_queue: bool) -> bool {
        let [is_guest, is_other_guest] = [first, second].map(|run| self.runs[run].pool != self.job(run).home);
        let [is_owner, is_other_owner] =
            [first, second].map(|run| self.is_guaranteed(run, self.count_needed(run)));
        if is_guest && !is_other_guest {
            false
        } else if self.is_holder(second) {
            // A holder's run comes first on the booked GPUs, and has its ordinary place on the others.
            // Colleagues share their team's bookings, but not a personal one.
            let shares_bookings = self.job(first).team == self.job(second).team
                && self.booked_for(first).contains(self.booked_for(second));
            shares_bookings && is_owner >= is_other_owner && is_ahead_in_queue
        } else if is_owner == is_other_owner {
            is_ahead_in_queue
        } else {
            is_owner
        }
    }

    /// Returns the earliest time at which `run` fits if nothing else starts, and all GPUs that it could take then.
    pub(super) fn forecast(&self, run: usize, reading: RuleReading) -> Option<(Seconds, GpuSet)> {
        let ends = self.units.iter().filter_map(|unit| self.find_end(unit));
        let windows = self.bookings.iter().flat_map(|booking| [booking.from, booking.until]);
        let mut times: Vec<Seconds> =
            ends.chain(windows).chain([self.now]).filter(|time| *time >= self.now).collect();
        times.sort_unstable();
        times.dedup();
        times.into_iter().find_map(|time| {
            let gpus: GpuSet =
                self.advance_to(time).list_placements(run, self.job(run).min_size, reading).collect();
            (!gpus.is_empty()).then_some((time, gpus))
        })
    }

    /// Returns the cluster once all its units and bookings have ended.
    pub(super) fn emptied(&self) -> TinyCluster {
        TinyCluster { units: Vec::new(), bookings: Vec::new(), ..self.clone() }
    }

    pub(super) fn without_quota(&self) -> TinyCluster {
        TinyCluster { teams: Default::default(), user_quota: Default::default(), ..self.clone() }
    }

    /// Rates a start of `run` on `gpus`, which leads to the cluster `after`.
    pub(super) fn rate_start(&self, run: usize, gpus: GpuSet, after: &TinyCluster) -> StartEffect {
        self.rate_start_behind(run, gpus, after, &|rival| !self.is_surely_ahead(run, rival))
    }

    /// Rates a start like [`TinyCluster::rate_start`], behind the waiting runs that `goes_first` selects.
    pub(super) fn rate_start_behind(
        &self,
        run: usize,
        gpus: GpuSet,
        after: &TinyCluster,
        goes_first: &dyn Fn(usize) -> bool,
    ) -> StartEffect {
        let is_ahead = |rival: usize| {
            let is_waiting = self.list_waiting().any(|waiting| waiting == rival);
            self.is_owed_start(rival) || (is_waiting && goes_first(rival))
        };
        let rivals = (0..self.runs.len())
            .filter(|rival| *rival != run && self.runs[*rival].pool == self.runs[run].pool);
        let ahead: Vec<usize> = rivals.filter(|rival| is_ahead(*rival)).collect();
        // Each further reservation has to fit around the earlier ones, so it can be anywhere.
        let is_anywhere = ahead.len() > 1 && self.pool_of(run).backfill == TinyBackfill::Conservative;
        let effects = ahead.iter().map(|rival| self.rate_effect_on(*rival, run, gpus, after, is_anywhere));
        effects.max().unwrap_or(StartEffect::Harmless)
    }

    /// Returns how long the scheduler may expect a start of `run` on `gpus` to wait for VMs that it has yet to rent.
    pub(super) fn find_boot_delay(&self, run: usize, gpus: GpuSet) -> Seconds {
        if gpus.overlaps(self.unrented) { EXPECTED_BOOT_TIME.max(self.pool_of(run).boot_time) } else { 0 }
    }

    fn is_owed_start(&self, run: usize) -> bool {
        self.runs[run].promise.is_some() || self.runs[run].claim.is_some()
    }

    fn rate_effect_on(
        &self,
        rival: usize,
        run: usize,
        gpus: GpuSet,
        after: &TinyCluster,
        is_anywhere: bool,
    ) -> StartEffect {
        let contested = self.widen_to_rivalry(gpus);
        let usable = || -> GpuSet {
            let unbooked =
                self.emptied().forecast(rival, RuleReading::May).map_or(GpuSet::NONE, |(_, gpus)| gpus);
            unbooked | self.booked_for(rival)
        };
        // The scheduler may keep any suitable GPUs for a run to which it owes a start.
        if self.is_owed_start(rival) && contested.overlaps(usable()) {
            return StartEffect::Delays;
        }
        let is_at_limit = self.is_at_limit(rival, RuleReading::May);
        let is_own = self.job(rival).user == self.job(run).user;
        // A run that waits only for quota holds up no other person.
        if is_at_limit && !is_own && self.without_quota().fits(rival, RuleReading::Must) {
            return StartEffect::Harmless;
        }
        if self.pool_of(run).backfill == TinyBackfill::None {
            return StartEffect::Delays;
        }
        let begin = self.now + self.find_boot_delay(run, gpus);
        let end = self.job(run).time.map_or(Seconds::MAX, |time| begin + RuleReading::Must.round(time));
        let rate = |reading| match self.forecast(rival, reading) {
            Some((start, _)) if after.forecast(rival, reading).is_none_or(|(later, _)| later > start) => {
                StartEffect::Delays
            }
            Some((start, _)) if end <= start => StartEffect::Harmless,
            // The run ends in time, but with its time rounded up it would still hold quota that the other run needs.
            Some((start, _))
                if (is_own || !is_at_limit)
                    && self.advance_to(start).with_start(run, gpus).is_at_limit(rival, reading) =>
            {
                StartEffect::MayCollide
            }
            // A holder also keeps its earliest start within its booking, in case it loses an earlier one elsewhere.
            Some(_) if gpus.overlaps(self.booked_for(rival)) => StartEffect::MayCollide,
            Some((_, reserved)) if contested.overlaps(if is_anywhere { usable() } else { reserved }) => {
                StartEffect::MayCollide
            }
            None if self.collects_gpus(rival)
                && (contested.overlaps(usable()) || (is_at_limit && is_own)) =>
            {
                StartEffect::Delays
            }
            Some(_) | None => StartEffect::Harmless,
        };
        rate(RuleReading::May).max(rate(RuleReading::Must))
    }

    /// Returns whether GPUs are reserved for `run` as they become free, although its start is unknown.
    fn collects_gpus(&self, run: usize) -> bool {
        let is_due = self.runs[run].queued + RESERVATION_WAIT <= self.now
            || self.is_guaranteed(run, self.count_needed(run))
            || self.is_holder(run);
        is_due && !self.waits_for_service(run)
    }

    /// Returns whether `run` could start only after the end of a deployment, which never comes.
    pub(super) fn waits_for_service(&self, run: usize) -> bool {
        let is_service = |unit: &RunningUnit| self.job(unit.run).is_service && unit.notice.is_none();
        if !self.units.iter().any(is_service) {
            return false;
        }
        let lasting = TinyCluster { bookings: Vec::new(), ..self.without(|unit| !is_service(unit)) };
        !self.is_holder(run) && !lasting.fits(run, RuleReading::May)
    }
}
