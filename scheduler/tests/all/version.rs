//! The machine version rises once every controller supports a later one. A controller that does not support it stops
//! with an error.

use crate::manual_cluster::{pool, run, select, vcpu};
use tidegate_scheduler::access::UserChange;
use tidegate_scheduler::command::{
    After, ClientCommand, Command, DependsOn, Entry, Observation, PlanCommand, Scheduling, Submit,
};
use tidegate_scheduler::consensus::{ConsensusError, LogEntry, Restored};
use tidegate_scheduler::controllers::ControllerCard;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{ClientToken, ContentId, ControllerId, Fence, NodeId, PoolId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::plan::version::next;
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::version::{
    FIRST, HOLD_AND_DRAIN, JOB_SETTINGS, LAST_ENDS, NEWEST, TOKEN_EXPIRY, USERS, Unsupported,
};
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, Outcome, Refusal, State, stored};

fn card(supports: u32) -> ControllerCard {
    ControllerCard { address: "10.0.0.1:7400".into(), http: String::new(), supports, authority: None }
}

fn apply(state: &mut State, command: Command) {
    let entry = Entry { now: Millis(0), wall: WallMicros(0), commands: vec![command] };
    state.apply(state.applied() + 1, &entry);
}

fn report_version(state: &mut State, id: u64, supports: u32) {
    let seen = Observation::ControllerSeen { id: ControllerId(id), card: card(supports) };
    apply(state, Command::Observed(seen));
}

#[test]
fn the_machine_version_rises_once_all_controllers_support_it() {
    let mut state = State::founded(&[1, 2, 3]);
    assert_eq!((state.version(), next(&state, 9)), (FIRST, None), "no controller has reported its version");
    report_version(&mut state, 1, 3);
    report_version(&mut state, 2, 2);
    assert_eq!(next(&state, 3), None, "controller 3 has not reported its version");
    let raise = |to| Command::Plan(PlanCommand::RaiseVersion { to });
    apply(&mut state, raise(2));
    assert_eq!(
        (state.version(), state.refused()),
        (FIRST, 1),
        "the state refuses a version that not all support"
    );
    report_version(&mut state, 3, 3);
    assert_eq!(
        (next(&state, 3), next(&state, 1)),
        (Some(2), None),
        "the highest version that all controllers and the leader support"
    );
    apply(&mut state, raise(2));
    assert_eq!((state.version(), next(&state, 3)), (2, None));
    apply(&mut state, raise(2));
    apply(&mut state, raise(1));
    assert_eq!((state.version(), state.refused()), (2, 3));
    apply(
        &mut state,
        Command::Client { key: None, command: ClientCommand::AddController { voter: true, replaces: None } },
    );
    report_version(&mut state, 2, 3);
    assert_eq!(next(&state, 3), None, "the new controller has not reported its version");
}

#[test]
fn an_eviction_with_notice_counts_once_since_machine_version_2() {
    let evictions = |mut state: State| {
        let node = NodeId(1);
        let settings = Box::new(pool("main", 4, 0, 1));
        apply(&mut state, Command::Client { key: None, command: ClientCommand::ApplyPool(settings) });
        apply(&mut state, Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) }));
        apply(&mut state, Command::Observed(Observation::NodeReady { node, incarnation: 1 }));
        for notice in [Millis(30_000), Millis(20_000), Millis(0)] {
            apply(&mut state, Command::Observed(Observation::NodeEvicted { node, notice }));
        }
        state.pool(PoolId(1)).map(|pool| pool.evictions)
    };
    assert_eq!(evictions(State::founded(&[1])), Some(2), "as machine version 1 computes it");
    assert_eq!(evictions(State::new()), Some(1));
}

#[test]
fn pools_record_their_last_run_end_since_machine_version_2() {
    let mut state = State::founded(&[1]);
    state.apply(1, &Entry { now: Millis(7), wall: WallMicros(0), commands: Vec::new() });
    for command in [
        ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 1))),
        ClientCommand::Submit(Box::new(run("train", 1, vcpu(1)))),
        ClientCommand::Cancel(select("train", None)),
    ] {
        apply(&mut state, Command::Client { key: None, command });
    }
    let last_end = |state: &State| state.pool(PoolId(1)).map(|pool| pool.last_end);
    assert_eq!(last_end(&state), Some(Millis(0)), "machine version 1 cannot read it");
    report_version(&mut state, 1, LAST_ENDS);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: LAST_ENDS }));
    assert_eq!(last_end(&state), Some(Millis(7)), "the run may have ended just now");
    assert_eq!(State::decode(&state.encode()).ok(), Some(state));
}

