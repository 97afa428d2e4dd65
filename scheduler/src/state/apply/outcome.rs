//! Applies the end of an attempt to its element and its run.

mod single_start;

use super::{ApplyContext, IndexUpdate, State, attempt_numbers};
use crate::event::{Ending, What, requeue_reason};
use crate::ids::{Fence, RunId};
use crate::limits::agreed;
use crate::message::{End, Report, StopCause};
use crate::mutants::{self, Mutant};
use crate::state::elements::{ElementState, Tries};
use crate::state::migration;
use crate::state::nodes::{Draining, NodePhase};
use crate::state::runs::{Attempt, Run};
use crate::state::stalls::StallStop;
use crate::time::Millis;

/// The decision on whether an element whose attempt has ended also ends, or is queued again.
pub(super) enum AttemptVerdict {
    Ended(Ending),
    Requeued(Tries),
}

/// Decides whether the element of `attempt` ends or is queued again.
///
/// Each kind of failure has its own limit. A failure of the program uses up one of the run's retries. Failures of the
/// system and evictions have fixed limits. A preempted or drained element is always queued again, and so is one that an
/// unhealthy machine has refused, or that a worker has given back. For a stalled element, its stall rule decides.
///
/// `stop` is the decision of the stall rule that stopped the attempt, if one did. `is_refused` says that an unhealthy machine
/// never started it.
fn verdict(
    run: &Run,
    attempt: &Attempt,
    end: &End,
    stop: Option<&StallStop>,
    is_refused: bool,
    state: &State,
) -> AttemptVerdict {
    let canceled = (run.cancel_requested || attempt.stopping == Some(StopCause::Canceled))
        && !mutants::is(Mutant::RequeueCanceled);
    // These count the element's attempts by how they ended. `earlier` has those that count against no limit.
    let Tries { user, system, evicted, preempted, earlier, stalled, yielded } = attempt.tries;
    let tries = attempt.tries;
    let requeue_for_free = || AttemptVerdict::Requeued(Tries { earlier: earlier.saturating_add(1), ..tries });

    match (end, attempt.stopping) {
        (End::Succeeded, _) => AttemptVerdict::Ended(Ending::Completed),
        _ if canceled => AttemptVerdict::Ended(Ending::Canceled),

        // If the attempt was requested to stop, the cause of that request decides.
        (_, Some(StopCause::Evicted))
            if evicted < agreed::EVICTIONS && !mutants::is(Mutant::BlameEvicted) =>
        {
            AttemptVerdict::Requeued(Tries { evicted: evicted + 1, ..tries })
        }
        (_, Some(StopCause::Preempted)) => {
            AttemptVerdict::Requeued(Tries { preempted: preempted.saturating_add(1), ..tries })
        }
        (_, Some(StopCause::Yielded | StopCause::Relocated)) => {
            AttemptVerdict::Requeued(Tries { yielded: yielded.saturating_add(1), ..tries })
        }
        (_, Some(StopCause::Booked | StopCause::Growing | StopCause::Shrinking | StopCause::Economizing)) => {
            requeue_for_free()
        }
        // These are free too, but older logs replay without counting them in the attempt's number.
        (_, Some(StopCause::Postponed | StopCause::Drained | StopCause::Capped | StopCause::NodeLeaving)) => {
            let earlier = earlier.saturating_add(u32::from(state.has_reached(migration::PAST_ATTEMPTS)));
            AttemptVerdict::Requeued(Tries { earlier, ..tries })
        }
        (_, Some(StopCause::Stalled)) if stop.is_some_and(|stop| stop.restarts) => {
            AttemptVerdict::Requeued(Tries { stalled: stalled.saturating_add(1), ..tries })
        }
        (_, Some(StopCause::Stalled)) | (End::Stalled { .. }, _) => AttemptVerdict::Ended(Ending::Failed),

        // Otherwise the way in which the attempt ended decides.
        _ if is_refused => requeue_for_free(),
        (End::GivenBack { .. }, _) => requeue_for_free(),
        // A stop that nobody requested, or an eviction beyond its limit, is a failure of the system.
        (End::Stopped | End::System { .. }, _) if system + 1 < agreed::SYSTEM_TRIES => {
            AttemptVerdict::Requeued(Tries { system: system + 1, ..tries })
        }
        (End::Stopped | End::System { .. }, _) => AttemptVerdict::Ended(Ending::Failed),
        (End::Exited { .. } | End::Signaled { .. } | End::TimedOut, _)
            if user < run.retries || mutants::is(Mutant::RetryForever) =>
        {
            AttemptVerdict::Requeued(Tries { user: user.saturating_add(1), ..tries })
        }
        (End::Exited { .. } | End::Signaled { .. } | End::TimedOut | End::CannotStart { .. }, _) => {
            AttemptVerdict::Ended(Ending::Failed)
        }
    }
}

