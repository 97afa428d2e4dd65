//! Applies a [`Rearrangement`]: checks all of it, and only then stops runs and stores claims.

use super::StopRequest;
use crate::command::{PlannedStop, Rearrangement, StopRule};
use crate::ids::{Fence, RunId};
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::apply::{ApplyContext, IndexUpdate};
use crate::state::claims::PreemptionClaim;
use crate::state::migration;
use crate::state::runs::Run;

impl State {
    /// Applies all stops and claims of `decision`, or returns `None` and changes nothing.
    pub(in crate::state::apply) fn rearrange(
        &mut self,
        decision: &Rearrangement,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let Rearrangement { by, stops, claims } = decision;
        let is_waiting = |id: RunId| self.run(id).is_some_and(|run| run.startable() > 0);
        let is_stopped = |id: RunId| stops.iter().any(|stop| stop.run == id);
        let is_growing = |id: RunId| stops.iter().any(|stop| stop.run == id && stop.rule == StopRule::Grow);

        // `by` is the run that gets the freed resources, and must still want them. Every stop must still be allowed. A claim is
        // for a run that waits or is stopped here, on nodes that are still ready. Earlier machine versions refuse the command.
        let is_valid = self.has_reached(migration::REARRANGEMENTS)
            && by.is_none_or(|by| is_waiting(by) || is_growing(by))
            && stops.iter().all(|stop| self.allows_stop(stop, *by))
            && claims.iter().all(|(id, places)| {
                (is_waiting(*id) || is_stopped(*id)) && self.has_ready_nodes(*id, places)
            });
        if !is_valid {
            return None;
        }

        for stop in stops {
            self.apply_stop(stop, *by, context);
        }
        for (id, places) in claims {
            let run = self.run(*id)?;
            let is_restart = is_stopped(*id);
            // A mutant is a deliberate bug that only tests switch on.
            if mutants::is(Mutant::ResizeWithoutClaim) && self.is_resizing(run) {
                continue;
            }
            let pool = run.pool;
            let claim = self.build_claim(pool, places.clone());
            self.claims.insert(*id, PreemptionClaim { is_restart, ..claim });
            context.touch(IndexUpdate::Pool(pool));
        }
        Some(())
    }

    /// Returns whether `stop` is still permitted, although other entries may have been applied since it was planned.
    fn allows_stop(&self, stop: &PlannedStop, by: Option<RunId>) -> bool {
        let Some(run) = self.run(stop.run) else { return false };
        let is_running = |fence: &Fence| {
            self.attempt(*fence)
                .is_some_and(|attempt| attempt.slot.run == stop.run && attempt.stopping.is_none())
        };
        if stop.fences.is_empty() || !stop.fences.iter().all(is_running) {
            return false;
        }

        let shares_pool = by.and_then(|by| self.run(by)).is_some_and(|by| by.pool == run.pool);
        match &stop.rule {
            StopRule::Priority | StopRule::FairShare | StopRule::Guarantee => {
                let mut attempts = stop.fences.iter().filter_map(|fence| self.attempt(*fence));
                shares_pool && (!run.is_protected() || attempts.any(|attempt| self.borrows_gpus(attempt)))
            }
            StopRule::Yield | StopRule::Move => shares_pool && !run.is_protected(),
            StopRule::Booking(name) => {
                (shares_pool || by.is_none())
                    && self.list_pool_bookings(run.pool).any(|stored| stored.booking.name == *name)
            }
            // A shrink may return quota to a run of another pool.
            StopRule::Shrink | StopRule::Grow => self.allows_resize(run, stop.rule.to_cause()),
        }
    }

    fn apply_stop(
        &mut self,
        stop: &PlannedStop,
        by: Option<RunId>,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let run = self.run(stop.run)?;
        let pool = run.pool;
        let cause = stop.rule.to_cause();
        let now = self.now;

        // A stop for a booking or for growth is no preemption by another run.
        let reason = self.describe_stop(run, &stop.rule, by);
        let by = if matches!(cause, StopCause::Booked | StopCause::Growing) { None } else { by };
        let request = StopRequest { by, ..StopRequest::new(cause).with_reason(reason) };
        self.stop_attempts(&stop.fences, &request, context);

        if matches!(cause, StopCause::Preempted | StopCause::Relocated) {
            self.pools.get_mut(&pool)?.preempted = now;
        }
        if cause.is_resize() {
            self.runs.get_mut(stop.run)?.elastic_mut()?.record_resize(now);
            context.touch(IndexUpdate::Run(stop.run));
        }
        context.touch(IndexUpdate::Pool(pool));
        Some(())
    }

    /// Names the rule by which `run` is stopped, and the run, team or booking that this serves.
    /// `by` is the run that gets the resources. The text is shown to the stopped run's owner, so it names nothing of another
    /// workspace.
    fn describe_stop(&self, run: &Run, rule: &StopRule, by: Option<RunId>) -> String {
        let served = match by.and_then(|by| self.run(by)) {
            Some(by) if by.workspace == run.workspace => format!("run {}", by.name),
            Some(_) => "a run of another workspace".to_owned(),
            None => "another run".to_owned(),
        };

        // Only the rules within one pool name a team, so it is always of the same workspace.
        let team = match by.map_or("", |by| self.charged_team(by)) {
            "" => "the runs without a team".to_owned(),
            team => format!("team {team}"),
        };

        match rule {
            StopRule::Priority => format!("preempted by {served}, which is in a higher priority band"),
            StopRule::FairShare => format!("preempted by {served}, for the fair share of {team}"),
            StopRule::Guarantee => format!("preempted by {served}, which is within the guarantee of {team}"),
            StopRule::Booking(name) => {
                let stored = self.find_booking(self.workspace_name(run.workspace), name);
                if stored.is_some_and(|stored| stored.booking.is_maintenance()) {
                    format!("stopped for maintenance (booking {name})")
                } else if by.is_some() {
                    format!("stopped for booking {name}, whose resources {served} needs")
                } else {
                    format!("stopped for booking {name}")
                }
            }
            StopRule::Yield => format!("gave its turn to {served} at a checkpoint (`yield_after`)"),
            StopRule::Move => format!("moved to make room for {served} (`defragment`)"),
            StopRule::Shrink => format!("stopped to give borrowed instances back for {served}"),
            StopRule::Grow => "stopped because it restarts with more instances".to_owned(),
        }
    }
}
