//! Quarantines a node if runs fail there but succeed elsewhere.
//!
//! There are two kinds of evidence. A high [rate of failures](crate::state::failures) takes long to establish, and leads
//! to a long quarantine. A streak of failures leads quickly to a short one.
//!
//! A broken program fails on every node, and a flaky one also fails where it has succeeded, so neither counts against a
//! node. The evidence is reviewed whenever an attempt of an affected run ends. Since users' programs can trigger a
//! quarantine, it is temporary, and covers at most a third of a pool.

use super::{ApplyContext, State};
use crate::access::principal;
use crate::ids::{FNV_OFFSET, NodeId, RunId, Slot, fnv1a};
use crate::message::{End, Report};
use crate::mutants::{self, Mutant};
use crate::state::failures::{AttemptOutcome, FailingNode, OutcomeKind, QuarantineEvidence};
use crate::state::migration;
use crate::state::nodes::Node;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The number of elements that must fail on a node, with no success between them, to form a streak.
const FAILURES: usize = 3;
/// The maximum number of failures that are stored for a node, and of failing nodes that are stored for a run.
const REMEMBERED: usize = 32;
/// The length of the first quarantine. It doubles with each further one, up to about a day, until an attempt succeeds on
/// the node.
const FIRST_QUARANTINE: Millis = Millis::seconds(300);
const DOUBLINGS: u32 = 8;
/// The length, in days, of a quarantine for a high rate of failures.
const LONG_QUARANTINE_DAYS: u64 = 7;
/// The number of leading elements of an array that count towards the failure rate, so that one array does not crowd out
/// all other runs.
const COUNTED_ELEMENTS: u32 = 16;
/// The maximum number of nodes of a gang whose outcome counts. The failure of a gang on more nodes is too little
/// evidence about any one of them.
const LARGEST_GANG: usize = 256;

impl State {
    /// Returns the time at which the quarantine of `node` ends, or `None` if the node is not quarantined.
    pub fn set_aside_until(&self, node: NodeId) -> Option<Millis> {
        self.failing.get(&node)?.until
    }

    /// Returns the evidence for which `node` is quarantined for its rate of failures, or `None` if it has no such
    /// quarantine.
    pub fn quarantine_evidence(&self, node: NodeId) -> Option<&QuarantineEvidence> {
        self.failing.get(&node)?.evidence.as_deref()
    }

    /// Adds the outcome of the attempt that `report` ends to its pool's recent outcomes, from which failure rates are computed.
    /// Returns the nodes that now need a review: those of the attempt or its gang, if it failed or stalled. Returns `None`
    /// after a success, and if the outcome does not count.
    pub(super) fn record_outcome(&mut self, report: &Report) -> Option<Vec<NodeId>> {
        // Older logs replay without failure rates.
        if !self.has_reached(migration::FAILURE_RATES) {
            return None;
        }
        let attempt = self.attempt(report.fence)?;
        let slot = attempt.slot;
        let run = self.run(slot.run)?;

        let element = match run.gang() {
            // A gang has one outcome, stored under element 0. It is that of the first member to end, when all are still placed.
            Some(_) if run.elements.counts().placed == run.elements.count() => 0,
            // Only the first elements of an array count, so that one array does not crowd out all other runs.
            None if slot.element < COUNTED_ELEMENTS => slot.element,
            Some(_) | None => return None,
        };

        // An end that has nothing to do with the node, such as a time limit or a preemption, has no kind.
        let kind = self.outcome_kind(attempt, report)?;
        let nodes: BTreeSet<NodeId> =
            self.gang_members(report.fence).map(|(_, member)| member.node).collect();
        // The failure of a very large gang says too little about any one of its nodes.
        if nodes.len() > LARGEST_GANG {
            return None;
        }

        // Failures with the same root run, such as the trials of a sweep, count as one incident. Owners are only compared, so a
        // hash of the name is enough.
        let outcome = AttemptOutcome {
            slot: Slot { element, ..slot },
            root: self.trees.ancestors(slot.run).last().unwrap_or(slot.run),
            owner: fnv1a(FNV_OFFSET, principal::user_of(self.owner(slot.run)).as_bytes()),
            size: nodes.len() as u32,
            nodes: nodes.into_iter().collect(),
            kind,
            ended: self.wall,
        };
        let suspects = if kind == OutcomeKind::Succeeded { None } else { Some(outcome.nodes.clone()) };

        let pool = run.pool;
        let pool_size = self.pool(pool)?.nodes;
        if !self.outcomes.contains(&pool) {
            self.outcomes.insert(pool, Default::default());
        }
        self.outcomes.get_mut(&pool)?.add(outcome, pool_size);
        suspects
    }

