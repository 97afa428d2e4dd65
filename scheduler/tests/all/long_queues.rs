//! A pass takes about as many steps behind a long queue as behind a short one, even if all runs differ.

use std::collections::BTreeSet;
use tidegate_scheduler::command::{
    ClientCommand, Command, Entry, Observation, PlanCommand, PoolSettings, QueueOrder, QuotaKey, RunLimits,
    Scheduling, Submit,
};
use tidegate_scheduler::forecast::{self, Blocker, Fork, IndexedFork};
use tidegate_scheduler::ids::{ContentId, NodeId, PoolId, RunId};
use tidegate_scheduler::index::Index;
use tidegate_scheduler::plan::{self, DrainMode, Plan, PlanInput};
use tidegate_scheduler::policy::{Backfill, Gang, PoolPolicy};
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Limits, State};

const NODES: u32 = 4;
const HOUR: Millis = Millis::seconds(3600);

/// Why runs wait. In each case the pool has four nodes, each with 2 of 16 vCPU and 4,000 MiB free.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Obstacle {
    /// Some runs are too large, and the others would delay a reservation.
    Reservation,
    /// No time is known, so no run gets a reservation.
    UnknownTimes,
    ConservativeBackfill,
    /// The runs are gangs, and the pool could grow but for its quota.
    Quota,
    /// The same, but the workspace may run too few elements for any gang.
    RunningLimit,
    /// The pool's fallback may have no node.
    FullFallback,
    /// The fallback could take any run, but none has waited long enough.
    DelayedFallback,
}

fn apply(state: &mut State, now: Millis, commands: Vec<Command>) {
    let changes = state.apply(state.applied() + 1, &Entry { now, wall: WallMicros(1), commands });
    changes.replies.into_iter().for_each(|(_, reply)| drop(reply.expect("the request is accepted")));
}

fn request(command: ClientCommand) -> Command {
    Command::Client { key: None, command }
}

fn pool(name: &str, max_instances: u32, policy: PoolPolicy) -> Command {
    let capacity = Resources { vcpu: 16, memory_mib: 64_000, gpu_milli: 0 };
    request(ClientCommand::ApplyPool(Box::new(
        PoolSettings::new(
            name,
            VmSize { name: "D16".into(), family: "d".into(), capacity, hourly_price_micros: 0 },
            max_instances,
        )
        .with_workspace("default".into())
        .with_region("here".into())
        .with_idle_time_before_scale_down(HOUR)
        .with_order(QueueOrder::Fair)
        .with_policy(policy),
    )))
}

fn submit(name: String, vcpu: u32, memory_mib: u64, time: Option<Millis>, count: u32) -> Command {
    let need = Need::Part(Resources { vcpu, memory_mib, gpu_milli: 0 });
    let scheduling = Scheduling::default().with_expected_time(time).with_gang(Some(Gang::default()));
    let run = Submit::new(name, need, ContentId([0; 32]));
    request(ClientCommand::Submit(Box::new(Submit { pool: Some("main".into()), count, scheduling, ..run })))
}

fn pass(state: &State, now: Millis) -> Plan {
    let silent = &BTreeSet::new();
    let limits = &Limits::default();
    let input = PlanInput { state, now, wall: state.wall(), silent, drain: DrainMode::No, limits };
    plan::plan(&input, &mut Index::of(state), &[PoolId(1)].into())
}

fn busy_pool(obstacle: Obstacle) -> State {
    let mut state = State::founded(&[1]);
    let mut policy = PoolPolicy::default();
    match obstacle {
        Obstacle::ConservativeBackfill => policy.backfill = Backfill::Conservative,
        Obstacle::FullFallback | Obstacle::DelayedFallback => policy.fallbacks = vec!["other".into()],
        _ => {}
    }
    let max = if obstacle == Obstacle::Quota { 1000 } else { NODES };
    let key = QuotaKey::new("here", Tier::Dedicated).with_family(Some("d".into()));
    let allowance =
        (obstacle != Obstacle::DelayedFallback).then(|| Allowance::limited(16 * u64::from(NODES)));
    let limits = RunLimits::default().with_max_running(Some(NODES + 1));
    let mut commands =
        vec![pool("main", max, PoolPolicy::default()), pool("other", 0, PoolPolicy::default())];
    commands.extend([pool("main", max, policy), request(ClientCommand::SetQuota { key, allowance })]);
    if obstacle == Obstacle::DelayedFallback {
        let mut options = Box::<tidegate_scheduler::policy::PoolOptions>::default();
        options.fallback_after = Millis(1000 * HOUR.0);
        let delay =
            ClientCommand::SetPoolOptions { workspace: "default".into(), pool: "main".into(), options };
        commands.extend([pool("other", 1000, PoolPolicy::default()), request(delay)]);
    }
    if obstacle == Obstacle::RunningLimit {
        commands.push(request(ClientCommand::SetWorkspace { workspace: "default".into(), limits }));
    }
    for node in 1..=u64::from(NODES) {
        commands.push(Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) }));
        commands.push(Command::Observed(Observation::NodeReady { node: NodeId(node), incarnation: 1 }));
        let time = (obstacle != Obstacle::UnknownTimes).then_some(Millis(3 * HOUR.0));
        commands.push(submit(format!("busy-{node}"), 14, 60_000, time, 1));
    }
    apply(&mut state, Millis(0), commands);
    let starts = pass(&state, Millis(0)).commands.into_iter().map(Command::Plan).collect();
    apply(&mut state, Millis(0), starts);
    state
}

