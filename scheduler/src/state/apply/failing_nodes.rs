//! Quarantines a node if runs fail there but succeed elsewhere.
//!
//! A broken program fails on every node, and a flaky one also fails where it has succeeded, so neither counts against a
//! node. The evidence is reviewed whenever an attempt of an affected run ends. Since users' programs can trigger a
//! quarantine, it is temporary, and covers at most a third of a pool.

use super::{ApplyContext, State};
use crate::ids::{NodeId, RunId, Slot};
use crate::message::End;
use crate::mutants::{self, Mutant};
use crate::state::failures::FailingNode;
use crate::state::runs::Attempt;
use crate::time::Millis;
use crate::version;

/// This many elements must fail on a node, with no success between them.
const FAILURES: usize = 3;
/// How many failures of a node, and how many nodes of a run, are remembered.
const REMEMBERED: usize = 32;
/// The length of the first quarantine. It doubles with each further one, up to about a day, until an attempt succeeds on
/// the node.
const FIRST_QUARANTINE: Millis = Millis::seconds(300);
const DOUBLINGS: u32 = 8;

impl State {
    /// When the quarantine of a node ends; `None` if it is not quarantined.
    pub fn set_aside_until(&self, node: NodeId) -> Option<Millis> {
        self.failing.get(&node)?.until
    }

    /// Updates the evidence when an attempt ends. `reported` is `None` if the attempt was lost or never started.
    pub(super) fn update_quarantines(
        &mut self,
        attempt: &Attempt,
        reported: Option<&End>,
        context: &mut ApplyContext<'_>,
    ) {
        if self.version < version::PAST_ATTEMPTS {
            return;
        }
        match reported {
            Some(End::Succeeded) => self.note_success(attempt, context),
            Some(End::Stopped | End::GivenBack { .. }) => {}
            Some(_) if attempt.stopping.is_none() => self.note_failure(attempt),
            Some(_) | None => {}
        }
        let failed_on = self.runs.get(attempt.slot.run).and_then(|run| run.failed_on().cloned());
        for node in failed_on.into_iter().flatten() {
            self.review_quarantine(node, context);
        }
    }

    fn note_success(&mut self, attempt: &Attempt, context: &mut ApplyContext<'_>) {
        if let Some(terms) = self.runs.get_mut(attempt.slot.run).and_then(|run| run.terms.as_mut()) {
            let past = &mut terms.past;
            let had_failed = past.failed_on.remove(&attempt.node);
            past.own_failures += u32::from(had_failed);
            past.works_elsewhere = !past.failed_on.is_empty() && (past.works_elsewhere || !had_failed);
        }
        if self.failing.remove(&attempt.node).is_some_and(|failing| failing.until.is_some()) {
            self.lift_quarantine(attempt.node, context);
        }
    }

    fn note_failure(&mut self, attempt: &Attempt) {
        let Some(run) = self.runs.get_mut(attempt.slot.run) else { return };
        let failed_on = &mut run.terms.get_or_insert_default().past.failed_on;
        failed_on.retain(|node| self.nodes.contains(node));
        if failed_on.len() < REMEMBERED {
            failed_on.insert(attempt.node);
        }
        // Members of a gang fail together, whichever node is the cause.
        if run.gang().is_some() {
            return;
        }
        let mut failing = self.failing.remove(&attempt.node).unwrap_or_default();
        failing.failures.retain(|(slot, _)| *slot != attempt.slot);
        if failing.failures.len() >= REMEMBERED {
            // Drop one from the middle. The oldest failures matter, since their runs are the first to succeed elsewhere.
            failing.failures.remove(REMEMBERED / 2);
        }
        failing.failures.push((attempt.slot, self.now.since(attempt.placed)));
        self.failing.insert(attempt.node, failing);
    }

    /// Begins or ends the quarantine of a node according to the current evidence.
    fn review_quarantine(&mut self, id: NodeId, context: &mut ApplyContext<'_>) {
        let Some((node, failing)) = self.nodes.get(&id).zip(self.failing.get(&id)) else { return };
        let in_pool = self.pools.get(&node.pool).map_or(0, |pool| pool.nodes as usize);
        let most = (in_pool / 3).clamp(1, REMEMBERED - 1);
        let counts = |(slot, lasted): &&(Slot, Millis)| {
            self.works_elsewhere(slot.run, *lasted, most) || mutants::is(Mutant::BlameAnyNode)
        };
        let evidence: Vec<Slot> =
            failing.failures.iter().filter(counts).map(|(slot, _)| *slot).take(FAILURES).collect();
        if evidence.len() < FAILURES {
            if failing.until.is_some() {
                self.lift_quarantine(id, context);
            }
            return;
        }
        let is_of_pool = |other: NodeId| self.nodes.get(&other).is_some_and(|other| other.pool == node.pool);
        let is_quarantined =
            |(other, failing): &(NodeId, &FailingNode)| failing.until.is_some() && is_of_pool(*other);
        if node.is_ready()
            && self.failing.iter().filter(is_quarantined).count() < most
            && self
                .nodes
                .iter()
                .any(|(other_id, other)| other_id != id && other.pool == node.pool && other.is_ready())
            && !mutants::is(Mutant::KeepBadNode)
        {
            self.quarantine(id, &evidence, context);
        }
    }

    /// Whether a run fails on at most `most` nodes, and has succeeded on another or lasts there twice as long.
    fn works_elsewhere(&self, run: RunId, lasted: Millis, most: usize) -> bool {
        let Some(run) = self.runs.get(run) else { return false };
        let Some(past) = run.terms.as_ref().map(|terms| &terms.past) else { return false };
        let is_flaky = u64::from(past.own_failures) * 100 > run.elements.counts().completed.into();
        let outlasts = |other: &Attempt| {
            !past.failed_on.contains(&other.node) && self.now.since(other.placed) > lasted.after(lasted)
        };
        // One element alone is no evidence before it has succeeded: its next attempt may only be slower to start.
        let mut running = run.elements.placed().filter_map(|(_, fence)| self.attempts.get(&fence));
        !is_flaky
            && past.failed_on.len() <= most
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
        let verb = if self.version >= version::QUARANTINE_REASON { "quarantined" } else { "set aside" };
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

    /// Ends an expired quarantine. One more failure quarantines the node again.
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
