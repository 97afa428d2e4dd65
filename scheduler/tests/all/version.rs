//! The machine version rises once every controller supports a later one. A controller that does not support it stops
//! with an error.

use crate::manual_cluster::{pool, run, select, vcpu};
use tidegate_scheduler::command::{
    After, ClientCommand, Command, DependsOn, Entry, Observation, PlanCommand, Scheduling, Submit,
};
use tidegate_scheduler::consensus::{ConsensusError, LogEntry, Restored};
use tidegate_scheduler::controllers::ControllerCard;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{ClientToken, ControllerId, Fence, NodeId, PoolId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::plan::version::next;
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::version::{FIRST, NEWEST, OLDEST, Unsupported};
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State, stored};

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
fn an_upgrade_marks_pools_and_schedules_until_they_are_applied_again() {
    use tidegate_scheduler::asset::{AssetKey, AssetKind};
    use tidegate_scheduler::command::{AssetChange, AssetCommand};

    let apply_all = |state: &mut State| {
        let put = |kind| {
            let change = AssetChange::Put { version: None, definition: b"{}".to_vec(), blobs: Vec::new() };
            ClientCommand::Asset(Box::new(AssetCommand::new(AssetKey::new("default", kind, "a"), change)))
        };
        let pool = ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 1)));
        for command in [pool, put(AssetKind::SCHEDULE), put(AssetKind::ENVIRONMENT)] {
            apply(state, Command::Client { key: None, command });
        }
    };
    let list_marked = |state: &State| {
        let assets = state.assets().list_upgraded().map(|(key, asset)| (key.kind, asset.awaits_migration()));
        (state.pool(PoolId(1)).unwrap().predates_upgrade, Vec::from_iter(assets))
    };
    let mut state = State::founded(&[1]);
    report_version(&mut state, 1, 8);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: 7 }));
    apply_all(&mut state);
    assert_eq!(list_marked(&state), (false, vec![]));

    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: 8 }));
    assert_eq!(list_marked(&state), (true, vec![(AssetKind::SCHEDULE, true)]));
    apply_all(&mut state);
    assert_eq!(list_marked(&state), (false, vec![]));
}

#[test]
fn an_upgrade_gives_serverless_runs_the_offers_of_their_pools() {
    use tidegate_scheduler::ids::RunId;
    use tidegate_scheduler::policy::Serverless;
    use tidegate_scheduler::resources::Tier;

    let mut state = State::founded(&[1]);
    report_version(&mut state, 1, 8);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: 7 }));
    let mut submit = run("waits", 1, vcpu(2));
    let sizes = [2, 4].map(|vcpu| pool("", vcpu, 0, 1).size);
    submit.scheduling.serverless = Some(Box::new(Serverless::new(Tier::Dedicated, "local", sizes.to_vec())));
    apply(&mut state, Command::Client { key: None, command: ClientCommand::Submit(Box::new(submit)) });

    let list_pools =
        |state: &State| Vec::from_iter(state.pools().map(|(_, pool)| pool.settings.name.clone()));
    let (pools, home) = (list_pools(&state), state.run(RunId(1)).unwrap().pool);
    assert_eq!(state.pool(home).unwrap().settings.policy.fallbacks, pools[1..]);
    assert_eq!((pools.len(), state.list_offers(RunId(1))), (2, &[][..]));

    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: 8 }));
    let offers = state.list_offers(RunId(1)).iter().map(|offer| state.offer(*offer).unwrap().size.clone());
    assert_eq!(Vec::from_iter(offers), sizes);
    assert_eq!((list_pools(&state), state.run(RunId(1)).unwrap().pool), (pools, home));
    assert!(state.pools().all(|(_, pool)| pool.offer.is_some() && pool.settings.policy.fallbacks.is_empty()));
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
    report_version(&mut state, 1, 2);
    apply(&mut state, Command::Plan(PlanCommand::RaiseVersion { to: 2 }));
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
        let restored = Restored::new(Default::default(), Default::default(), entries.clone());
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

    /// Lists the machine versions of the snapshots that the controller has begun.
    fn list_snapshots(&self) -> Vec<u32> {
        let to_version = |effect: &Effect| match effect {
            Effect::Snapshot { state, .. } => Some(state.version()),
            _ => None,
        };
        self.effects.iter().filter_map(to_version).collect()
    }

    fn unsupported(&self) -> Option<Unsupported> {
        self.effects.iter().find_map(|effect| match effect {
            Effect::Unsupported(why) => Some(*why),
            _ => None,
        })
    }
}

