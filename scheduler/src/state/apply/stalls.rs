//! Applies what agents report about stalls, and the stops that rules decide.

use super::client::CommandReply;
use super::stops::StopRequest;
use super::{ApplyContext, State};
use crate::command::Outcome;
use crate::duration;
use crate::event::What;
use crate::ids::{Fence, NodeId, RunId};
use crate::message::{StopCause, ToWorker};
use crate::stall::{SpentTime, StallKind, StallReport, StallRules};
use crate::state::migration;
use crate::state::stalls::{StallStop, Standstill};
use crate::time::Millis;

impl State {
    pub(super) fn set_stalls(
        &mut self,
        workspace: &str,
        name: &str,
        rules: StallRules,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.stall_rules = rules;
        }

        for (node, _) in self.nodes().filter(|(_, node)| node.pool == id) {
            for (fence, attempt) in self.attempts_on(node) {
                context.send(node, self.stall_times(fence, attempt.slot.run));
            }
        }
        Ok(Outcome::Done)
    }

    /// Replaces the recorded stalls of the attempts on `node` with `reports`. An attempt that is stopping keeps its
    /// stall until it ends.
    pub(super) fn on_stalls_reported(
        &mut self,
        node: NodeId,
        reports: &[StallReport],
        context: &mut ApplyContext<'_>,
    ) {
        let mut changed = Vec::new();
        for fence in self.fences_on(node) {
            let Some(attempt) = self.attempt(fence).filter(|attempt| attempt.stopping.is_none()) else {
                continue;
            };

            // A parent is expected to be idle while its children are working.
            let is_excused = self.trees.open_children(attempt.slot.run) > 0;
            // Returns the time at which a reported stall of this kind began. Agents report for how long the attempt has been
            // quiet.
            let since = |kind: StallKind| {
                let report = reports.iter().find(|report| report.fence == fence && report.kind == kind)?;
                Some(self.now.since(report.quiet).max(attempt.placed))
            };
            // `NoProgress` means that progress has ceased, and `Silent` that a member of a gang has never shown any.
            let last_progress = since(StallKind::NoProgress);
            let no_progress = if is_excused { None } else { last_progress.or(since(StallKind::Silent)) };
            let reported = Standstill { no_progress, idle_gpus: since(StallKind::IdleGpus) };

            // An attempt that has never stalled needs no record.
            if reported != Standstill::default() || self.stalls.contains(&fence) {
                let mut stalls = self.stalls.remove(&fence).unwrap_or_default();
                stalls.reported = reported;
                stalls.had_advanced = last_progress.is_some();
                self.stalls.insert(fence, stalls);
                changed.push(fence);
            }
        }

        // Confirm only after all reports are stored, because a gang's stall depends on all its members.
        for fence in changed {
            self.confirm_stalls(fence, context);
        }
    }

    /// Returns the stalls that the reports on all members of the gang of `fence` have in common. `before` is what was
    /// previously confirmed.
    fn common_standstill(&self, fence: Fence, before: Standstill) -> Standstill {
        // A gang stalls when its last member does, and only if all of them have.
        let members = || self.gang_members(fence).map(|(member, _)| self.stalls.get(&member));
        let latest = |since: fn(Standstill) -> Option<Millis>| {
            members().try_fold(Millis(0), |latest, stalls| Some(latest.max(since(stalls?.reported)?)))
        };

        let quiet_since = latest(|reported| reported.no_progress);
        let no_progress = match before.no_progress {
            // The only member that produced output may have ended. That must neither end the stall nor move its start
            // earlier.
            Some(last_progress) => quiet_since.map(|since| since.max(last_progress)),
            None if members().flatten().any(|stalls| stalls.had_advanced) => quiet_since,
            None => None,
        };
        Standstill { no_progress, idle_gpus: latest(|reported| reported.idle_gpus) }
    }

    /// Starts or ends the stall of an attempt and its gang, according to the reports. A stall is confirmed once all members
    /// report it, as a lack of progress or as idle GPUs. Returns `None` if nothing changes.
    fn confirm_stalls(&mut self, fence: Fence, context: &mut ApplyContext<'_>) -> Option<()> {
        let run = self.attempt(fence).filter(|attempt| attempt.stopping.is_none())?.slot.run;
        let before = self.stalls.get(&fence)?.confirmed;
        let confirmed = self.common_standstill(fence, before);
        if confirmed == before {
            return None;
        }

        // Announce the stalls that begin now.
        if before.no_progress.is_none()
            && let Some(since) = confirmed.no_progress
        {
            self.notify_stall(run, since);
        }
        if before.idle_gpus.is_none()
            && self.has_listeners()
            && let Some(since) = confirmed.idle_gpus
        {
            let reason = format!("no load for {}", duration::format_span(self.now.since(since).0));
            self.announce_interruption(run, "run.idle_gpus", &reason);
        }

        let members: Vec<_> =
            self.gang_members(fence).map(|(member, attempt)| (member, attempt.node, attempt.saved)).collect();
        for (member, node, saved) in members {
            let Some(stalls) = self.stalls.get_mut(&member) else { continue };

            let was_stalled = stalls.confirmed.no_progress.is_some();
            let is_stalled = confirmed.no_progress.is_some();
            if was_stalled && !is_stalled {
                // The stall is over. Keep its length, in total and since the last checkpoint, for the account of the attempt's
                // time.
                let lengths = stalls.lengths(saved, self.now);
                stalls.past = lengths.total;
                stalls.past_since_save = lengths.since_save;
                stalls.resumed = self.now;
            } else if !was_stalled && is_stalled {
                // A stall begins. Tell the agent, which has a short time to capture stack traces before a rule may stop the
                // run.
                stalls.noticed = self.now;
                context.send(node, ToWorker::Stalled { fence: member });
            }
            stalls.confirmed = confirmed;
        }
        Some(())
    }

    /// Notifies webhooks and the owner of a stall, unless another element of `run` is already stalled.
    fn notify_stall(&mut self, run: RunId, since: Millis) {
        let is_of_run = |fence| self.attempt(fence).is_some_and(|attempt| attempt.slot.run == run);
        if (!self.webhooks.is_empty() || self.has_listeners())
            && !self.stalled_attempts().any(|(fence, _)| is_of_run(fence))
        {
            let reason = format!("no progress for {}", duration::format_span(self.now.since(since).0));
            self.notify_of_run(run, "run.stalled", &reason);
            self.announce_interruption(run, "run.stalled", &reason);
        }
    }

    /// Re-evaluates the stall of the gang `id` after a member has ended, because that member may have been the only one
    /// that still made progress.
    pub(super) fn review_gang_stall(&mut self, id: RunId, context: &mut ApplyContext<'_>) -> Option<()> {
        let (_, first) = self.run(id).filter(|run| run.gang().is_some())?.elements.placed().next()?;
        self.confirm_stalls(first, context)
    }

    /// Requests an attempt and its gang to stop, if a stall rule is still due.
    pub(super) fn stop_stalled(&mut self, fence: Fence, context: &mut ApplyContext<'_>) -> Option<()> {
        let stop = self.due_stop(fence, self.now)?;
        for member in self.gang_members(fence).map(|(member, _)| member).collect::<Vec<_>>() {
            if let Some(stalls) = self.stalls.get_mut(&member) {
                stalls.stop = Some(stop.clone());
            }
        }
        self.stop_attempts(&[fence], &StopRequest::new(StopCause::Stalled), context);
        Some(())
    }

    /// Returns the decision by which a stall rule is stopping the attempt `fence`. Returns `None` if there is none, or
    /// a cancel has overridden it.
    pub(super) fn stall_stop(&self, fence: Fence) -> Option<&StallStop> {
        let stop = self.stalls.get(&fence)?.stop.as_ref()?;
        (self.attempt(fence)?.stopping == Some(StopCause::Stalled)).then_some(stop)
    }

    /// Emits the time spent by an attempt that is ending to history, and removes the attempt's stalls from the state.
    pub(super) fn close_stalls(&mut self, fence: Fence, context: &mut ApplyContext<'_>) {
        let time = self.spent(fence, self.now);
        if self.has_reached(migration::STALLS)
            && time != SpentTime::default()
            && let Some(attempt) = self.attempt(fence)
        {
            context.event(What::Spent { slot: attempt.slot, fence, time });
        }
        self.stalls.remove(&fence);
    }
}
