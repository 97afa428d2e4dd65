//! Random histories with client requests, ended attempts, lost messages, lost nodes and crashes of the controller. The state is
//! checked after every step. A failing case prints its steps; `PROPTEST_CASES` sets the number of cases.

use crate::manual_cluster::{self, ManualCluster, pool, run, select, vcpu};
use proptest::prelude::*;
use std::cell::RefCell;
use std::collections::BTreeMap;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::message::End;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Limits, Outcome, State};

#[derive(Clone, Debug)]
enum HistoryStep {
    Submit { count: u32, vcpu: u32, retries: u16, again: bool },
    End { which: usize, how: u8 },
    Cancel { which: usize, element: Option<u32> },
    Retry { which: usize, element: Option<u32> },
    Quota(Option<u64>),
    Pool { max: u32 },
    Pass(u64),
    Sync(bool),
    WorkerDies(usize),
    WorkerReattaches(usize),
    NodeVanishes(usize),
    Crash,
}

fn step() -> impl Strategy<Value = HistoryStep> {
    let element = || prop::option::of(0..6u32);
    prop_oneof![
        6 => (1..6u32, 0..5u32, 0..3u16, any::<bool>())
            .prop_map(|(count, vcpu, retries, again)| HistoryStep::Submit { count, vcpu, retries, again }),
        12 => (any::<usize>(), 0..12u8).prop_map(|(which, how)| HistoryStep::End { which, how }),
        2 => (any::<usize>(), element()).prop_map(|(which, element)| HistoryStep::Cancel { which, element }),
        2 => (any::<usize>(), element()).prop_map(|(which, element)| HistoryStep::Retry { which, element }),
        1 => prop::option::of(0..40u64).prop_map(HistoryStep::Quota),
        1 => (0..5u32).prop_map(|max| HistoryStep::Pool { max }),
        4 => (0..200_000u64).prop_map(HistoryStep::Pass),
        2 => any::<bool>().prop_map(HistoryStep::Sync),
        1 => any::<usize>().prop_map(HistoryStep::WorkerDies),
        2 => any::<usize>().prop_map(HistoryStep::WorkerReattaches),
        1 => any::<usize>().prop_map(HistoryStep::NodeVanishes),
        2 => Just(HistoryStep::Crash),
    ]
}

/// The acknowledged runs and the requested retries, and the numbers of crashes and of ended attempts.
#[derive(Default)]
struct ClientRecords {
    runs: Vec<String>,
    retried: BTreeMap<String, u32>,
    crashes: u32,
    ends: u32,
}

fn make_end(how: u8) -> End {
    match how {
        0..=5 => End::Succeeded,
        6..=7 => End::Exited { code: 1 },
        8 => End::Signaled { signal: 9, out_of_memory: true },
        9 => End::TimedOut,
        10 => End::Stopped,
        _ => End::System { reason: "a lost keeper".into() },
    }
}

fn nth<T: Copy>(all: &[T], which: usize) -> Option<T> {
    (!all.is_empty()).then(|| all[which % all.len()])
}

/// An agent loses its folder and its attempts, and attaches with a new incarnation.
fn lose_agent_folder(cluster: &mut ManualCluster, node: NodeId) {
    let worker = cluster.workers.get_mut(&node).expect("the node is one of the listed ones");
    *worker = manual_cluster::Worker { incarnation: worker.incarnation + 1000, ..Default::default() };
    cluster.attach(node);
    cluster.run_effects();
}

fn take_step(cluster: &mut ManualCluster, records: &mut ClientRecords, step: HistoryStep) {
    match step {
        HistoryStep::Submit { count, vcpu: part, retries, again } => {
            let name = if again && !records.runs.is_empty() {
                records.runs[count as usize % records.runs.len()].clone()
            } else {
                format!("run-{}", cluster.events.len())
            };
            let need = if part == 0 { Need::WholeNode } else { vcpu(part) };
            let submit = tidegate_scheduler::command::Submit { retries, ..run(&name, count, need) };
            let token = cluster.send(ClientCommand::Submit(Box::new(submit)));
            if let Some(Ok(Outcome::Submitted { known: false, .. })) = cluster.replies.get(&token) {
                records.runs.push(name);
            }
        }
        HistoryStep::End { which, how } => {
            if let Some((node, fence)) = nth(&cluster.running(), which) {
                cluster.end(node, fence, make_end(how));
                records.ends += 1;
            }
        }
        HistoryStep::Cancel { .. } | HistoryStep::Retry { .. } if records.runs.is_empty() => {}
        HistoryStep::Cancel { which, element } => {
            let name = &records.runs[which % records.runs.len()].clone();
            cluster.send(ClientCommand::Cancel(select(name, element)));
        }
        HistoryStep::Retry { which, element } => {
            let name = records.runs[which % records.runs.len()].clone();
            cluster.send(ClientCommand::Retry(select(&name, element)));
            *records.retried.entry(name).or_default() += 1;
        }
        HistoryStep::Quota(limit) => _ = cluster.send(manual_cluster::limit(limit)),
        HistoryStep::Pool { max } => {
            _ = cluster.send(ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, max))))
        }
        HistoryStep::Pass(span) => cluster.advance(Millis(span)),
        HistoryStep::Sync(automatic) => {
            cluster.automatic = automatic;
            cluster.run_effects();
        }
        HistoryStep::WorkerDies(which) => {
            let nodes: Vec<_> = cluster.workers.keys().copied().collect();
            if let Some(node) = nth(&nodes, which) {
                lose_agent_folder(cluster, node);
            }
        }
        HistoryStep::WorkerReattaches(which) => {
            let nodes: Vec<_> = cluster.workers.keys().copied().collect();
            if let Some(node) = nth(&nodes, which) {
                cluster.attach(node);
                cluster.run_effects();
            }
        }
        HistoryStep::NodeVanishes(which) => {
            let nodes: Vec<_> = cluster.workers.keys().copied().collect();
            if let Some(node) = nth(&nodes, which) {
                cluster.remove_node(node);
                cluster.run_effects();
            }
        }
        HistoryStep::Crash => {
            records.crashes += 1;
            cluster.crash();
        }
    }
}