/// The steps of the pass that starts a small, short run behind so many that cannot start.
fn steps(obstacle: Obstacle, queued: u64) -> u64 {
    let mut state = busy_pool(obstacle);
    let are_gangs = matches!(obstacle, Obstacle::Quota | Obstacle::RunningLimit);
    let is_timed = obstacle != Obstacle::UnknownTimes;
    let waiting = (0..queued).map(|number| {
        let dice = number * 7919 % 50_021;
        // Once all nodes are reserved, the small runs wait because they are too long to backfill.
        let (memory, time) = if obstacle == Obstacle::ConservativeBackfill && number >= 64 && number % 2 == 0
        {
            (1 + dice % 4000, 4 * HOUR.0 + dice * 10_000)
        } else {
            (4001 + dice, 60_000 + dice * 1000)
        };
        let members = if are_gangs { 2 + (number % 5) as u32 } else { 1 };
        let reserves_all = obstacle == Obstacle::ConservativeBackfill && number < 64;
        let vcpu = if reserves_all { 16 } else { 1 + (number % 4) as u32 };
        submit(format!("run-{number}"), vcpu, memory, is_timed.then_some(Millis(time)), members)
    });
    let short = submit("short".into(), 1, 100, is_timed.then_some(Millis(1000)), 1);
    apply(&mut state, Millis(1), waiting.chain([short]).collect());
    // In the gang case, plan two hours later, because the workspace's limit is reserved for a gang only after a long
    // wait.
    let plan = pass(&state, if are_gangs { Millis(2 * HOUR.0) } else { Millis(1) });
    let short = RunId(u64::from(NODES) + queued + 1);
    let is_short = matches!(
        plan.commands[..],
        [PlanCommand::Start { slot, .. }] | [PlanCommand::Start { slot, .. }, PlanCommand::Pin { .. }] if slot.run == short
    );
    assert!(is_short, "{obstacle:?} behind {queued} runs: {:?}", plan.commands);
    plan.steps
}

#[test]
fn planning_steps_grow_less_than_threefold_for_a_40_times_longer_queue() {
    use Obstacle::{
        ConservativeBackfill, DelayedFallback, FullFallback, Quota, Reservation, RunningLimit, UnknownTimes,
    };
    for obstacle in
        [Reservation, UnknownTimes, ConservativeBackfill, Quota, RunningLimit, FullFallback, DelayedFallback]
    {
        let short = steps(obstacle, 500);
        let long = steps(obstacle, 20_000);
        assert!(long < 3 * short, "{obstacle:?}: {short} steps behind 500 runs, {long} behind 20,000");
    }
}

#[test]
fn every_run_of_a_long_queue_has_its_exact_position() {
    let mut state = busy_pool(Obstacle::Reservation);
    let queued = 52_000;
    let waiting = (0..queued).map(|number| submit(format!("run-{number}"), 4, 1 + number % 3, None, 1));
    apply(&mut state, Millis(1), waiting.collect());
    let id = |ahead: u64| RunId(u64::from(NODES) + ahead + 1);
    let mut present = IndexedFork::around(Fork::of_state(&state, Limits::default()), id(queued - 1));
    for ahead in [1, queued / 2 - 1, queued / 2, queued - 2, queued - 1] {
        assert_eq!(
            forecast::reasons(&mut present, id(ahead))[0],
            Blocker::Queue { pool: "main".into(), ahead }
        );
    }
}

#[test]
fn queue_position_accounts_for_a_small_teams_turns_in_a_long_queue() {
    let mut state = busy_pool(Obstacle::Reservation);
    let of_team = |name: &str, team: &str, count, priority| {
        let scheduling = Scheduling::default().with_team(Some(team.into()));
        let run = Submit::new(name, Need::WholeNode, ContentId([0; 32]));
        let run = Submit { pool: Some("main".into()), count, priority, scheduling, ..run };
        request(ClientCommand::Submit(Box::new(run)))
    };
    let waiting = vec![
        of_team("first", "vision", 60_000, 50),
        of_team("second", "vision", 60_000, 50),
        of_team("own", "vision", 1, 50),
        of_team("few", "nlp", 3, 50),
        of_team("unimportant", "nlp", 5, 1),
    ];
    apply(&mut state, Millis(1), waiting);
    let (own, _) = state.find_run("default", "own").unwrap();
    let mut present = IndexedFork::around(Fork::of_state(&state, Limits::default()), own);
    assert_eq!(
        forecast::reasons(&mut present, own)[0],
        Blocker::Queue { pool: "main".into(), ahead: 120_003 }
    );
}