/// The way in which the end of an attempt became known.
#[derive(Clone, Copy)]
enum EndSource<'a> {
    Reported(&'a Report),
    Lost(&'a str),
}

impl State {
    /// Accepts the report on an attempt's end. Elements get results only here.
    pub(super) fn accept_report(&mut self, report: &Report, context: &mut ApplyContext<'_>) {
        // An attempt that was stopped for a stall ends as stalled, unless it succeeded after all.
        let stop = if report.end == End::Succeeded { None } else { self.stall_stop(report.fence) };
        let stalled =
            stop.map(|stop| Report { end: End::Stalled { reason: stop.reason.clone() }, ..report.clone() });
        let report = stalled.as_ref().unwrap_or(report);

        let failure = self.review_gpu_failure(report);
        let report = failure.as_ref().map_or(report, |failure| &failure.report);

        self.finish_attempt(report.fence, &report.end, EndSource::Reported(report), context);
        if let Some(run) = failure.and_then(|failure| failure.suspect) {
            self.hold_suspect(run, context);
        }
    }

    /// Ends an attempt from which no report will come.
    pub(super) fn attempt_lost(&mut self, fence: Fence, reason: &str, context: &mut ApplyContext<'_>) {
        let end = End::System { reason: reason.to_owned() };
        self.finish_attempt(fence, &end, EndSource::Lost(reason), context);
    }

    /// Ends an attempt that was killed along with its agent, through its own fault. This uses up one of the run's retries.
    pub(super) fn fail_killed_attempt(
        &mut self,
        fence: Fence,
        end: End,
        reason: &str,
        context: &mut ApplyContext<'_>,
    ) {
        self.finish_attempt(fence, &end, EndSource::Lost(reason), context);
    }

    /// Removes an attempt that has ended, accounts for it, and ends or requeues its element.
    /// `source` says whether an agent has reported the end, or the attempt was lost.
    fn finish_attempt(
        &mut self,
        fence: Fence,
        end: &End,
        source: EndSource<'_>,
        context: &mut ApplyContext<'_>,
    ) {
        // These steps need the attempt, so they come before its removal. They yield the cost of its work since its last
        // checkpoint, the stall rule's decision to stop it, and the nodes that its failure casts doubt on.
        let unsaved_cost = self.bill_attempt(fence);
        let stop = self.stall_stop(fence).cloned();
        let suspect_nodes = match source {
            EndSource::Reported(report) => self.record_outcome(report).unwrap_or_default(),
            EndSource::Lost(_) => Vec::new(),
        };
        self.close_stalls(fence, context);
        let Some(attempt) = self.remove_attempt(fence, context) else { return };

        // Record the work that is lost, and what the attempt shows about run times.
        let is_interrupted =
            matches!(end, End::Stopped | End::System { .. } | End::GivenBack { .. } | End::Stalled { .. })
                && attempt.stopping != Some(StopCause::Canceled);
        if is_interrupted && let Some(unsaved_cost) = unsaved_cost {
            self.lose_work(&attempt, unsaved_cost);
        }
        if *end == End::Succeeded {
            self.record_run_time(&attempt);
        }
        self.count_service(&attempt, end, context);
        // A saving from moving to another VM ends with the attempt. An owner whose run exceeded its expected time gets a
        // penalty.
        self.end_merge_saving(&attempt);
        self.record_overrun(&attempt, context);

        // Decide what becomes of the element. The rules of its run and of its gang can overrule the first verdict.
        let slot = attempt.slot;
        let Some(run) = self.runs.get(slot.run) else { return };
        // A start that an unhealthy machine refused has not executed, so even a run that may start only once is queued again.
        let is_refused =
            matches!(source, EndSource::Reported(report) if self.is_refused_start(attempt.node, report));
        let verdict = verdict(run, &attempt, end, stop.as_ref(), is_refused, self);
        let verdict = if is_refused { verdict } else { self.forbid_second_start(&attempt, verdict) };
        let verdict =
            if run.gang().is_some() { self.settle_gang_member(slot, verdict, context) } else { verdict };
        match verdict {
            AttemptVerdict::Ended(ending) => self.end_element(&attempt, ending, source, context),
            AttemptVerdict::Requeued(_)
                if matches!(source, EndSource::Lost(_)) && mutants::is(Mutant::LoseElement) => {}
            AttemptVerdict::Requeued(tries) => self.requeue_element(&attempt, fence, tries, source, context),
        }

        // Review what the end shows about the gang and the nodes.
        self.review_gang_stall(slot.run, context);
        for node in suspect_nodes {
            self.review_failure_rate(node, context);
        }
        // A lost attempt, or one that never started, says nothing about failures on its node.
        let is_evidence = matches!(source, EndSource::Reported(_)) && !is_refused;
        self.update_quarantines(&attempt, is_evidence.then_some(end), context);

        context.touch(IndexUpdate::Run(slot.run));
        self.close_if_over(slot.run, context);
    }

    /// Ends the element of `attempt` for good, and tells history how: with the agent's report, or without one if it was lost.
    fn end_element(
        &mut self,
        attempt: &Attempt,
        ending: Ending,
        source: EndSource<'_>,
        context: &mut ApplyContext<'_>,
    ) {
        let slot = attempt.slot;
        // Older logs replay without either: numbering restarted after a retry, and a completed member lost its checkpoint.
        let keeps_numbering = self.has_reached(migration::PAST_ATTEMPTS);
        let keeps_gang_saves = self.has_reached(migration::LASTING_CHECKPOINTS);
        let Some(run) = self.runs.get_mut(slot.run) else { return };

        run.elements.end(slot.element, ending);
        if keeps_numbering {
            attempt_numbers::note_end(run, slot.element, ending, attempt.tries.next_attempt());
        }

        // A completed element never resumes, unless its gang restarts. History still keeps its checkpoint for users.
        let may_start_again = run.gang().is_some() && keeps_gang_saves;
        if ending == Ending::Completed
            && !may_start_again
            && let Some(extras) = run.terms.as_mut()
        {
            extras.checkpoints.remove(&slot.element);
        }

        context.event(match source {
            EndSource::Reported(report) => What::Ended {
                slot,
                node: attempt.node,
                attempt: attempt.tries.next_attempt(),
                ending,
                report: Box::new(report.clone()),
            },
            EndSource::Lost(_) if ending == Ending::Canceled => {
                What::Canceled { run: slot.run, from: slot.element, to: slot.element + 1 }
            }
            EndSource::Lost(reason) => What::Abandoned { slot, reason: reason.to_owned() },
        });
    }

    /// Queues the element of the ended `attempt` again, with the attempt counts `tries`, and tells history why.
    fn requeue_element(
        &mut self,
        attempt: &Attempt,
        fence: Fence,
        tries: Tries,
        source: EndSource<'_>,
        context: &mut ApplyContext<'_>,
    ) {
        let slot = attempt.slot;
        let Some(run) = self.runs.get_mut(slot.run) else { return };
        run.elements.requeue(slot.element, tries);
        // The run's wait starts anew. A mutant is a deliberate bug that only tests switch on.
        if !mutants::is(Mutant::KeepWaiting) {
            run.waits_since = self.now;
        }

        let (reason, report) = match source {
            EndSource::Reported(report) => (
                requeue_reason::write(&report.end, self.find_recorded_cause(attempt)),
                Some(Box::new(report.clone())),
            ),
            EndSource::Lost(reason) => (reason.to_owned(), None),
        };
        context.event(What::Requeued { slot, fence, reason, report });

        // If this was the last member of a gang to stop, the gang may start again, and an elastic one does so from its minimum.
        self.end_gang_restart(slot.run);
        self.restore_min_size(slot.run, context);
        // An attempt may have been stopped so that its run can move to another pool, which can happen now.
        if attempt.stopping == Some(StopCause::Postponed) {
            self.move_postponed(slot.run, context);
        }
        self.finish_relocation(attempt, context);
    }

    /// Returns the cause that history records for a stopped attempt. Rates of eviction are estimated from history, so
    /// only the members on the evicted node count as evicted there.
    fn find_recorded_cause(&self, attempt: &Attempt) -> Option<StopCause> {
        let evicted = NodePhase::Draining { why: Draining::Evicted };
        let is_peer = self.has_reached(migration::REARRANGEMENTS)
            && attempt.stopping == Some(StopCause::Evicted)
            && self.node(attempt.node).is_some_and(|node| node.phase != evicted);
        if is_peer { Some(StopCause::GangBroken) } else { attempt.stopping }
    }

    /// Removes an attempt from the state and from its node, and returns it. Later reports with its fencing number are
    /// treated as superseded.
    fn remove_attempt(&mut self, fence: Fence, context: &mut ApplyContext<'_>) -> Option<Attempt> {
        let attempt = self.attempts.remove(&fence)?;
        debug_assert_eq!(self.element(attempt.slot), Some(ElementState::Placed(fence)));
        debug_assert!(
            self.node(attempt.node).is_some_and(|node| node.attempts.contains(&fence)),
            "the node of attempt {fence} does not list it"
        );

        // Add the attempt to the monthly totals, which older logs replay without, and take it out of the current usage.
        if self.has_reached(migration::USERS) && !mutants::is(Mutant::LoseUse) {
            self.count_usage(&attempt);
        }
        self.uncount_attempt(&attempt, context);

        if let Some(node) = self.nodes.get_mut(&attempt.node) {
            if !mutants::is(Mutant::LeakCapacity) {
                node.free = node.free.plus(&attempt.resources);
                node.gpus = return_gpus(node.gpus, &attempt);
            }
            node.attempts.remove(&fence);
            // `until` is the attempt's expected end, by which the index lists it for backfill.
            if attempt.until != Millis::NEVER {
                context.touch(IndexUpdate::End { pool: node.pool, fence, before: attempt.until });
            }
            // The node's idle time counts from the end of its last attempt.
            if node.is_ready() || node.is_cordoned() {
                node.since = self.now;
            }
            self.update_node_end(attempt.node, attempt.until);
            if !mutants::is(Mutant::IndexForgetsNode) {
                context.touch(IndexUpdate::Node(attempt.node));
            }
        }

        // Children that run on a loan from this attempt take the freed resources before any other run can.
        self.pass_to_borrowers(fence, &attempt);
        Some(attempt)
    }

    /// Removes an attempt from the usage of its workspace, team and owner, and marks dirty the pools that share a limit
    /// with it.
    fn uncount_attempt(&mut self, attempt: &Attempt, context: &mut ApplyContext<'_>) {
        let Some(run) = self.runs.get(attempt.slot.run) else { return };
        if let Some(workspace) = self.workspaces.get_mut(&run.workspace) {
            workspace.running -= u32::from(!mutants::is(Mutant::KeepRunning));
            if workspace.limits.max_running.is_some() {
                context.touch(IndexUpdate::Workspace(run.workspace));
            }
        }

        if let Some(pool) = self.pools.get(&self.find_host_pool(attempt, run)).map(|pool| &pool.settings) {
            // A quota that belongs to no workspace can hold back the runs of all of them.
            let is_per_workspace =
                self.run_quota.list_meters(pool).map(|meter| meter.scope().workspace.is_some());
            match is_per_workspace.min() {
                Some(true) => context.touch(IndexUpdate::Workspace(run.workspace)),
                Some(false) => context.touch(IndexUpdate::Quota),
                None => {}
            }
        }
        self.remove_use(attempt);
    }

    /// Records the run time of a completed attempt in its pool, as an estimate for later runs.
    fn record_run_time(&mut self, attempt: &Attempt) {
        let Some(pool) = self.runs.get(attempt.slot.run).map(|run| run.pool) else { return };
        if let Some(pool) = self.pools.get_mut(&pool) {
            pool.run_times.add(self.now.since(attempt.placed));
        }
    }

    /// Ends a run if all its elements and children have ended.
    pub(super) fn close_if_over(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        let is_over = self.runs.get(id).is_some_and(|run| run.ended.is_none() && run.elements.is_over());
        if !is_over || self.waits_for_children(id, context) {
            return;
        }
        let Some(run) = self.runs.get(id) else { return };
        let Some(ending) = run.elements.ending() else { return };
        let pool = run.pool;
        let workspace = run.workspace;
        debug_assert_eq!(self.trees.open_children(id), 0, "{id} ends before its children");

        // The run no longer waits for others, or counts as open. The runs that wait for it are settled after this command.
        self.drop_dependencies(id);
        if let Some(workspace) = self.workspaces.get_mut(&workspace) {
            workspace.open -= 1;
        }

        context.changes.closed.push(id);
        self.runs.set_ended(id, Some(self.now));
        // Older logs replay without the time of the pool's last end.
        let records_end = self.has_reached(migration::LAST_ENDS);
        if let Some(pool) = self.pools.get_mut(&pool) {
            pool.open_runs -= 1;
            if records_end {
                pool.last_end = self.now;
            }
        }

        self.notify_run_ended(id, ending, &context.changes.events);
        context.event(What::RunEnded { run: id, ending });
        // A pool that is being deleted, and the run's parent, may have waited only for this run.
        self.drop_pool_if_empty(pool, context);
        self.on_child_ended(id, context);
    }
}

fn return_gpus(gpus: crate::gpus::Gpus, attempt: &Attempt) -> crate::gpus::Gpus {
    let need = attempt.resources.gpus();
    let returned = need.and_then(|need| gpus.plus(need, attempt.devices));
    debug_assert!(returned.is_some(), "{attempt:?} returns GPUs that are free already: {gpus:?}");
    returned.unwrap_or(gpus)
}