    /// Classifies the end of `attempt`. Returns `None` if the cause is unrelated to the node, such as a time limit or a
    /// preemption.
    fn outcome_kind(&self, attempt: &Attempt, report: &Report) -> Option<OutcomeKind> {
        if report.end == End::Succeeded {
            return Some(OutcomeKind::Succeeded);
        }
        if self.stalled_since(report.fence).is_some() {
            return Some(OutcomeKind::Stalled);
        }

        // A fault that the node has reported keeps runs away while it lasts, and must not count once it is repaired.
        if self.has_reached(migration::GPU_FAILURES)
            && matches!(report.end, End::System { .. })
            && self.health_problem(attempt.node).is_some()
        {
            return None;
        }

        let has_failed = matches!(
            report.end,
            End::Exited { .. } | End::Signaled { out_of_memory: false, .. } | End::System { .. }
        );
        if !has_failed || attempt.stopping.is_some() || self.is_refused_start(attempt.node, report) {
            return None;
        }
        Some(OutcomeKind::Failed)
    }

    /// Quarantines a node if unrelated runs fail or stall there far more often than elsewhere.
    pub(super) fn review_failure_rate(&mut self, id: NodeId, context: &mut ApplyContext<'_>) -> Option<()> {
        let pool = self.node(id)?.pool;
        let name = |run: RunId| self.run(run).map_or_else(|| run.to_string(), |run| run.name.to_string());
        let evidence = self.outcomes.get(&pool)?.evidence_against(id, &name)?;

        // An already quarantined node needs no `may_quarantine` check, because its short quarantine is only being
        // extended.
        if self.set_aside_until(id).is_none() && !self.may_quarantine(id) {
            return None;
        }

        let reason = if self.is_own_machine(id) {
            format!("quarantined for {LONG_QUARANTINE_DAYS} days: {evidence}")
        } else {
            format!("quarantined until it is replaced: {evidence}")
        };
        self.cordon(id, false, &reason, context);
        self.notify_quarantine(id, &reason);

        // These failures are attributed to this node, so they must not count against the other nodes of the same gangs.
        self.outcomes.get_mut(&pool)?.forget(id);
        let until = Some(self.now.after(Millis::seconds(LONG_QUARANTINE_DAYS * 86_400)));
        self.failing
            .insert(id, FailingNode { until, evidence: Some(Box::new(evidence)), ..FailingNode::default() });
        Some(())
    }

    /// Returns the maximum number of nodes that may be quarantined at once in the pool of the node `id`.
    fn max_quarantined(&self, id: NodeId) -> usize {
        let in_pool =
            self.node(id).and_then(|node| self.pool(node.pool)).map_or(0, |pool| pool.nodes as usize);
        (in_pool / 3).clamp(1, REMEMBERED - 1)
    }

    /// Returns `true` if the node `id` is ready, and its pool can spare it.
    fn may_quarantine(&self, id: NodeId) -> bool {
        let Some(node) = self.node(id).filter(|node| node.is_ready()) else { return false };
        let is_of_pool = |other: NodeId| self.nodes.get(&other).is_some_and(|other| other.pool == node.pool);
        let is_quarantined =
            |(other, failing): &(NodeId, &FailingNode)| failing.until.is_some() && is_of_pool(*other);
        let is_other_ready = |(other_id, other): (NodeId, &Node)| {
            other_id != id && other.pool == node.pool && other.is_ready()
        };

        self.failing.iter().filter(is_quarantined).count() < self.max_quarantined(id)
            && self.nodes().any(is_other_ready)
            && !mutants::is(Mutant::KeepBadNode)
    }

    /// Updates the failure streaks and quarantines when `attempt` ends. `reported` is `None` if the attempt was lost or
    /// never started.
    pub(super) fn update_quarantines(
        &mut self,
        attempt: &Attempt,
        reported: Option<&End>,
        context: &mut ApplyContext<'_>,
    ) {
        if !self.has_reached(migration::PAST_ATTEMPTS) {
            return;
        }

        match reported {
            Some(End::Succeeded) => self.note_success(attempt, context),
            Some(End::Stopped | End::GivenBack { .. }) => {}
            // The broken GPU is out of service, so the node is not suspect. A suspect node would get an array's fresh
            // elements first, and each of those could break GPUs before any reached its bound.
            Some(End::System { .. })
                if self.has_reached(migration::GPU_FAILURES)
                    && self.describe_broken_gpu(attempt).is_some() => {}
            // The next attempt of a stalled run should try another node.
            Some(End::Stalled { .. }) => self.avoid_node(attempt),
            Some(_) if attempt.stopping.is_none() => self.note_failure(attempt),
            Some(_) | None => {}
        }

        // This end may be new evidence for or against every node on which the run has failed.
        let failed_on = self.runs.get(attempt.slot.run).and_then(|run| run.failed_on().cloned());
        for node in failed_on.into_iter().flatten() {
            self.review_quarantine(node, context);
        }
    }

    fn note_success(&mut self, attempt: &Attempt, context: &mut ApplyContext<'_>) {
        if let Some(extras) = self.runs.get_mut(attempt.slot.run).and_then(|run| run.terms.as_mut()) {
            let past = &mut extras.past;
            let had_failed = past.failed_on.remove(&attempt.node);
            past.own_failures += u32::from(had_failed);
            past.works_elsewhere = !past.failed_on.is_empty() && (past.works_elsewhere || !had_failed);
        }

        // A success ends a streak of failures, but does not lift a quarantine for a high failure rate.
        if self.quarantine_evidence(attempt.node).is_none()
            && self.failing.remove(&attempt.node).is_some_and(|failing| failing.until.is_some())
        {
            self.lift_quarantine(attempt.node, context);
        }
    }

