//! Local nodes that reject runs.

use super::{attempts, part};
use crate::manual_cluster::{ManualCluster, pool};
use tidegate_scheduler::Input;
use tidegate_scheduler::State;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::state::elements::Tries;
use tidegate_scheduler::time::WallMicros;

const FULL: &str = "its disk is nearly full";

/// A health report with a clock that would be wrong for a machine.
fn health(node: NodeId, problem: Option<&str>) -> Input {
    let message = FromWorker::Health { problem: problem.map(str::to_owned), clock: WallMicros(u64::MAX) };
    Input::Worker { node, message }
}

/// The only node of a pool has rejected the run `train`.
fn cluster_with_rejection() -> (ManualCluster, NodeId) {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("small", 2, 1, 1));
    cluster.submit(part("train", 1, 0));
    let (node, fence) = cluster.attempt_of("train");
    let mut report = cluster.end_without_report(node, fence, End::System { reason: "no".into() }).unwrap();
    report.started = WallMicros(0);
    cluster.step(health(node, Some(FULL)));
    cluster.step(Input::Worker { node, message: FromWorker::Ended(Box::new(report)) });
    (cluster, node)
}

#[test]
fn a_rejected_run_keeps_its_retries_and_waits_for_a_passing_health_check() {
    let (mut cluster, node) = cluster_with_rejection();
    assert!(attempts(&cluster, "train").is_empty());
    let restored = State::decode(&cluster.core.state().encode()).unwrap();
    assert_eq!(restored.cordoning_problem(node), Some(FULL));
    cluster.execute(ClientCommand::ResumeNode { node }).unwrap();
    assert!(attempts(&cluster, "train").is_empty());
    cluster.step(health(node, None));
    assert_eq!(attempts(&cluster, "train"), [(node.0, Tries { earlier: 1, ..Tries::default() })]);
    cluster.check();
}

#[test]
fn a_passing_health_check_does_not_end_a_clients_drain() {
    let (mut cluster, node) = cluster_with_rejection();
    cluster.execute(ClientCommand::DrainNode { node, reason: "new disks".into() }).unwrap();
    cluster.step(health(node, None));
    assert!(attempts(&cluster, "train").is_empty());
    cluster.execute(ClientCommand::ResumeNode { node }).unwrap();
    assert_eq!(attempts(&cluster, "train").len(), 1);
}

#[test]
fn a_health_report_is_not_lost_while_the_previous_one_is_in_flight() {
    let (mut cluster, node) = cluster_with_rejection();
    cluster.core.step(cluster.moment, health(node, None));
    cluster.step(health(node, Some(FULL)));
    assert_eq!(cluster.core.state().cordoning_problem(node), Some(FULL));
}
