//! Measures how long it takes to save, send and load the state of a large cluster, and how long that blocks the leader's
//! core. Two controllers run such a cluster under load, and an empty third one joins.
//!
//! ```text
//! cargo run --release -p tidegate-controller --example snapshot_rate -- [RUNS] [NODES]
//! ```

#[path = "../tests/all/support.rs"]
mod support;

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tidegate_controller::disk::{DataFolder, DurableLog, LogOptions, SnapshotStore};
use tidegate_controller::{Controller, ControllerConfig, JoinBundle, RunningController, found, start};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, Observation, PlanCommand, PoolSettings};
use tidegate_scheduler::consensus::{HardState, Members, SnapshotPoint};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId, Slot};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Limits, Loaded, State};
use tidegate_store::{BlobStore, RunHistory, StoreOptions};

const COMMANDS_PER_ENTRY: usize = 4096;

fn run(name: &str) -> ClientCommand {
    support::submit(name, &format!("{{\"command\":\"true\",\"name\":\"{name}\"}}"))
}

/// A pool of at most `nodes` nodes.
fn pool(nodes: u32) -> ClientCommand {
    let ClientCommand::ApplyPool(settings) = support::pool() else {
        unreachable!("support::pool() returns ApplyPool")
    };
    ClientCommand::ApplyPool(Box::new(PoolSettings { max_instances: nodes, ..*settings }))
}

/// A cluster with one run on each node, and `runs` queued runs.
fn large_state(runs: u64, nodes: u64) -> State {
    let mut state = State::founded(&[1, 2, 3]);
    let mut apply = |commands: Vec<Command>| {
        let entry = Entry { now: state.now(), wall: WallMicros(1), commands };
        state.apply(state.applied() + 1, &entry);
    };
    let client = |command| Command::Client { key: None, command };
    apply(vec![client(pool(nodes as u32))]);
    apply((0..nodes).map(|_| Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) })).collect());
    let ready = |node| Command::Observed(Observation::NodeReady { node: NodeId(node), incarnation: node });
    apply((1..=nodes).map(ready).collect());
    let all: Vec<u64> = (1..=runs + nodes).collect();
    for part in all.chunks(COMMANDS_PER_ENTRY) {
        apply(part.iter().map(|n| client(run(&format!("run-{n}")))).collect());
    }
    let begin = |n| {
        let slot = Slot { run: RunId(n), element: 0 };
        Command::Plan(PlanCommand::Start { slot, node: NodeId(n), devices: Default::default() })
    };
    apply((1..=nodes).map(begin).collect());
    state
}

fn limits() -> Limits {
    // The nodes have no agents, so they must not be treated as lost.
    Limits { lost_after: Millis::seconds(3600), entries_per_snapshot: u64::MAX, ..Limits::default() }
}

fn config(data: &Path, listen: SocketAddr) -> ControllerConfig {
    ControllerConfig { listen, log: LogOptions::default(), ..support::config(data, limits()) }
}

/// Makes a founder's data folder that contains this state as a snapshot.
fn prepare_founder(data: &Path, bundle: &JoinBundle, image: &[u8], point: &SnapshotPoint) {
    bundle.install(data).expect("the bundle is installed");
    let folder = DataFolder::open(data).expect("the data folder opens");
    SnapshotStore::of(&folder).save(point, image).expect("the snapshot is saved");
    let (mut log, _) = DurableLog::open(&folder, Default::default()).expect("the log opens");
    let hard_state = HardState { term: point.term, vote: 0, commit: point.index };
    log.restart_after(point, hard_state).expect("the log restarts after the snapshot");
    let blobs =
        BlobStore::open(folder.store().join("blobs"), StoreOptions::default()).expect("the blob store opens");
    let history = RunHistory::open(&folder.store().join("history.db"), blobs).expect("run history opens");
    history.mark(point.index).expect("history accepts the log position");
}

