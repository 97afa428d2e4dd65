//! Routes each input to its handler, and compares an agent's attempts with the state.

use super::Core;
use super::fitness::FileSpace;
use crate::command::Observation;
use crate::effect::Effect;
use crate::ids::{ContentId, Fence, NodeId};
use crate::input::{Input, ProviderEvent};
use crate::message::{FromWorker, Phase, Progress, StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::node_monitor::ObservedPhase;
use crate::policy::Scarcity;
use crate::state::nodes::NodePhase;
use crate::time::{Millis, WallMicros};
use crate::version;
use std::collections::BTreeSet;

/// The maximum length of [`Progress::message`], in characters.
const PROGRESS_MESSAGE: usize = 200;

impl Core {
    pub(crate) fn on_input(&mut self, input: Input) {
        match input {
            Input::Wake => {}
            Input::Persisted { number } => self.on_persisted(number),
            Input::SnapshotSaved { point } => self.on_snapshot_saved(point),
            Input::SnapshotFailed => self.on_snapshot_failed(),
            Input::Storage { pressure } => self.storage(pressure),
            Input::Drain { force } => self.drain(force),
            Input::Resume => self.resume(),
            Input::Client { token, key, command } => self.handle_client_command(token, key, command),
            Input::Read { token } => self.read(token),
            Input::LeaderSaid { token, view } => self.on_leader_view(token, view),
            Input::Peer { message } => self.handle_peer_message(*message),
            Input::PeerUnreachable { peer } => self.consensus.unreachable(peer),
            Input::PeerSaid { peer, card } => self.store_member_info(peer, card),
            Input::SnapshotArrived { message, loaded } => self.on_snapshot_arrived(*message, loaded),
            Input::SnapshotSent { to, delivered } => self.consensus.snapshot_sent(to, delivered),
            Input::Transfer { to } => self.transfer(to),
            Input::WorkerConnected { .. } | Input::Worker { .. } if self.state.is_standby() => {}
            Input::WorkerConnected { node } => {
                self.watch.expect_stalls(node);
                self.request_attach(node);
            }
            Input::Worker { node, message } => self.on_worker(node, message),
            Input::WorkerIdentified { node, protocol } => self.on_worker_identified(node, protocol),
            Input::WorkerCertified { node, authority } => self.on_certified(node, authority),
            // The lease is measured from the node's last message, so a disconnect changes nothing.
            Input::WorkerDisconnected { node: _ } => {}
            Input::Provider { node, event } => self.on_provider(node, event),
            Input::LogsSalvaged { node, report } => self.observe(Observation::LogsSalvaged { node, report }),
            Input::Surveyed { survey: scan } => {
                self.file_scan = *scan;
                self.file_scan_at = Some(self.cluster_now());
            }
            Input::Fitness { problem } => self.driver_problem = problem,
            Input::Space { free, refused, holder } => self.space = FileSpace { free, refused, holder },
            Input::ProbeDisk => self.fitness.needs_probe = self.in_flight.is_empty(),
        }
    }

    fn on_provider(&mut self, node: NodeId, event: ProviderEvent) {
        let is_rented = self.state.rentals().vm(node).is_some();
        self.observe(match event {
            ProviderEvent::Created { vm, ago } if is_rented => Observation::NodeCreated { node, vm, ago },
            ProviderEvent::Created { .. } => Observation::NodeBooting { node },
            ProviderEvent::Booting => Observation::NodeBooting { node },
            ProviderEvent::Placed { domain } => Observation::NodePlaced { node, domain },
            ProviderEvent::Refused { scarce: Scarcity::Tier | Scarcity::Region, reason }
                if self.state.version() < version::VM_LIFECYCLE =>
            {
                Observation::NodeRefused { node, scarce: Scarcity::Family, reason }
            }
            ProviderEvent::Refused { scarce, reason } => Observation::NodeRefused { node, scarce, reason },
            ProviderEvent::Evicted { notice } => Observation::NodeEvicted { node, notice },
            ProviderEvent::Overused { reason } => Observation::NodeOverused { node, reason },
            ProviderEvent::OutOfMemory { reason, suspects } => {
                Observation::NodeOutOfMemory { node, reason, suspects }
            }
            ProviderEvent::Failed { reason } => Observation::NodeFailed { node, reason },
            ProviderEvent::Gone => Observation::NodeGone { node },
            ProviderEvent::BillingEnded { .. } if self.state.version() < version::FIRM_LIMITS => return,
            ProviderEvent::BillingEnded { ago } => Observation::BillingEnded { node, ago },
        });
    }

    fn on_worker(&mut self, node: NodeId, message: FromWorker) {
        if !self.is_leading() {
            return;
        }
        if self.watch.heard(node, self.moment.elapsed) {
            self.on_node_seen(node);
            if let Some(node) = self.state.node(node) {
                self.index.mark_dirty(node.pool);
            }
        }
        match message {
            FromWorker::Attach { incarnation, attempts } => {
                self.watch.attached(node);
                self.on_attach(node, incarnation, &attempts);
            }
            FromWorker::Heartbeat if !self.watch.has_attached(node) => self.request_attach(node),
            FromWorker::Heartbeat => {}
            FromWorker::Renew { sent } => self.on_lease_request(node, sent),
            FromWorker::Reachable { address } => {
                if self.state().node(node).is_some_and(|known| *known.address != *address) {
                    self.observe(Observation::NodeReachable { node, address });
                }
            }
            FromWorker::Checkpoint { fence, content } => self.on_checkpoint(node, fence, content, true),
            FromWorker::Snapshot { fence, content } => self.on_checkpoint(node, fence, content, false),
            FromWorker::SaveCaptured { fence, age } => self.on_save_captured(node, fence, age),
            FromWorker::Progress { fence, progress } => self.on_progress(node, fence, progress),
            FromWorker::Phase { fence, phase, at } => self.on_phase(node, fence, phase, at),
            FromWorker::Ended(report) => {
                if mutants::is(Mutant::AcknowledgeUncommitted) {
                    let message = ToWorker::Acknowledge { fence: report.fence };
                    self.effects.push_back(Effect::SendWorker { node, message });
                }
                self.observe(Observation::Ended { node, report });
            }
            FromWorker::Stalls(stalls) => self.on_stalls(node, stalls),
            FromWorker::Gpus(records) => self.on_gpus(node, records),
            FromWorker::Isolation(isolation) => self.on_isolation(node, isolation),
            FromWorker::MissingTools(missing) => self.on_missing_tools(node, missing),
            FromWorker::Health { problem, clock } => self.on_health(node, problem, clock),
            FromWorker::Outlook { ends_in, is_at_risk } => self.on_outlook(node, ends_in, is_at_risk),
            FromWorker::Evicted { notice } => {
                // Report at least 1 ms of notice. Zero would mean that the VM is already gone, but it has just sent
                // this message.
                if self.state.rentals().vm(node).is_some() {
                    self.observe(Observation::NodeEvicted { node, notice: notice.max(Millis(1)) });
                }
            }
        }
    }

    /// Records the progress of an attempt, ignoring reports about attempts that are not on `node`.
    ///
    /// The limits on the values are enforced here too, because followers copy every report.
    fn on_progress(&mut self, node: NodeId, fence: Fence, progress: Progress) {
        if self.state.attempt(fence).is_some_and(|attempt| attempt.node == node) {
            let message: String = progress.message.chars().take(PROGRESS_MESSAGE).collect();
            self.watch.set_progress(fence, Progress::new(progress.permille.min(1000), message));
        }
    }

    /// Logs a checkpoint that an agent reports. A checkpoint of a superseded attempt is useless, so it is only
    /// acknowledged, which lets the agent discard it.
    fn on_checkpoint(&mut self, node: NodeId, fence: Fence, content: ContentId, is_save: bool) {
        match self.state.attempt(fence).filter(|attempt| attempt.node == node) {
            Some(_) if is_save => self.observe(Observation::Checkpointed { fence, content }),
            Some(_) => self.observe(Observation::SnapshotStored { fence, content }),
            None => {
                let message = ToWorker::CheckpointKept { fence, content };
                self.effects.push_back(Effect::SendWorker { node, message });
            }
        }
    }

    fn on_save_captured(&mut self, node: NodeId, fence: Fence, age: Millis) {
        if self.state.attempt(fence).is_some_and(|attempt| attempt.node == node) {
            self.observe(Observation::SaveCaptured { fence, age });
        }
    }

    pub(super) fn request_attach(&mut self, node: NodeId) {
        if let Some(term) = self.leading_term().filter(|_| !mutants::is(Mutant::NeverAttach)) {
            self.effects.push_back(Effect::SendWorker { node, message: ToWorker::Attach { term } });
        }
    }

    /// Handles an agent attaching, by reconciling the `attempts` that it reports with those that the state has on its
    /// node.
    fn on_attach(&mut self, id: NodeId, incarnation: u64, attempts: &[(Fence, Phase, WallMicros)]) {
        let Some(node) = self.state.node(id).filter(|node| node.phase != NodePhase::Leaving) else {
            // Ignore an unknown node: a newer leader may have created it in entries that have not arrived here yet.
            if self.state.node(id).is_none() && !self.state.has_been(id) {
                return;
            }
            self.effects.push_back(Effect::SendWorker { node: id, message: ToWorker::Leave });
            return;
        };
        let is_same_incarnation = node.incarnation == incarnation;
        let expected: Vec<Fence> = node.attempts.iter().copied().collect();
        if !is_same_incarnation || !node.is_ready() || self.state.machines().is_absent_since_restore(id) {
            self.observe(Observation::NodeReady { node: id, incarnation });
        }
        let known: BTreeSet<Fence> = attempts.iter().map(|(fence, _, _)| *fence).collect();
        for (fence, phase, at) in attempts {
            self.on_phase(id, *fence, *phase, *at);
        }
        // Resend the assignments that the agent is missing. Skip this for a recreated node, whose lost attempts
        // `NodeReady` requeues.
        for fence in expected.into_iter().filter(|fence| is_same_incarnation && !known.contains(fence)) {
            if self.has_executed(fence) {
                self.observe(Observation::AttemptLost { fence });
            } else if let Some(assignment) = self.state.assignment(fence) {
                let message = ToWorker::Start(Box::new(assignment));
                self.effects.push_back(Effect::SendWorker { node: id, message });
            }
        }
    }

    /// Returns `true` if the command of an attempt is known to have started. A node can forget that in a power loss.
    fn has_executed(&self, fence: Fence) -> bool {
        self.watch.seen(fence).is_some_and(|seen| seen.phase >= Phase::Running)
            || self.state.attempt(fence).is_some_and(|attempt| attempt.saved > attempt.placed)
    }

    fn on_phase(&mut self, node: NodeId, fence: Fence, phase: Phase, at: WallMicros) {
        let own = self.state.attempt(fence).filter(|attempt| attempt.node == node);
        if phase == Phase::Finalizing && own.is_some_and(|attempt| attempt.stopping.is_some()) {
            self.stop_watch.note_exit(fence);
        }
        let stop = match own {
            Some(attempt) => attempt.stopping,
            None => Some(StopCause::Superseded),
        };
        match stop {
            Some(cause) => {
                let message = ToWorker::Stop { fence, cause: cause.for_agent() };
                self.effects.push_back(Effect::SendWorker { node, message });
            }
            None => self.watch.set_phase(fence, ObservedPhase { phase, at }),
        }
        if self.state.attempt(fence).is_some_and(|attempt| attempt.is_killed) {
            self.effects.push_back(Effect::SendWorker { node, message: ToWorker::Kill { fence } });
        }
        let running = self.state.attempt(fence).filter(|_| phase == Phase::Running && stop.is_none());
        let Some(run) = running.map(|attempt| attempt.slot.run) else { return };
        // The time limit and stall rules may have changed while the attempt was being prepared or its node was
        // disconnected.
        if let Some(limit) = self.state.attempt_settings(run).time_limit {
            self.effects
                .push_back(Effect::SendWorker { node, message: ToWorker::TimeLimit { fence, limit } });
        }
        if !self.state.stall_rules(run).is_empty() {
            self.effects.push_back(Effect::SendWorker { node, message: self.state.stall_times(fence, run) });
        }
    }
}