/// Checks that no acknowledged run is lost, and that no element has more results than one and its retries.
fn check(cluster: &ManualCluster, records: &ClientRecords) {
    cluster.check();
    for name in &records.runs {
        assert!(
            cluster.core.state().find_run("default", name).is_some(),
            "run {name} was acknowledged, but is missing"
        );
    }
    for ((id, element), count) in cluster.results() {
        let name = cluster.events.iter().find_map(|event| match &event.what {
            What::Submitted { run, submit, .. } if run.0 == id => Some(submit.name.clone()),
            _ => None,
        });
        let again = name.and_then(|name| records.retried.get(&name).copied()).unwrap_or_default();
        assert!(count <= 1 + again, "element {element} of r{id} has {count} results");
    }
}

/// Removes all faults, and checks that all runs end.
fn end_all_runs(cluster: &mut ManualCluster) {
    cluster.automatic = true;
    cluster.run_effects();
    cluster.execute(manual_cluster::limit(None)).unwrap();
    cluster.execute(ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 3)))).unwrap();
    for _ in 0..400 {
        let nodes: Vec<_> = cluster.workers.keys().copied().collect();
        for node in nodes {
            cluster.attach(node);
            cluster.run_effects();
        }
        for (node, fence) in cluster.running() {
            let stopped = cluster.workers[&node].stopping.contains(&fence);
            cluster.end(node, fence, if stopped { End::Stopped } else { End::Succeeded });
        }
        cluster.advance(Millis::seconds(2));
        if cluster.core.state().runs().iter().all(|(_, run)| run.ended.is_some()) {
            return;
        }
    }
    let open: Vec<_> = cluster.core.state().runs().iter().filter(|(_, run)| run.ended.is_none()).collect();
    panic!("these runs do not end: {open:#?}");
}

/// What all histories together have contained.
#[derive(Debug, Default)]
struct HistoryCoverage {
    crashes: u32,
    ends: u32,
    retries: u32,
    snapshots: u32,
}

thread_local! {
    static COVERAGE: RefCell<HistoryCoverage> = RefCell::default();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    fn no_acknowledged_run_is_lost_or_doubled(steps in prop::collection::vec(step(), 1..120), tight: bool) {
        // With small limits, snapshots and log compaction happen often.
        let limits = if tight {
Limits { entries_per_snapshot: 7, tail_bytes: 0, commands_per_entry: 2, ..Limits::default() }
} else {
Limits::default()
};
        let mut cluster = ManualCluster::with(limits);
        cluster.apply_pool(pool("main", 4, 0, 3));
        let mut records = ClientRecords::default();
        for step in steps {
            take_step(&mut cluster, &mut records, step);
            check(&cluster, &records);
        }
        end_all_runs(&mut cluster);
        check(&cluster, &records);
        let state = cluster.core.state();
        let image = state.encode();
        prop_assert_eq!(&State::decode(&image).unwrap(), state);
        for (id, run) in state.runs().iter() {
            for element in 0..run.elements.count() {
                let slot = tidegate_scheduler::ids::Slot { run: id, element };
                prop_assert!(matches!(state.element(slot), Some(ElementState::Ended(_))));
            }
        }
        COVERAGE.with_borrow_mut(|seen| {
            seen.crashes += records.crashes;
            seen.ends += records.ends;
            seen.retries += records.retried.len() as u32;
            seen.snapshots += u32::from(cluster.snapshot.is_some());
        });
    }
}

/// Runs the random histories, and checks that they contain enough crashes, ends, retries and snapshots.
#[test]
fn random_histories_lose_no_acknowledged_run() {
    no_acknowledged_run_is_lost_or_doubled();
    let seen = COVERAGE.take();
    assert!(seen.crashes > 100 && seen.ends > 1000 && seen.retries > 50 && seen.snapshots > 50, "{seen:?}");
}