async fn wait_for_leader(running: &[RunningController]) -> Controller {
    loop {
        for one in running {
            if one.controller.leadership().borrow().leading {
                return one.controller.clone();
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

fn main() {
    let mut arguments =
        std::env::args().skip(1).map(|word| word.parse::<u64>().expect("the arguments are numbers"));
    let runs = arguments.next().unwrap_or(1_000_000);
    let nodes = arguments.next().unwrap_or(10_000);
    let began = Instant::now();
    let state = large_state(runs, nodes);
    println!("state with {runs} queued runs and {nodes} busy nodes: created in {:.1?}", began.elapsed());
    let began = Instant::now();
    let image = state.encode();
    println!("encoded: {} bytes in {:.1?}", image.len(), began.elapsed());
    let began = Instant::now();
    drop(Loaded::decode(&image).expect("the encoded state can be decoded"));
    println!("decoded and indexed in {:.1?}", began.elapsed());

    let temp = tempfile::tempdir().expect("a temporary folder");
    let sockets: Vec<UdpSocket> =
        (0..3).map(|_| UdpSocket::bind("127.0.0.1:0").expect("a port is free")).collect();
    let at: Vec<SocketAddr> =
        sockets.iter().map(|s| s.local_addr().expect("the socket has an address")).collect();
    drop(sockets);
    let names: Vec<String> = at.iter().map(ToString::to_string).collect();
    let bundles = found("large", &names).expect("the certificates can be made");
    let members = Members::of(&[1, 2, 3]);
    let point = SnapshotPoint { index: state.applied(), term: 1, members };
    let folder = |n: usize| temp.path().join(format!("c{n}"));
    for n in 1..=2 {
        prepare_founder(&folder(n), &bundles[n - 1], &image, &point);
    }
    bundles[2].install(&folder(3)).expect("the bundle is installed");
    drop((state, image));
    actix::System::new().block_on(measure([folder(1), folder(2), folder(3)].to_vec(), at, temp.path()));
}

async fn measure(folders: Vec<std::path::PathBuf>, at: Vec<SocketAddr>, temp: &Path) {
    let began = Instant::now();
    let first = start(config(&folders[0], at[0])).await.expect("the controller starts");
    let second = start(config(&folders[1], at[1])).await.expect("the controller starts");
    let running = vec![first, second];
    let leader = wait_for_leader(&running).await;
    println!("two controllers started with this state, and one leads: {:.1?}", began.elapsed());
    let (stop, accepted) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load = actix_rt::spawn(load(leader.clone(), stop.clone(), accepted.clone()));
    let spent = Instant::now();
    let mut quiet = Duration::ZERO;
    leader.longest_step().await.expect("the core replies");
    while spent.elapsed() < Duration::from_secs(3) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        quiet = quiet.max(leader.longest_step().await.expect("the core replies"));
    }
    println!(
        "under load, without snapshots: {} accepted/s, longest step {quiet:.1?}",
        accepted.load(Ordering::Relaxed) / 3
    );

    let began = Instant::now();
    let fork =
        leader.read(|core| (core.state().fork(), core.state().applied())).await.expect("the core replies");
    let forked = began.elapsed();
    let path = temp.join("saved");
    let saving = actix_rt::task::spawn_blocking(move || {
        let (state, index) = fork;
        let folder = DataFolder::open(path).expect("the data folder opens");
        let point = SnapshotPoint { index, term: 1, members: Members::of(&[1, 2, 3]) };
        SnapshotStore::of(&folder).save(&point, state.encode().as_slice()).expect("the snapshot is saved");
    });
    saving.await.expect("the snapshot thread does not panic");
    let longest = leader.longest_step().await.expect("the core replies");
    println!(
        "forked in {forked:.1?}; saved and synced in {:.1?}; longest step {longest:.1?}",
        began.elapsed()
    );

    let began = Instant::now();
    let before = accepted.load(Ordering::Relaxed);
    let third = start(config(&folders[2], at[2])).await.expect("the controller starts");
    loop {
        let applied = third.controller.read(|core| core.state().applied()).await.expect("the core replies");
        if applied > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let took = began.elapsed();
    third.controller.readable().await.expect("the core replies");
    let longest = leader.longest_step().await.expect("the core replies");
    let during = accepted.load(Ordering::Relaxed) - before;
    println!(
        "an empty controller started, received and loaded the snapshot in {took:.1?}, and had caught up after {:.1?}; \
         {during} submissions were accepted meanwhile; the leader's longest step took {longest:.1?}",
        began.elapsed()
    );
    stop.store(true, Ordering::Relaxed);
    load.await.expect("the load task does not panic");
    println!("longest step of a core: {:.1?} (target: 50 ms)", longest.max(quiet));
    for one in running.into_iter().chain([third]) {
        one.stop().await;
    }
}

/// Submits runs one by one until `stop` is set.
async fn load(controller: Controller, stop: Arc<AtomicBool>, accepted: Arc<AtomicU64>) {
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        n += 1;
        if controller.ask(None, run(&format!("more-{n}"))).await.is_ok() {
            accepted.fetch_add(1, Ordering::Relaxed);
        }
    }
}
