//! Regression tests for bugs that the simulator has found in replication: snapshots that arrive while other work is in progress.

mod restarts;

use std::collections::{BTreeMap, VecDeque};
use tidegate_scheduler::command::{ClientCommand, Entry};
use tidegate_scheduler::consensus::{
    EntryKind, FIRST_GROUP, LogEntry, Members, MembershipChange, PeerMessage, PeerMessageKind, Restored,
    Role, SnapshotPoint,
};
use tidegate_scheduler::ids::{ClientToken, ControllerId};
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State};

fn at(millis: u64) -> Moment {
    Moment { elapsed: Millis(millis), wall: WallMicros(1 + millis * 1000) }
}

/// A controller that starts on an empty disk.
fn started(id: u64, founders: &[u64], limits: &Limits) -> Core {
    let member = Member { id, founders: founders.to_vec() };
    let loaded = Loaded::of(State::founded(founders));
    Core::new(&member, loaded, Restored::default(), limits.clone(), at(0)).expect("the core starts")
}

/// A message from controller 1, which leads in term 3, to controller 2.
fn leader_message(kind: PeerMessageKind) -> PeerMessage {
    PeerMessage {
        group: FIRST_GROUP,
        kind,
        to: 2,
        from: 1,
        term: 3,
        log_term: 0,
        index: 0,
        entries: Vec::new(),
        commit: 0,
        commit_term: 0,
        snapshot: None,
        request_snapshot: 0,
        reject: false,
        reject_hint: 0,
        context: Vec::new(),
        has_room: true,
    }
}

/// Controller 2 of three, which follows controller 1.
struct Follower {
    core: Core,
    now: u64,
    unsynced: VecDeque<u64>,
    sent: Vec<PeerMessageKind>,
}

impl Follower {
    fn new() -> Follower {
        let core = started(2, &[1, 2, 3], &Limits::default());
        let mut follower = Follower { core, now: 0, unsynced: VecDeque::new(), sent: Vec::new() };
        follower.receive(leader_message(PeerMessageKind::Heartbeat));
        follower.sync();
        follower
    }

    fn step(&mut self, input: Input) {
        self.core.step(at(self.now), input);
        while let Some(effect) = self.core.poll_effect() {
            match effect {
                Effect::Persist(persist) => self.unsynced.push_back(persist.number),
                Effect::SendPeer { message, .. } => self.sent.push(message.kind),
                _ => {}
            }
        }
    }

    fn receive(&mut self, message: PeerMessage) {
        self.step(Input::Peer { message: Box::new(message) });
    }

    /// Syncs all writes.
    fn sync(&mut self) {
        while let Some(number) = self.unsynced.pop_front() {
            self.step(Input::Persisted { number });
        }
    }

    /// Advances the time without messages.
    fn advance(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.now += 10;
            self.step(Input::Wake);
        }
    }

    /// The leader's snapshot at `index` has arrived, and its file is durable.
    fn snapshot_arrives(&mut self, index: u64) {
        let mut state = State::founded(&[1, 2, 3]);
        (1..=index).for_each(|index| state.skip(index));
        let point = SnapshotPoint { index, term: 3, members: Members::of(&[1, 2, 3]) };
        let message = PeerMessage { snapshot: Some(point), ..leader_message(PeerMessageKind::Snapshot) };
        let loaded = Box::new(Loaded::of(state));
        self.step(Input::SnapshotArrived { message: Box::new(message), loaded });
        assert_eq!(self.core.state().applied(), index);
    }
}

/// The bug: a panic, because Raft looked for entries that the snapshot had replaced.
#[test]
fn a_follower_starts_no_election_while_a_snapshot_is_unsynced() {
    let mut follower = Follower::new();
    follower.snapshot_arrives(100);
    follower.sent.clear();
    follower.advance(5000);
    follower.receive(leader_message(PeerMessageKind::TimeoutNow));
    follower.advance(5000);
    assert_eq!(follower.sent, []);
    // Once the snapshot is synced, the follower's election timeout can fire.
    follower.sync();
    follower.advance(5000);
    assert!(follower.sent.contains(&PeerMessageKind::RequestPreVote), "{:?}", follower.sent);
}

/// The bug: entries were applied again to a state that contained them already.
#[test]
fn entries_in_an_installed_snapshot_are_not_applied_again() {
    let mut follower = Follower::new();
    let change = MembershipChange { steps: vec![(4, Role::Learner)] };
    let change = rmp_serde::to_vec(&change).expect("the change can be encoded");
    let nothing = Entry { now: Millis(5), wall: WallMicros(5), commands: Vec::new() };
    let nothing = rmp_serde::to_vec(&nothing).expect("the entry can be encoded");
    let contents =
        [(EntryKind::Commands, Vec::new()), (EntryKind::Membership, change), (EntryKind::Commands, nothing)];
    let entries = contents.into_iter().zip(1..);
    let entries = entries.map(|((kind, data), index)| LogEntry { index, term: 3, kind, data }).collect();
    follower.receive(PeerMessage { entries, ..leader_message(PeerMessageKind::Append) });
    follower.sync();
    assert_eq!(follower.core.state().applied(), 0, "no entry is committed yet");
    // All three entries are committed. The membership change and the entry after it wait until the commit index is
    // synced.
    follower.receive(PeerMessage { commit: 3, ..leader_message(PeerMessageKind::Heartbeat) });
    assert_eq!(follower.core.state().applied(), 0);
    follower.snapshot_arrives(100);
    follower.sync();
    assert_eq!(follower.core.state().applied(), 100);
    assert_eq!(follower.core.members(), &Members::of(&[1, 2, 3]), "the members are those of the snapshot");
}