const MOMENT: Moment = Moment { elapsed: Millis(0), wall: WallMicros(1) };

/// A single controller, with all log entries that it has written and all its other effects.
struct SingleController {
    core: Core,
    written: Vec<LogEntry>,
    effects: Vec<Effect>,
}

impl SingleController {
    fn start(supports: u32, entries: Vec<LogEntry>) -> SingleController {
        let member = Member { id: 1, founders: vec![1] };
        let limits = Limits { machine_version: supports, ..Limits::default() };
        let restored = Restored { entries: entries.clone(), ..Restored::default() };
        let loaded = Loaded::of(State::founded(&[1]));
        let core = Core::new(&member, loaded, restored, limits, MOMENT).expect("the core starts");
        let mut controller = SingleController { core, written: entries, effects: Vec::new() };
        controller.run_effects();
        controller
    }

    fn step(&mut self, input: Input) {
        self.core.step(MOMENT, input);
        self.run_effects();
    }

    fn run_effects(&mut self) {
        while let Some(effect) = self.core.poll_effect() {
            match effect {
                Effect::Persist(persist) => {
                    self.written.extend(persist.entries);
                    self.core.step(MOMENT, Input::Persisted { number: persist.number });
                }
                effect => self.effects.push(effect),
            }
        }
    }

    fn unsupported(&self) -> Option<Unsupported> {
        self.effects.iter().find_map(|effect| match effect {
            Effect::Unsupported(why) => Some(*why),
            _ => None,
        })
    }
}

#[test]
fn an_older_release_stops_at_an_unsupported_machine_version() {
    let mut new = SingleController::start(2, Vec::new());
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(1) });
    assert_eq!(new.core.state().version(), FIRST);
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(2) });
    assert_eq!(new.core.state().version(), 2);
    let raised = new.core.state().applied();
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(7) });
    assert!(new.core.state().applied() > raised && new.unsupported().is_none());

    let mut old = SingleController::start(1, new.written.clone());
    assert_eq!(old.unsupported(), Some(Unsupported { version: 2, supports: 1 }));
    assert_eq!(old.core.state().applied(), raised, "no later entry is applied");
    let count = old.effects.len();
    old.step(Input::Wake);
    assert_eq!((old.effects.len(), old.core.next_wakeup()), (count, None), "a stopped core ignores inputs");
}

/// The reply of a single controller to a command.
fn reply_to(command: ClientCommand, supports: u32) -> Option<Result<Outcome, Refusal>> {
    let mut controller = SingleController::start(supports, Vec::new());
    controller.step(Input::PeerSaid { peer: ControllerId(1), card: card(supports) });
    controller.step(Input::Client { token: ClientToken(1), key: None, command });
    controller.effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { result, .. } => Some(result),
        _ => None,
    })
}

#[test]
fn newer_commands_are_refused_until_all_controllers_support_them() {
    let workspace = || "default".to_owned();
    let name = || "x".to_owned();
    let run = Refusal::UnknownRun(name());
    let pool = Refusal::UnknownPool(name());
    let node = NodeId(7);
    let commands = [
        (ClientCommand::Keep { workspace: workspace(), run: name(), until: None }, run.clone()),
        (ClientCommand::Hold { workspace: workspace(), run: name(), held: true }, run.clone()),
        (ClientCommand::SetRun { workspace: workspace(), run: name(), settings: Vec::new() }, run.clone()),
        (ClientCommand::DeleteRun { workspace: workspace(), run: name() }, run),
        (ClientCommand::DrainNode { node, reason: String::new() }, Refusal::UnknownNode(node)),
        (ClientCommand::ResumeNode { node }, Refusal::UnknownNode(node)),
        (
            ClientCommand::DrainPool { workspace: workspace(), pool: name(), reason: String::new() },
            pool.clone(),
        ),
        (ClientCommand::ResumePool { workspace: workspace(), pool: name() }, pool),
        (
            ClientCommand::DeleteSecret { workspace: workspace(), name: name() },
            Refusal::UnknownSecret { workspace: workspace(), name: name() },
        ),
    ];
    for (command, unknown) in commands {
        assert_eq!(reply_to(command.clone(), FIRST), Some(Err(Refusal::NotUpgraded)), "{command:?}");
        assert_eq!(command.since().max(JOB_SETTINGS), HOLD_AND_DRAIN);
        assert_eq!(reply_to(command, HOLD_AND_DRAIN), Some(Err(unknown)));
    }
}

