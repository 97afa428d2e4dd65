//! Collects output from the Raft library, and holds back the parts that must wait until a disk write is durable.

use super::durable::{EntryKind, HardState, LogEntry, Persist, SnapshotPoint};
use super::peer_message::{self, PeerMessage, PeerMessageKind};
use super::pending_writes::PendingBatch;
use super::raft_entries;
use super::raft_node::Consensus;
use crate::mutants::{self, Mutant};
use raft::Ready;

/// New output of consensus that the core must handle.
#[derive(Debug, Default)]
pub struct ConsensusOutput {
    /// Writes to make durable, in order.
    pub persist: Vec<Persist>,
    /// Messages to send to other controllers now.
    pub messages: Vec<PeerMessage>,
    /// A snapshot that replaces the state.
    pub installed: Option<SnapshotPoint>,
    /// Committed entries to apply, in order.
    pub committed: Vec<LogEntry>,
    /// The confirmed linearizable reads, each as the index that must be applied first and the read's context.
    pub reads: Vec<(u64, Vec<u8>)>,
}

/// Returns `hard_state`, with the vote or the term cleared if the mutant `ForgetVote` or `ForgetTerm` is active.
fn with_mutants(hard_state: HardState) -> HardState {
    HardState {
        vote: if mutants::is(Mutant::ForgetVote) { 0 } else { hard_state.vote },
        term: if mutants::is(Mutant::ForgetTerm) { 0 } else { hard_state.term },
        ..hard_state
    }
}

impl Consensus {
    /// Takes all new output from the Raft library.
    pub fn drain(&mut self) -> ConsensusOutput {
        let mut output = ConsensusOutput::default();
        loop {
            while self.node.has_ready() {
                self.drain_one(&mut output);
            }
            if !self.release(0, &mut output) {
                return output;
            }
        }
    }

    /// Records that the write `number` and all earlier writes are durable. Returns the output that was waiting for
    /// them.
    pub fn persisted(&mut self, number: u64) -> ConsensusOutput {
        let mut output = ConsensusOutput::default();
        self.note_confirmed_write();
        self.release(number, &mut output);
        output
    }

    fn drain_one(&mut self, output: &mut ConsensusOutput) {
        let mut ready = self.node.ready();
        let entries: Vec<LogEntry> = ready.take_entries().into_iter().map(raft_entries::to_ours).collect();
        let hard_state =
            ready.hs().map(|state| HardState { term: state.term, vote: state.vote, commit: state.commit });
        let snapshot = Some(peer_message::to_point(ready.snapshot())).filter(|point| point.index > 0);
        let committed: Vec<LogEntry> =
            ready.take_committed_entries().into_iter().map(raft_entries::to_ours).collect();
        let changes_members = committed.iter().any(|entry| entry.kind == EntryKind::Membership);
        let must_sync = ready.must_sync() || changes_members;
        let reads = ready.take_read_states().into_iter();
        output.reads.extend(reads.map(|read| (read.index, read.request_ctx)));
        let prompt = ready.take_messages().into_iter().filter_map(peer_message::to_ours).collect();
        let mut held: Vec<PeerMessage> =
            ready.take_persisted_messages().into_iter().filter_map(peer_message::to_ours).collect();
        if mutants::is(Mutant::AcknowledgeBeforeSync) {
            output.messages.append(&mut held);
        }
        if mutants::is(Mutant::MuteFollower) {
            held.clear();
        }
        output.messages.extend(self.take_heartbeat_responses(ready.number(), &mut held));
        held.extend(self.send_or_hold(prompt, &committed, output));
        self.update_log(&entries, hard_state, snapshot.as_ref(), changes_members);
        let hard_state = hard_state.or_else(|| changes_members.then(|| self.node.store().hard_state()));
        let number = ready.number();
        if hard_state.is_some() || !entries.is_empty() || snapshot.is_some() {
            let hard_state = hard_state.map(with_mutants);
            let persist = Persist { number, hard_state, snapshot: snapshot.clone(), entries, must_sync };
            output.persist.push(persist);
        }
        if let Some(point) = &snapshot {
            // The snapshot already covers the committed entries that are waiting for a disk write.
            for earlier in &mut self.pending {
                earlier.committed.clear();
            }
            output.committed.retain(|entry| entry.index > point.index);
        }
        output.installed = snapshot.clone().or(output.installed.take());
        let mut batch = PendingBatch {
            number,
            waits_for_disk: must_sync,
            messages: held,
            committed: Vec::new(),
            snapshot,
        };
        // A membership change is applied only after its disk write, so the entries after it must wait too.
        if changes_members || self.pending.iter().any(|earlier| !earlier.committed.is_empty()) {
            batch.committed = committed;
        } else {
            output.committed.extend(committed)
        }
        self.pending.push_back(batch);
        self.advance(ready);
    }

    /// Adds a leader's messages to `output`, or returns them to be held if they would announce a membership change
    /// whose commit is not yet durable on this controller.
    ///
    /// A removed voter stops permanently when it learns of that commit, so a leader that then restarted with the
    /// previous voters could wait for their majority for ever.
    fn send_or_hold(
        &self,
        messages: Vec<PeerMessage>,
        committed: &[LogEntry],
        output: &mut ConsensusOutput,
    ) -> Vec<PeerMessage> {
        let mut unsynced = self.pending.iter().flat_map(|batch| &batch.committed).chain(committed);
        let Some(change) = unsynced.find(|entry| entry.kind == EntryKind::Membership) else {
            output.messages.extend(messages);
            return Vec::new();
        };
        // Keep sending heartbeats, with a commit index from before the change. Otherwise a slow disk would cause an
        // election.
        let heartbeats = messages.iter().filter(|message| message.kind == PeerMessageKind::Heartbeat);
        let before_change = |message: &PeerMessage| PeerMessage {
            commit: message.commit.min(change.index - 1),
            ..message.clone()
        };
        output.messages.extend(heartbeats.map(before_change));
        messages
    }

    fn update_log(
        &mut self,
        entries: &[LogEntry],
        hard_state: Option<HardState>,
        snapshot: Option<&SnapshotPoint>,
        changes_members: bool,
    ) {
        let store = self.node.mut_store();
        if let Some(point) = snapshot {
            store.restart(point.clone());
        }
        store.append(entries);
        if let Some(hard_state) = hard_state {
            store.set_hard_state(hard_state);
        }
        if changes_members {
            let commit = self.node.raft.raft_log.committed;
            self.node.mut_store().raise_commit(commit);
        }
    }

    fn advance(&mut self, ready: Ready) {
        self.node.advance_append_async(ready);
        self.pin_timeout();
    }

    /// Moves to `output` the pending batches that are durable up to write `number`, and any that follow and need no
    /// write. Returns `true` if a batch was released.
    fn release(&mut self, number: u64, output: &mut ConsensusOutput) -> bool {
        let mut last = None;
        while let Some(batch) = self.pending.front() {
            if batch.number > number && batch.waits_for_disk {
                break;
            }
            let Some(batch) = self.pending.pop_front() else { break };
            output.messages.extend(batch.messages);
            output.committed.extend(batch.committed);
            last = Some(batch.number);
            if let Some(point) = batch.snapshot {
                self.node.on_persist_ready(batch.number);
                self.node.raft.commit_apply(point.index);
            }
        }
        if let Some(number) = last {
            self.node.on_persist_ready(number);
            self.pin_timeout();
        }
        last.is_some()
    }
}
