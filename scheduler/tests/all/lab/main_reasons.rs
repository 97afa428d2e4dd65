//! A stated reason is one whose removal would help.

use super::support::report_gpus;
use super::{A100, RTX, build_job, create_lab, submit};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::{Blocker, Fork, IndexedFork, choose_main_reason, reasons};
use tidegate_scheduler::gpu_record::GpuHealth;
use tidegate_scheduler::ids::NodeId;

fn submit_for_a100(cluster: &mut ManualCluster, name: &str, gpus: u32) {
    let mut job = build_job(name, "ann", gpus);
    job.settings.require.insert("gpu".into(), "A100".into());
    submit(cluster, job);
}

fn drain(cluster: &mut ManualCluster, node: u64) {
    cluster.execute(ClientCommand::DrainNode { node: NodeId(node), reason: String::new() }).unwrap();
}

/// Returns all reasons of a run, and the main one.
fn explain(cluster: &ManualCluster, name: &str) -> (Vec<Blocker>, Blocker) {
    let (id, _) = cluster.core.state().find_run("default", name).unwrap();
    let mut present = IndexedFork::around(Fork::of(&cluster.core), id);
    let found = reasons(&mut present, id);
    let main = choose_main_reason(&present, id, &found).unwrap().clone();
    (found, main)
}

fn is_drain(reason: &Blocker) -> bool {
    matches!(reason, Blocker::NodesDrained { .. })
}

#[test]
fn a_drained_machine_is_a_reason_only_if_it_could_hold_the_run() {
    for (spare, is_reason) in [((2, RTX), false), ((1, A100), false), ((2, A100), true)] {
        let mut cluster = create_lab(&[(2, A100), spare]);
        drain(&mut cluster, 2);
        submit_for_a100(&mut cluster, "holder", 2);
        submit_for_a100(&mut cluster, "waiter", 2);

        let (found, main) = explain(&cluster, "waiter");
        assert_eq!(found.iter().any(is_drain), is_reason, "{found:?}");
        assert_eq!(is_drain(&main), is_reason, "{main:?}");
    }
}

#[test]
fn a_drained_machine_is_the_main_reason_only_for_the_runs_that_it_would_start() {
    let mut cluster = create_lab(&[(1, A100), (1, A100)]);
    drain(&mut cluster, 2);
    for name in ["holder", "first", "second"] {
        submit_for_a100(&mut cluster, name, 1);
    }

    assert!(is_drain(&explain(&cluster, "first").1));
    let (found, main) = explain(&cluster, "second");
    assert!(found.iter().any(is_drain) && !is_drain(&main), "{main:?} of {found:?}");
}

#[test]
fn a_broken_gpu_is_the_main_reason_if_the_run_needs_it_or_would_start_on_it() {
    for (held, needed, is_main) in [(3, 1, true), (3, 2, false), (1, 4, true)] {
        let mut cluster = create_lab(&[(4, A100)]);
        report_gpus(&mut cluster, 1, &[A100; 4], |gpus| gpus[3].health = GpuHealth::Unhealthy("ECC".into()));
        submit_for_a100(&mut cluster, "holder", held);
        submit_for_a100(&mut cluster, "waiter", needed);

        let (_, main) = explain(&cluster, "waiter");
        assert_eq!(matches!(main, Blocker::GpuOutOfService { .. }), is_main, "{main:?}");
    }
}
