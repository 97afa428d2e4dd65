//! Applies the stops of runs that are displaced by a booking or by another run, and records what later decisions need
//! to know about a run: whether it has a checkpoint, how long it has run, and how long it may still run.

use super::client::CommandReply;
use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::ids::{Fence, PoolId, RunId};
use crate::message::{End, StopCause};
use crate::state::migration;
use crate::state::runs::{Attempt, RunExtras, find_service_level};
use crate::time::Millis;

impl State {
    /// Stops the attempts `victims` together with the other members of their gangs. `by` is the run that gets their resources,
    /// or `None` if a booking does. Returns `None` if the planner's decision no longer fits.
    pub(super) fn displace(
        &mut self,
        by: Option<RunId>,
        victims: &[Fence],
        cause: StopCause,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let find_running = |fence: &Fence| self.attempt(*fence).filter(|attempt| attempt.stopping.is_none());
        let runs =
            || victims.iter().filter_map(find_running).filter_map(|attempt| self.run(attempt.slot.run));
        // If all victims have ended or are stopping already, there is nothing to do.
        let pool = runs().next()?.pool;

        let is_valid = match by {
            // A client may have deleted the booking since this was planned.
            None => self.list_pool_bookings(pool).next().is_some(),
            // The run must still wait, and every victim must still be running and not protected from preemption.
            Some(by) => {
                self.run(by)?.startable() > 0
                    && runs().filter(|run| !run.is_protected()).count() == victims.len()
            }
        };
        // Machine versions before bookings refuse this command.
        if !is_valid || !self.has_reached(migration::BOOKINGS) {
            return None;
        }

        let running: Vec<Fence> = victims.iter().copied().filter(|fence| self.is_running(*fence)).collect();
        self.stop_attempts(&running, &StopRequest { by, ..StopRequest::new(cause) }, context);
        // Moving a run starts the pool's cooldown between preemptions.
        if cause == StopCause::Relocated {
            self.pools.get_mut(&pool)?.preempted = self.now;
        }
        Some(())
    }

    /// Records that an element has shown that it loads its checkpoint, and removes its yields and moves from its count of
    /// preemptions.
    pub(super) fn confirm_progress(&mut self, fence: Fence, context: &mut ApplyContext<'_>) -> CommandReply {
        if self.has_reached(migration::OFFERS)
            && let Some(id) = self.attempt(fence).map(|attempt| attempt.slot.run)
        {
            self.change_extras(id, &|extras| extras.has_resumed = true, context);
            context.touch(IndexUpdate::Run(id));
        }

        for fence in self.gang_members(fence).map(|(member, _)| member).collect::<Vec<_>>() {
            if let Some(tries) = self.attempts.get_mut(&fence).map(|attempt| &mut attempt.tries) {
                tries.earlier = tries.earlier.saturating_add(std::mem::take(&mut tries.yielded).into());
            }
        }
        Ok(Outcome::Done)
    }

    /// Applies `change` to the `RunExtras` of the run `id`, and updates the index if that changes its demand or rank.
    pub(super) fn change_extras(
        &mut self,
        id: RunId,
        change: &dyn Fn(&mut RunExtras),
        context: &mut ApplyContext<'_>,
    ) {
        let Some(run) = self.runs.get_mut(id) else { return };

        let before = run.demand();
        let ranking = run.find_ranking_time();
        change(run.terms.get_or_insert_default());
        if run.demand() != before || run.find_ranking_time() != ranking {
            context.touch(IndexUpdate::Settings(id, before));
        }
    }