/// Builds the log of a cluster at machine version 3. Its pool needs a node, and its second controller has never started.
fn build_old_log() -> Vec<LogEntry> {
    let client = |command| Command::Client { key: None, command };
    let commands = vec![
        Command::Observed(Observation::ControllerSeen { id: ControllerId(1), card: card(3) }),
        Command::Plan(PlanCommand::RaiseVersion { to: 3 }),
        client(ClientCommand::AddController { voter: false, replaces: None }),
        client(ClientCommand::ApplyPool(Box::new(pool("main", 4, 1, 1)))),
    ];
    let mut log = SingleController::start(NEWEST, Vec::new()).written;
    log.truncate(2);
    log[1].data = stored::write(&Entry { now: Millis(0), wall: WallMicros(1), commands });
    log
}

#[test]
fn an_old_cluster_rises_to_the_oldest_version_before_it_does_anything_else() {
    let controller = SingleController::start(NEWEST, build_old_log());
    let first = controller.written[2..].iter().find(|entry| !entry.data.is_empty()).unwrap();
    let commands = Entry::decode(&first.data).unwrap().commands;
    assert_eq!(commands.last(), Some(&Command::Plan(PlanCommand::RaiseVersion { to: OLDEST })));

    // The previous release computes the same, so it must find every card changed.
    let cards = &commands[..commands.len() - 1];
    assert!(
        cards.iter().all(|command| matches!(command, Command::Observed(Observation::ControllerSeen { .. })))
    );
    let state = controller.core.state();
    assert_eq!((cards.len(), state.version(), state.refused()), (2, OLDEST, 0));
    assert_eq!(state.controller(ControllerId(1)).unwrap().card, card(OLDEST), "its address is kept");
    assert_eq!(state.nodes().count(), 1, "then it plans");
}

#[test]
fn each_rise_causes_a_snapshot_unless_the_cluster_is_new() {
    let mut new = SingleController::start(NEWEST, Vec::new());
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(NEWEST) });
    assert_eq!((new.core.state().version(), new.list_snapshots()), (NEWEST, Vec::new()));

    let mut used = SingleController::start(OLDEST, Vec::new());
    let command = ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 1)));
    used.step(Input::Client { token: ClientToken(1), key: None, command });
    let mut upgraded = SingleController::start(NEWEST, used.written);
    assert_eq!((upgraded.core.state().version(), upgraded.list_snapshots()), (OLDEST, Vec::new()));
    upgraded.step(Input::PeerSaid { peer: ControllerId(1), card: card(NEWEST) });
    assert_eq!(upgraded.list_snapshots(), [NEWEST]);

    // A controller that stopped before its snapshot was saved takes it when it replays the rise.
    assert_eq!(SingleController::start(NEWEST, upgraded.written).list_snapshots(), [NEWEST]);
}

#[test]
fn an_older_release_stops_at_an_unsupported_machine_version() {
    let mut new = SingleController::start(NEWEST, Vec::new());
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(OLDEST) });
    assert_eq!(new.core.state().version(), OLDEST);
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(NEWEST) });
    assert_eq!(new.core.state().version(), NEWEST);
    let raised = new.core.state().applied();
    new.step(Input::PeerSaid { peer: ControllerId(1), card: card(NEWEST + 1) });
    assert!(new.core.state().applied() > raised && new.unsupported().is_none());

    let mut old = SingleController::start(OLDEST, new.written.clone());
    assert_eq!(old.unsupported(), Some(Unsupported { version: NEWEST, supports: OLDEST }));
    assert_eq!(old.core.state().applied(), raised, "no later entry is applied");
    let count = old.effects.len();
    old.step(Input::Wake);
    assert_eq!((old.effects.len(), old.core.next_wakeup()), (count, None), "a stopped core ignores inputs");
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
    let mut written = SingleController::start(NEWEST, Vec::new()).written;
    let mut next = written.last().expect("a new controller writes an entry").clone();
    next.index += 1;
    next.data = vec![0x91, 0xc1];
    written.push(next.clone());
    let stopped = SingleController::start(NEWEST, written);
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
        let after = before.iter().map(|run| After::new(*run, DependsOn::Failed)).collect();
        let scheduling = Scheduling::default().with_after(after);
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
    assert_eq!(endings_of_conditional_runs(2), [completed, not_needed, not_needed]);
    assert_eq!(
        endings_of_conditional_runs(FIRST),
        [completed, not_needed, None],
        "in version 1, the cancelled second run counts as failed"
    );
}
