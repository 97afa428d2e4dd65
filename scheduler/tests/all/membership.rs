//! Steps by which the leader changes the cluster's members, and reads of a single controller.

use std::collections::BTreeMap;
use tidegate_scheduler::command::{ClientCommand, Command, Entry};
use tidegate_scheduler::consensus::{Members, MembershipChange, Progress, Restored, Role};
use tidegate_scheduler::controllers::{FileSurvey, Missing};
use tidegate_scheduler::ids::{ClientToken, ContentId, ControllerId};
use tidegate_scheduler::machine::{Admits, JoinToken};
use tidegate_scheduler::plan::membership::{LeaderView, MembershipStep, delays, is_settled, next};
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, Refusal, State};

/// A cluster as its leader sees it. Membership changes take effect at once.
struct TestMembership {
    state: State,
    members: Members,
    leader: u64,
    /// The connected members, with the last log entry that each has.
    connected: BTreeMap<u64, u64>,
    /// `None` for a driver that stores no files. A change of members empties it.
    inventory: Option<FileSurvey>,
}

impl TestMembership {
    fn of(founders: &[u64]) -> TestMembership {
        let connected = founders.iter().map(|id| (*id, 500)).collect();
        TestMembership {
            state: State::founded(founders),
            members: Members::of(founders),
            leader: founders[0],
            connected,
            inventory: None,
        }
    }

    fn execute(&mut self, command: ClientCommand) -> Result<tidegate_scheduler::Outcome, Refusal> {
        let commands = vec![Command::Client { key: None, command }];
        let entry = Entry { now: Millis(0), wall: WallMicros(0), commands };
        let changes = self.state.apply(self.state.applied() + 1, &entry);
        changes.replies.into_iter().next().expect("the state replies").1
    }

    fn add(&mut self, voter: bool, replaces: Option<u64>) -> Result<tidegate_scheduler::Outcome, Refusal> {
        self.execute(ClientCommand::AddController { voter, replaces: replaces.map(ControllerId) })
    }

    /// Takes all steps that are possible now, and returns them as text.
    fn take_all_steps(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        for _ in 0..20 {
            let connected = &self.connected;
            let progress = |id: ControllerId| {
                self.members.contains(id.0).then(|| Progress {
                    matched: connected.get(&id.0).copied().unwrap_or(0),
                    active: connected.contains_key(&id.0),
                })
            };
            let own = ControllerId(self.leader);
            let view = LeaderView {
                own,
                members: &self.members,
                committed: 500,
                progress: &progress,
                survey: self.inventory.as_ref(),
            };
            let Some(step) = next(&self.state, &view) else { return steps };
            match step {
                MembershipStep::Transfer(to) => {
                    steps.push(format!("{to} leads"));
                    self.leader = to.0;
                }
                MembershipStep::Forget(id) => {
                    steps.push(format!("forget {id}"));
                    let forget = tidegate_scheduler::command::PlanCommand::ForgetController { id };
                    let commands = vec![Command::Plan(forget)];
                    let entry = Entry { now: Millis(0), wall: WallMicros(0), commands };
                    self.state.apply(self.state.applied() + 1, &entry);
                }
                MembershipStep::Change(change) => {
                    steps.push(format!("{:?}", change.steps));
                    self.change(&change);
                    if let Some(inventory) = &mut self.inventory {
                        *inventory = FileSurvey::default();
                    }
                }
            }
        }
        panic!("the steps do not end: {steps:#?}");
    }

    /// Reports how many files each controller lacks, and takes the steps that this allows.
    fn report_inventory(&mut self, missing: &[(u64, u64)]) -> Vec<String> {
        let missing =
            missing.iter().map(|&(id, files)| (ControllerId(id), Missing { files, ..Missing::default() }));
        // A file that no controller has (`lost`) must not delay any step.
        self.inventory = Some(FileSurvey { missing: missing.collect(), lost: 1, ..FileSurvey::default() });
        self.take_all_steps()
    }

    fn delay_of(&self, id: u64) -> String {
        let progress =
            |id: ControllerId| self.connected.get(&id.0).map(|&matched| Progress { matched, active: true });
        let own = ControllerId(self.leader);
        let inventory = self.inventory.as_ref();
        let view = LeaderView {
            own,
            members: &self.members,
            committed: 500,
            progress: &progress,
            survey: inventory,
        };
        delays(&self.state, &view).remove(&ControllerId(id)).unwrap_or_default()
    }