    /// Records that a run has stored a checkpoint, so that it may now cross a booking, yield or move.
    pub(super) fn on_checkpoint_stored(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        if !self.has_reached(migration::BOOKINGS) {
            return;
        }
        let Some(run) = self.run(id) else { return };

        let options = self.pool_options.get(&run.pool);
        let may_yield = options.is_some_and(|options| options.yield_after.is_some() || options.defragments);
        if may_yield || self.is_known_to_resume(id) {
            context.touch(IndexUpdate::Saved(run.pool));
        }

        // Unless the job says otherwise, a run that can be interrupted and has a checkpoint may cross bookings.
        let choice = self.settings(id).and_then(|settings| settings.crosses_bookings);
        if choice.is_none() && !self.starts_once(id) && !run.is_protected() && !run.may_cross_bookings() {
            self.change_extras(id, &|extras| extras.may_cross_bookings = true, context);
        }
    }

    /// Adds the time of an attempt that has ended to its run's service: the time that the run has had so far. A run yields its
    /// place only to runs that have had less. An attempt that ended by itself teaches the pool a run time instead.
    pub(super) fn count_service(&mut self, attempt: &Attempt, end: &End, context: &mut ApplyContext<'_>) {
        let id = attempt.slot.run;
        let now = self.now;
        let Some(run) = self.run(id) else { return };

        // A gang's time counts once, with its first member.
        if run.gang().is_some() && attempt.slot.element != 0 {
            return;
        }

        // The time slice is how long a run executes before it may have to yield. A run that has moved falls back on that of the
        // pool it was submitted to, except in older logs. Without a slice or predictions, nothing reads the service.
        let find_time_slice = |pool| self.pool_options.get(&pool)?.yield_after;
        let home = if self.has_reached(migration::LASTING_GUEST_RECORDS) { self.home_pool(id) } else { None };
        let time_slice = find_time_slice(run.pool).or_else(|| find_time_slice(home?));
        if time_slice.is_none() && !self.learns_run_times(run.pool) {
            return;
        }

        // An attempt that ended by itself shows how long the whole run takes.
        let ran = now.since(attempt.placed);
        let earlier = run.service();
        if attempt.stopping.is_none() && matches!(end, End::Succeeded | End::Exited { .. } | End::TimedOut) {
            return self.learn_run_time(id, earlier.served.after(ran));
        }

        // The elements of an array are interrupted individually, so the run records their mean service time.
        let served = earlier.served.after(Millis(ran.0 / u64::from(run.elements.count() / run.members())));
        let change = |extras: &mut RunExtras| {
            extras.service.served = served;
            // The level rises each time that the service doubles, so long runs change places ever more rarely.
            extras.service.level = time_slice.map_or(0, |slice| find_service_level(served, slice));
            if attempt.stopping == Some(StopCause::Yielded) {
                extras.service.yielded_at.get_or_insert(now);
            }
            // A run takes at least as long as it has already run.
            extras.predicted_time = extras.predicted_time.map(|predicted| predicted.max(served));
        };
        self.change_extras(id, &change, context);
    }

    /// Ranks the runs of a pool again, because `short_first` has changed. Ended runs are included, since they can be retried.
    pub(super) fn rank_runs_again(&mut self, pool: PoolId, context: &mut ApplyContext<'_>) {
        let runs = Vec::from_iter(self.runs.iter().filter(|(_, run)| run.pool == pool).map(|(id, _)| id));
        for id in runs {
            self.set_ranking_time(id);
        }
        context.touch(IndexUpdate::Order(pool));
    }

    /// Drops the predictions of a pool's runs, because the pool no longer backfills by them.
    pub(super) fn drop_predictions(&mut self, pool: PoolId, context: &mut ApplyContext<'_>) {
        let is_predicted = |extras: &RunExtras| extras.predicted_time.is_some();
        let runs = self
            .runs
            .iter()
            .filter(|(_, run)| run.pool == pool && run.terms.as_deref().is_some_and(is_predicted));
        let runs: Vec<RunId> = runs.map(|(id, _)| id).collect();

        for id in &runs {
            if let Some(extras) = self.runs.get_mut(*id).and_then(|run| run.terms.as_mut()) {
                extras.predicted_time = None;
            }
        }
        context.touch(IndexUpdate::Order(pool));
    }
}
