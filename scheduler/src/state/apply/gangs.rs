//! Applies gangs: one command starts all members, and all start again when one is lost.

pub(super) mod resizing;

use super::outcome::AttemptVerdict;
use super::stops::StopRequest;
use super::{ApplyContext, State};
use crate::command::Place;
use crate::event::{Ending, What};
use crate::gpus::Gpus;
use crate::ids::{Fence, NodeId, RunId, Slot};
use crate::message::{Rendezvous, StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::policy::Topology;
use crate::resources::Resources;
use crate::state::migration;
use std::collections::BTreeMap;

/// The range of ports from which the port of a gang's rank 0 is chosen.
const PORTS: std::ops::Range<u64> = 20_000..30_000;

impl State {
    /// Returns whether all `places` are in one domain.
    pub(crate) fn share_domain(&self, places: &[Place]) -> bool {
        let domain = |place: &Place| self.nodes.get(&place.node).map(|node| &node.domain);
        places.array_windows().all(|[one, next]| domain(one) == domain(next))
    }

    /// Starts all members of the gang `id` at `places`, or none of them. Returns `None` if the gang no longer fits.
    pub(super) fn start_gang(
        &mut self,
        id: RunId,
        places: &[Place],
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let run = self.runs.get(id).filter(|run| run.gang().is_some())?;

        // An elastic run may start with more members than its minimum, in the largest of its allowed sizes that fits the
        // places.
        let elastic = run.elastic().filter(|elastic| elastic.may_borrow(self.now));
        let size = elastic.and_then(|elastic| elastic.round_down(places.len() as u32));
        let count = size.unwrap_or(run.elements.count()) as usize;
        // All members must still be waiting, and each needs a place. A mutant is a deliberate bug that only tests switch on.
        if run.startable() != run.elements.count()
            || (places.len() != count && !mutants::is(Mutant::PartialGang))
        {
            return None;
        }

        // The workspace limits how many elements run at once, and run quotas apply. A claim may already have paid for both.
        let exceeds_limit = (self.workspaces.get(&run.workspace)?.room() as usize) < count;
        let is_within_limits = || {
            (!exceeds_limit || mutants::is(Mutant::CrowdWorkspace))
                && self.has_quota_in(&self.run_quota, id, places)
        };
        if !self.placements_fit(id, places) || !(self.is_prepaid(id, places) || is_within_limits()) {
            return None;
        }

        // A gang that requires one domain must still be in one: the provider may have reported a node's domain since this was
        // planned. Older logs replay without this check.
        if self.has_reached(migration::GANG_DOMAINS)
            && run.gang()?.topology == Topology::Required
            && !self.share_domain(places)
        {
            return None;
        }

        // The gang has all its nodes, so the back-off after failing to get them ends.
        if let Some(run) = self.runs.get_mut(id) {
            run.reset_gang_delay();
        }

        // A gang that was cancelled during a restart, and then retried, is still marked as restarting. Older logs keep the
        // mark.
        if self.has_reached(migration::INTERRUPTED_RESTARTS) {
            self.end_gang_restart(id);
        }

        self.set_gang_size(id, count as u32, context);
        let mut fences = Vec::with_capacity(count);
        for (element, place) in (0..).zip(places) {
            let fence = self.place(Slot { run: id, element }, *place, context);
            debug_assert!(fence.is_some(), "member {element} of {id} does not fit, although the gang does");
            fences.push(fence?);
        }

        // Each member receives the addresses of all members, so send the starts only after all are placed.
        let rendezvous = self.runs.get(id).and_then(|run| self.rendezvous(run));
        for (fence, place) in fences.into_iter().zip(places) {
            if let Some(assignment) = self.build_assignment(fence, &|_| rendezvous.clone()) {
                context.send(place.node, ToWorker::Start(Box::new(assignment)));
            }
        }
        Some(())
    }

    /// Returns `true` if all `places` fit together, including several on one node.
    fn placements_fit(&self, run: RunId, places: &[Place]) -> bool {
        let mut left: BTreeMap<NodeId, (Resources, Gpus)> = BTreeMap::new();
        places.iter().all(|place| {
            let known = left.get(&place.node).copied();
            let Some(after) = self.capacity_after(run, place, known) else { return false };
            left.insert(place.node, after);
            known.is_none() || !self.holds_one_member(place.node, run)
        })
    }

    /// Decides what happens to a member whose attempt ended, and to the other members.
    /// `verdict` is what would happen to the member in `slot` if it ran alone. Returns the verdict that holds in its gang.
    pub(super) fn settle_gang_member(
        &mut self,
        slot: Slot,
        verdict: AttemptVerdict,
        context: &mut ApplyContext<'_>,
    ) -> AttemptVerdict {
        let Some(run) = self.runs.get_mut(slot.run) else { return verdict };
        let canceled = run.cancel_requested;
        let Some(extras) = run.terms.as_mut() else { return verdict };

        // `restart` is set while the gang stops in order to start again, and holds the attempt counts that all members get.
        match (verdict, extras.restart) {
            // A cancelled gang never restarts.
            (AttemptVerdict::Ended(ending), _) if canceled => AttemptVerdict::Ended(ending),
            // The gang is restarting, so the member is requeued regardless of how it ended.
            (_, Some(tries)) => {
                debug_assert!(!canceled, "{slot:?} is requeued although its gang was cancelled");
                AttemptVerdict::Requeued(tries)
            }
            (AttemptVerdict::Ended(Ending::Completed), None) => AttemptVerdict::Ended(Ending::Completed),
            (AttemptVerdict::Ended(ending), None) => {
                // The other members cannot continue without this member.
                run.cancel_requested = true;
                self.stop_other_members(slot, context);
                AttemptVerdict::Ended(ending)
            }
            // This member begins a restart: those that have ended are queued again, and those that still run are stopped.
            (AttemptVerdict::Requeued(tries), None) => {
                extras.restart = Some(tries);
                for element in run.elements.reopen(tries) {
                    context.event(What::Retried { run: slot.run, element: Some(element) });
                }
                if !mutants::is(Mutant::LeaveMembers) {
                    self.stop_other_members(slot, context);
                }
                AttemptVerdict::Requeued(tries)
            }
        }
    }

    fn stop_other_members(&mut self, except: Slot, context: &mut ApplyContext<'_>) {
        let Some(run) = self.runs.get(except.run) else { return };
        let others = run.elements.placed().filter(|(element, _)| *element != except.element);
        let others: Vec<Fence> = others.map(|(_, fence)| fence).collect();
        self.stop_attempts(&others, &StopRequest::new(StopCause::GangBroken), context);
    }

    /// Ends the restart of the gang `id` if none of its members is on a node any more, so that it may start again.
    pub(super) fn end_gang_restart(&mut self, id: RunId) {
        if let Some(run) = self.runs.get_mut(id)
            && run.elements.counts().placed == 0
            && let Some(extras) = run.terms.as_mut()
        {
            extras.restart = None;
        }
    }

    /// Returns the addresses and port by which the members of `run` find each other, or `None` if the run is not a
    /// gang.
    pub(super) fn rendezvous(&self, run: &crate::state::runs::Run) -> Option<Rendezvous> {
        run.gang()?;
        let address = |fence: Fence| {
            let node = self.nodes.get(&self.attempts.get(&fence)?.node)?;
            Some(node.address.to_string())
        };

        let placed: Vec<(u32, Fence)> = run.elements.placed().collect();
        let first = placed.first().map_or(0, |(_, fence)| fence.0);

        // The port must differ between log entries, and between gangs that start in the same entry.
        let port = PORTS.start + (first ^ first >> 16) % (PORTS.end - PORTS.start);
        let mut addresses: Vec<String> =
            placed.into_iter().map(|(_, fence)| address(fence).unwrap_or_default()).collect();
        if mutants::is(Mutant::ShiftAddresses) {
            addresses.rotate_left(1);
        }
        Some(Rendezvous { addresses, port: port as u16 })
    }

    pub(super) fn send_start(&self, fence: Fence, context: &mut ApplyContext<'_>) {
        if let Some((assignment, attempt)) = self.assignment(fence).zip(self.attempts.get(&fence)) {
            context.send(attempt.node, ToWorker::Start(Box::new(assignment)));
        }
    }
}