    fn change(&mut self, change: &MembershipChange) {
        if change.steps.is_empty() {
            // An empty change ends joint consensus.
            self.members.outgoing.clear();
            return;
        }
        if change.steps.len() > 1 {
            self.members.outgoing = self.members.voters.clone();
        }
        for (id, role) in &change.steps {
            self.members.voters.retain(|known| known != id);
            self.members.learners.retain(|known| known != id);
            match role {
                Role::Voter => self.members.voters.push(*id),
                Role::Learner => self.members.learners.push(*id),
                Role::Gone => {}
            }
        }
    }
}

#[test]
fn a_leaving_leader_waits_for_a_connected_successor() {
    let mut cluster = TestMembership::of(&[1, 2, 3]);
    cluster.connected.remove(&3);
    for id in [1, 2].map(ControllerId) {
        cluster.execute(ClientCommand::RemoveController { id }).expect("a voter remains");
    }
    assert_eq!(cluster.take_all_steps(), [""; 0]);
    assert_eq!(cluster.delay_of(1), "a majority of the remaining voters must be connected");
    cluster.connected.insert(3, 500);
    assert_eq!(cluster.take_all_steps()[0], "c3 leads");
    assert_eq!(cluster.members.voters, [3]);
}

#[test]
fn a_leaving_voter_ends_joint_consensus_if_no_other_is_connected() {
    let mut cluster = TestMembership::of(&[1, 2, 3, 4]);
    cluster.connected.remove(&4);
    for id in [1, 2, 3].map(ControllerId) {
        cluster.execute(ClientCommand::RemoveController { id }).expect("a voter remains");
    }
    cluster.members = Members { outgoing: vec![1, 2, 3], ..Members::of(&[2, 3, 4]) };
    assert_eq!(cluster.take_all_steps(), ["c3 leads", "[]", "forget c1"]);
}

#[test]
fn a_single_controller_can_be_replaced() {
    let mut membership = TestMembership::of(&[1]);
    membership.add(true, Some(1)).unwrap();
    assert_eq!(membership.take_all_steps(), ["[(2, Learner)]"], "the new controller is not connected yet");
    membership.connected.insert(2, 500);
    assert_eq!(membership.take_all_steps(), ["[(2, Voter)]", "c2 leads", "[(1, Gone)]", "forget c1"]);
    assert!(is_settled(&membership.state, &membership.members));
    assert_eq!(membership.add(false, Some(2)), Err(Refusal::LastVoter(ControllerId(2))));
}

#[test]
fn the_only_controller_is_replaced_only_after_its_files_are_copied() {
    let mut membership = TestMembership::of(&[1]);
    membership.add(true, Some(1)).unwrap();
    membership.connected.insert(2, 500);
    assert_eq!(membership.report_inventory(&[]), ["[(2, Learner)]"]);
    assert!(membership.report_inventory(&[(1, 0), (2, 20)]).is_empty());
    assert_eq!(membership.delay_of(2), "c2 lacks 20 files");
    assert_eq!(membership.delay_of(1), "c2, which replaces it, does not vote yet");
    assert_eq!(membership.report_inventory(&[(1, 0), (2, 0)]), ["[(2, Voter)]"]);
    assert!(membership.report_inventory(&[(1, 0), (2, 1)]).is_empty(), "a file has arrived meanwhile");
    assert!(membership.delay_of(1).ends_with("but c2 lacks 1 file"));
    assert!(membership.report_inventory(&[(2, 0)]).is_empty(), "c1 may have files that nobody has seen");
    assert_eq!(membership.report_inventory(&[(1, 0), (2, 0)]), ["c2 leads", "[(1, Gone)]", "forget c1"]);
}

#[test]
fn a_dead_controller_is_removed_once_a_majority_has_files_and_history() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.connected.remove(&3);
    membership.execute(ClientCommand::RemoveController { id: ControllerId(3) }).unwrap();
    assert!(membership.report_inventory(&[(1, 0)]).is_empty());
    let inventory = membership.inventory.as_mut().unwrap();
    inventory.missing.insert(ControllerId(2), Missing { history: true, ..Missing::default() });
    assert!(membership.take_all_steps().is_empty());
    assert!(membership.delay_of(3).ends_with("but c2 lacks history"));
    assert_eq!(membership.report_inventory(&[(1, 0), (2, 0)]), ["[(3, Gone)]", "forget c3"]);
}

#[test]
fn a_dead_controller_is_swapped_for_its_successor_in_one_change() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.connected.remove(&3);
    membership.add(true, Some(3)).unwrap();
    membership.report_inventory(&[]);
    membership.connected.insert(4, 500);
    let steps = membership.report_inventory(&[(1, 0), (2, 0), (4, 0)]);
    assert_eq!(steps, ["[(4, Voter), (3, Gone)]", "[]", "forget c3"]);
}

