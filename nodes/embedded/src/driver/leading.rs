//! Handles the messages of replicas, this one included. The leader puts them into the log, and gives leases.

use super::EmbeddedDriver;
use crate::ledger::{self, Incarnation, LedgerNote};
use crate::message::ReplicaMessage;
use std::collections::BTreeMap;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{ClientToken, DEFAULT_WORKSPACE, NodeId, RunId};
use tidegate_scheduler::message::{FromWorker, Report};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, Outcome, Refusal};

#[derive(Default)]
pub(super) struct LeaderDuties {
    /// For each command in the core: the replica that waits for the answer, and its number for the request.
    askers: BTreeMap<ClientToken, (u64, u64)>,
    /// When each replica was heard last in this term.
    heard: BTreeMap<u64, Millis>,
}

impl LeaderDuties {
    /// A new leader trusts every replica for the full time.
    pub(super) fn forget_term(&mut self) {
        self.heard.clear();
    }
}

impl EmbeddedDriver {
    pub(crate) fn receive(&mut self, from: u64, message: ReplicaMessage) {
        match message {
            ReplicaMessage::Answer { number, result } => self.answered(number, result),
            ReplicaMessage::Lease { process, sent } => {
                if process == self.process {
                    self.extend_lease(sent);
                }
            }
            ReplicaMessage::Command { number, key, command } => {
                let token = ClientToken(self.requests.number());
                self.leading.askers.insert(token, (from, number));
                self.step(Input::Client { token, key, command });
            }
            // Their senders repeat them.
            _ if !self.core.is_leading() => {}
            ReplicaMessage::Ended { node, report } => {
                let Some(attempt) = self.core.state().attempt(report.fence) else { return };
                if ledger::why_unreadable(&report).is_some() {
                    self.hold(attempt.slot.run, true);
                }
                self.log_report(node, report);
            }
            ReplicaMessage::Alive { process, sent } => self.alive(process, sent),
            ReplicaMessage::Leave(process) => self.note(LedgerNote::Left(process)),
            ReplicaMessage::Adopt { run, by } => {
                // In this order: if only the first is committed, the work is still parked, and is adopted again.
                if self.ledger.parked.contains_key(&run) {
                    self.hold(run, false);
                    self.note(LedgerNote::Adopted { run, by });
                }
            }
        }
    }

    pub(super) fn answer(&mut self, token: ClientToken, result: Result<Outcome, Refusal>) {
        match self.leading.askers.remove(&token) {
            Some((replica, number)) if replica == self.process.replica => self.answered(number, result),
            Some((replica, number)) => drop(self.tell(replica, ReplicaMessage::Answer { number, result })),
            None => {}
        }
    }

    /// Needs no answer: the message that has led here comes again until the log shows its effect.
    fn hold(&mut self, run: RunId, held: bool) {
        let Some(work) = self.ledger.work(run) else { return };
        let command =
            ClientCommand::Hold { workspace: DEFAULT_WORKSPACE.into(), run: work.id.0.clone(), held };
        let token = ClientToken(self.requests.number());
        self.step(Input::Client { token, key: None, command });
    }

    fn note(&mut self, note: LedgerNote) {
        self.log_report(NodeId(0), Box::new(note.into_report()));
    }

    fn log_report(&mut self, node: NodeId, report: Box<Report>) {
        self.step(Input::Worker { node, message: FromWorker::Ended(report) });
    }

    fn alive(&mut self, process: Incarnation, sent: Millis) {
        self.leading.heard.insert(process.replica, self.now);
        if !self.ledger.roster.contains_key(&process) {
            self.note(LedgerNote::Joined(process));
        }
        // A leader that is deposed does not know it, so the lease waits until a majority has confirmed this one.
        let term = self.core.term();
        self.read(Box::new(move |driver| {
            if let Some(driver) =
                driver.ok().filter(|driver| driver.core.is_leading() && driver.core.term() == term)
            {
                driver.tell(process.replica, ReplicaMessage::Lease { process, sent });
            }
        }));
    }

    pub(super) fn drop_silent_replicas(&mut self) {
        if !self.core.is_leading() {
            return;
        }
        let (now, lost_after, heard) = (self.now, self.lost_after, &mut self.leading.heard);
        let is_silent =
            |process: &Incarnation| heard.entry(process.replica).or_insert(now).after(lost_after) <= now;
        let silent: Vec<Incarnation> = self.ledger.roster.keys().copied().filter(is_silent).collect();
        for process in silent {
            tracing::warn!(replica = process.replica, "a replica is silent: its functions start elsewhere");
            self.note(LedgerNote::Left(process));
        }
    }
}