    fn avoid_node(&mut self, attempt: &Attempt) {
        let Some(run) = self.runs.get_mut(attempt.slot.run) else { return };
        let failed_on = &mut run.terms.get_or_insert_default().past.failed_on;
        failed_on.retain(|node| self.nodes.contains(node));
        if failed_on.len() < REMEMBERED {
            failed_on.insert(attempt.node);
        }
    }

    fn note_failure(&mut self, attempt: &Attempt) {
        self.avoid_node(attempt);

        // The members of a gang fail together, so their failure does not show which node is at fault.
        if self.run(attempt.slot.run).is_none_or(|run| run.gang().is_some()) {
            return;
        }

        let mut failing = self.failing.remove(&attempt.node).unwrap_or_default();
        failing.failures.retain(|(slot, _)| *slot != attempt.slot);
        if failing.failures.len() >= REMEMBERED {
            // Drop a failure from the middle. The oldest failures matter, because their runs are the first to succeed
            // elsewhere.
            failing.failures.remove(REMEMBERED / 2);
        }
        failing.failures.push((attempt.slot, self.now.since(attempt.placed)));
        self.failing.insert(attempt.node, failing);
    }

    /// Starts or ends the quarantine of a node according to the current evidence.
    fn review_quarantine(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let Some(failing) = self.failing.get(&id).filter(|failing| failing.evidence.is_none()) else {
            return;
        };

        let max = self.max_quarantined(id);
        let counts = |(slot, lasted): &&(Slot, Millis)| {
            self.works_elsewhere(slot.run, *lasted, max) || mutants::is(Mutant::BlameAnyNode)
        };
        let evidence: Vec<Slot> =
            failing.failures.iter().filter(counts).map(|(slot, _)| *slot).take(FAILURES).collect();

        if evidence.len() < FAILURES {
            if failing.until.is_some() {
                self.lift_quarantine(id, context);
            }
            return;
        }
        if self.may_quarantine(id) {
            self.quarantine(id, &evidence, context);
        }
    }

    /// Returns `true` if `run` has failed on at most `max` nodes, and has either succeeded on another node or been
    /// running there for twice the time `lasted`.
    fn works_elsewhere(&self, run: RunId, lasted: Millis, max: usize) -> bool {
        let Some(run) = self.runs.get(run) else { return false };
        let Some(past) = run.terms.as_ref().map(|extras| &extras.past) else { return false };
        let is_flaky = u64::from(past.own_failures) * 100 > run.elements.counts().completed.into();
        let outlasts = |other: &Attempt| {
            !past.failed_on.contains(&other.node) && self.now.since(other.placed) > lasted.after(lasted)
        };

        // A single-element run counts as evidence only once it has succeeded, because its next attempt may just be
        // slower to start.
        let mut running = run.elements.placed().filter_map(|(_, fence)| self.attempts.get(&fence));
        !is_flaky
            && past.failed_on.len() <= max
            && (past.works_elsewhere || (run.elements.count() > 1 && running.any(outlasts)))
    }

    fn quarantine(&mut self, id: NodeId, evidence: &[Slot], context: &mut ApplyContext<'_>) {
        let name = |slot: &Slot| {
            let run = self.runs.get(slot.run)?;
            let index = if run.elements.count() > 1 { format!("[{}]", slot.element) } else { String::new() };
            Some(format!("{}{index}", run.name))
        };
        let names: Vec<String> = evidence.iter().filter_map(name).collect();

        let times = self.failing.get(&id).map_or(0, |failing| failing.times);
        let pause = Millis(FIRST_QUARANTINE.0 << times.min(DOUBLINGS));
        let verb = if self.has_reached(migration::QUARANTINE_REASON) { "quarantined" } else { "set aside" };
        let reason = format!(
            "{verb} for {} minutes: {} failed here, while their runs work on other nodes",
            pause.0 / 60_000,
            names.join(", ")
        );

        self.cordon(id, false, &reason, context);
        if let Some(failing) = self.failing.get_mut(&id) {
            failing.times = times.saturating_add(1);
            failing.until = Some(self.now.after(pause));
        }
    }

    /// Ends an expired quarantine. After a streak, one more failure quarantines the node again.
    pub(super) fn end_expired_quarantine(
        &mut self,
        id: NodeId,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        self.set_aside_until(id).filter(|until| *until <= self.now)?;
        let FailingNode { failures, .. } = self.failing.get_mut(&id)?;
        failures.drain(..failures.len().saturating_sub(FAILURES - 1));
        self.lift_quarantine(id, context);
        Some(())
    }

    fn lift_quarantine(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        self.end_cordon(id, context);
        self.cordon_with_pool(id, context);
    }
}