/// Two controllers with a reliable network. Their disks are fast, except for snapshots.
struct ControllerPair {
    cores: BTreeMap<u64, Core>,
    now: u64,
    /// A snapshot that the leader is writing.
    saving: Option<(SnapshotPoint, State)>,
    snapshots_made: u32,
    /// The message with the snapshot that is being sent to the other controller.
    sent_snapshot: Option<PeerMessage>,
    saved: BTreeMap<u64, State>,
    tokens: u64,
}

impl ControllerPair {
    fn step(&mut self, id: u64, input: Input) {
        let mut inputs = VecDeque::from([(id, input)]);
        while let Some((id, input)) = inputs.pop_front() {
            let Some(core) = self.cores.get_mut(&id) else { continue };
            core.step(at(self.now), input);
            while let Some(effect) = core.poll_effect() {
                match effect {
                    Effect::Persist(persist) => {
                        inputs.push_back((id, Input::Persisted { number: persist.number }));
                    }
                    Effect::SendPeer { to, message } => inputs.push_back((to, Input::Peer { message })),
                    Effect::SendSnapshot { message, .. } => self.sent_snapshot = Some(*message),
                    Effect::Snapshot { point, state } if id == 1 => {
                        self.snapshots_made += 1;
                        self.saving = Some((point, *state));
                    }
                    _ => {}
                }
            }
        }
    }

    fn advance(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.now += 10;
            [1, 2].into_iter().for_each(|id| self.step(id, Input::Wake));
        }
    }

    /// Sends commands, so that the log grows, and advances the time.
    fn grow_log(&mut self) {
        for _ in 0..20 {
            self.tokens += 1;
            let id = ControllerId(1000 + self.tokens);
            let command = ClientCommand::RemoveController { id };
            self.step(1, Input::Client { token: ClientToken(self.tokens), key: None, command });
            self.advance(10);
        }
    }

    /// Completes the leader's snapshot.
    fn finish_snapshot(&mut self) {
        if let Some((point, state)) = self.saving.take() {
            self.saved.insert(point.index, state);
            self.step(1, Input::SnapshotSaved { point });
        }
    }

    /// Delivers the snapshot that is being sent.
    fn deliver_snapshot(&mut self) {
        if let Some(message) = self.sent_snapshot.take() {
            let index = message.snapshot.as_ref().map_or(0, |point| point.index);
            let loaded = Box::new(Loaded::of(self.saved[&index].fork()));
            self.step(2, Input::SnapshotArrived { message: Box::new(message), loaded });
            self.step(1, Input::SnapshotSent { to: 2, delivered: true });
        }
    }

    fn applied(&self, id: u64) -> u64 {
        self.cores[&id].state().applied()
    }
}

/// A leader that keeps no applied entries, and a controller that has just been added.
fn joining_pair(entries_per_snapshot: u64) -> ControllerPair {
    let limits = Limits {
        tail_bytes: 1,
        replicated_tail_bytes: 1,
        lagging_bytes: 1,
        entries_per_snapshot,
        ..Limits::default()
    };
    let mut pair = ControllerPair {
        cores: [(1, started(1, &[1], &limits)), (2, started(2, &[1], &limits))].into(),
        now: 0,
        saving: None,
        snapshots_made: 0,
        sent_snapshot: None,
        saved: BTreeMap::new(),
        tokens: 0,
    };
    pair.advance(100);
    pair.grow_log();
    let command = ClientCommand::AddController { voter: true, replaces: None };
    pair.step(1, Input::Client { token: ClientToken(0), key: None, command });
    pair
}

#[test]
fn a_follower_catches_up_from_a_snapshot_superseded_in_transit() {
    let mut pair = joining_pair(10);
    for _ in 0..10 {
        pair.grow_log();
        pair.finish_snapshot();
    }
    pair.deliver_snapshot();
    pair.advance(500);
    assert_eq!(pair.applied(2), pair.applied(1));
}

/// The bug: snapshots were made again and again. While one was written, the log entries after it were dropped from memory.
#[test]
fn a_new_controller_needs_few_snapshots() {
    let mut pair = joining_pair(1_000_000);
    let votes = |pair: &ControllerPair| pair.cores[&1].members().voters.contains(&2);
    for _ in 0..20 {
        // The log grows while a snapshot is written, and while it is sent.
        pair.grow_log();
        pair.finish_snapshot();
        pair.grow_log();
        pair.deliver_snapshot();
        if votes(&pair) {
            break;
        }
    }
    assert!(votes(&pair), "{} snapshots were made: {:?}", pair.snapshots_made, pair.cores[&1].members());
    assert!(pair.snapshots_made <= 2, "{} snapshots were made", pair.snapshots_made);
    for _ in 0..3 {
        pair.advance(500);
        pair.finish_snapshot();
        pair.deliver_snapshot();
    }
    assert_eq!(pair.applied(2), pair.applied(1));
}