#[test]
fn token_expiry_is_refused_until_all_controllers_support_it() {
    let name = || "ann".to_owned();
    let token = ContentId([1; 32]);
    let set = |lifetime| UserChange::SetToken { name: name(), token, lifetime };
    let reply = |lifetime, supports| reply_to(ClientCommand::ChangeUser(set(lifetime)), supports);
    let unknown = Some(Err(Refusal::UnknownUser(name())));
    assert_eq!(reply(Some(Millis(1)), USERS), Some(Err(Refusal::NotUpgraded)));
    assert_eq!((&reply(None, USERS), &reply(Some(Millis(1)), TOKEN_EXPIRY)), (&unknown, &unknown));
    // The state stores digests of commands, so all releases must encode a command identically.
    assert!(stored::write(&set(None)).ends_with(&stored::write(&(name(), token))));
}

#[test]
fn a_state_with_a_later_machine_version_is_refused() {
    let mut state = State::founded(&[1]);
    let later = NEWEST + 1;
    report_version(&mut state, 1, later);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: later }));
    let member = Member { id: 1, founders: vec![1] };
    let refused = Core::new(&member, Loaded::of(state), Restored::default(), Limits::default(), MOMENT).err();
    let Some(ConsensusError::Version(why)) = refused else { panic!("{refused:?}") };
    let expected = format!("machine version {later}, and this release supports up to {NEWEST}");
    assert!(why.to_string().contains(&expected), "{why}");
}

#[test]
fn an_unreadable_log_entry_stops_the_controller() {
    let mut written = SingleController::start(1, Vec::new()).written;
    let mut next = written.last().expect("a new controller writes an entry").clone();
    next.index += 1;
    next.data = vec![0x91, 0xc1];
    written.push(next.clone());
    let stopped = SingleController::start(1, written);
    let unreadable = stopped.effects.iter().find_map(|effect| match effect {
        Effect::Unreadable { index, reason } => Some((*index, reason.clone())),
        _ => None,
    });
    let (index, reason) = unreadable.expect("the core reports the unreadable entry");
    assert_eq!(index, next.index);
    assert!(reason.contains("at byte"), "{reason}");
    assert!(stopped.core.state().applied() < next.index);
    assert_eq!(stopped.core.next_wakeup(), None, "a stopped core ignores inputs");
}

/// The endings of three runs, each of which starts only if the one before has failed, when the first run completes.
fn endings_of_conditional_runs(version: u32) -> [Option<Ending>; 3] {
    let mut state = State::founded(&[1]);
    report_version(&mut state, 1, version);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: version }));
    assert_eq!(state.version(), version);
    let client = |command| Command::Client { key: None, command };
    apply(&mut state, client(ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 1)))));
    apply(&mut state, Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) }));
    let node = NodeId(1);
    apply(&mut state, Command::Observed(Observation::NodeReady { node, incarnation: 1 }));
    let mut before: Option<&str> = None;
    for name in ["first", "second", "third"] {
        let after = before.iter().map(|run| After { run: (*run).into(), on: DependsOn::Failed }).collect();
        let scheduling = Scheduling { after, ..Scheduling::default() };
        let submit = Submit { scheduling, ..run(name, 1, vcpu(1)) };
        apply(&mut state, client(ClientCommand::Submit(Box::new(submit))));
        before = Some(name);
    }
    let slot = Slot { run: state.find_run("default", "first").unwrap().0, element: 0 };
    apply(&mut state, Command::Plan(PlanCommand::Start { slot, node, devices: Default::default() }));
    let report = Report {
        fence: Fence::new(state.applied(), 0),
        end: End::Succeeded,
        started: WallMicros(1),
        ended: WallMicros(2),
        cpu_micros: 0,
        max_rss_kib: 0,
        artifacts: Vec::new(),
        notes: Vec::new(),
    };
    apply(&mut state, Command::Observed(Observation::Ended { node, report: Box::new(report) }));
    ["first", "second", "third"].map(|run| state.find_run("default", run).unwrap().1.elements.ending())
}

#[test]
fn a_cancelled_dependency_counts_as_failed_only_in_machine_version_1() {
    let [completed, not_needed] = [Ending::Completed, Ending::Canceled].map(Some);
    assert_eq!(endings_of_conditional_runs(JOB_SETTINGS), [completed, not_needed, not_needed]);
    assert_eq!(
        endings_of_conditional_runs(FIRST),
        [completed, not_needed, None],
        "in version 1, the cancelled second run counts as failed"
    );
}