#[test]
fn a_successor_token_replaces_the_old_controller_only_when_used() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.connected.remove(&3);
    let id = ContentId([1; 32]);
    let add_token = |old| {
        let admits = Admits::Successor { of: ControllerId(old) };
        ClientCommand::AddJoinToken { id, token: JoinToken { admits, expires: WallMicros(1), uses: 1 } }
    };
    assert_eq!(membership.execute(add_token(9)), Err(Refusal::UnknownController(ControllerId(9))));
    membership.execute(add_token(3)).unwrap();
    assert!(membership.take_all_steps().is_empty(), "a token that is not used removes nobody");
    membership.execute(ClientCommand::JoinController { token: id }).unwrap();
    membership.connected.insert(4, 500);
    membership.take_all_steps();
    assert_eq!(membership.members.voters, [1, 2, 4]);
}

#[test]
fn a_dead_voter_is_removed_before_a_live_one() {
    let mut membership = TestMembership::of(&[1, 2, 3, 4, 5]);
    membership.connected.remove(&5);
    for id in [4, 5].map(ControllerId) {
        membership.execute(ClientCommand::RemoveController { id }).unwrap();
    }
    assert_eq!(membership.report_inventory(&[(1, 0), (2, 0), (3, 0), (4, 0)]), ["[(5, Gone)]", "forget c5"]);
}

#[test]
fn each_voter_change_requires_a_fresh_file_inventory() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    for old in [2, 3] {
        membership.add(true, Some(old)).unwrap();
    }
    membership.report_inventory(&[]);
    membership.connected.extend([(4, 500), (5, 500)]);
    let all = [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0)];
    let steps = [(); 4].map(|()| membership.report_inventory(&all).join(" "));
    assert_eq!(steps, ["[(4, Voter)]", "[(5, Voter)]", "[(2, Gone)] forget c2", "[(3, Gone)] forget c3"]);
}

#[test]
fn three_controllers_can_be_replaced_at_the_same_time() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    for old in [1, 2, 3] {
        membership.add(true, Some(old)).unwrap();
    }
    membership.connected.extend([(4, 500), (5, 500), (6, 500)]);
    let steps = membership.take_all_steps();
    assert!(is_settled(&membership.state, &membership.members), "{steps:#?}");
    assert_eq!(membership.members.voters, [4, 5, 6]);
}

#[test]
fn a_controller_is_not_removed_if_that_would_lose_the_quorum() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.connected.remove(&3);
    membership.execute(ClientCommand::RemoveController { id: ControllerId(2) }).unwrap();
    assert_eq!(membership.take_all_steps(), Vec::<String>::new(), "controller 1 alone would be no majority");
    membership.connected.insert(3, 500);
    assert_eq!(membership.take_all_steps(), ["[(2, Gone)]", "forget c2"]);
}

/// A learner does not vote, so its removal cannot cost the majority.
#[test]
fn a_learner_is_removed_while_a_leaving_voter_must_stay() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.add(false, None).unwrap();
    membership.take_all_steps();
    membership.connected.remove(&3);
    for id in [2, 4] {
        membership.execute(ClientCommand::RemoveController { id: ControllerId(id) }).unwrap();
    }
    assert_eq!(membership.take_all_steps(), ["[(4, Gone)]", "forget c4"]);
    membership.connected.insert(3, 500);
    assert_eq!(membership.take_all_steps(), ["[(2, Gone)]", "forget c2"]);
}

#[test]
fn a_leader_that_is_being_replaced_transfers_leadership() {
    let mut membership = TestMembership::of(&[1, 2, 3]);
    membership.add(true, Some(1)).unwrap();
    membership.connected.insert(4, 500);
    membership.members = Members { voters: vec![2, 3, 4], outgoing: vec![1, 2, 3], ..Members::default() };
    assert_eq!(membership.take_all_steps()[0], "c4 leads");
    assert_eq!(membership.leader, 4);
}

/// A single controller needs no reply of others before it can answer a read.
#[test]
fn a_single_controller_answers_a_read_in_the_same_step() {
    let moment = Moment { elapsed: Millis(0), wall: WallMicros(1) };
    let member = Member { id: 1, founders: vec![1] };
    let loaded = Loaded::of(State::founded(&[1]));
    let mut core = Core::new(&member, loaded, Restored::default(), Limits::default(), moment).unwrap();
    while let Some(effect) = core.poll_effect() {
        if let Effect::Persist(persist) = effect {
            core.step(moment, Input::Persisted { number: persist.number });
        }
    }
    assert!(core.is_leading());
    core.step(moment, Input::Read { token: ClientToken(7) });
    let effects: Vec<Effect> = std::iter::from_fn(|| core.poll_effect()).collect();
    let is_readable =
        |effect: &Effect| matches!(effect, Effect::Readable { token } if *token == ClientToken(7));
    assert!(effects.iter().any(is_readable), "{effects:?}");
}
