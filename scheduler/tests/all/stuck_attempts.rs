//! Machines that send heartbeats although their attempts do not end, that forget attempts, or that outvote a clock.

use crate::machines::{lab, submit};
use crate::manual_cluster::{ManualCluster, select};
use tidegate_scheduler::Input;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{End, FromWorker, Phase};
use tidegate_scheduler::time::{Millis, WallMicros};

fn report_clock(cluster: &mut ManualCluster, node: NodeId, clock: WallMicros) {
    cluster.step(Input::Worker { node, message: FromWorker::Health { problem: None, clock } });
}

fn report_phase(cluster: &mut ManualCluster, (node, fence): (NodeId, Fence), phase: Phase) {
    let at = cluster.moment.wall;
    report_clock(cluster, node, at);
    cluster.step(Input::Worker { node, message: FromWorker::Phase { fence, phase, at } });
}

#[test]
fn a_command_that_outlives_its_stop_cordons_its_node_but_a_slow_upload_does_not() {
    let mut cluster = lab();
    let [stuck, slow] = [("stuck", Phase::Running), ("slow", Phase::Finalizing)].map(|(name, phase)| {
        submit(&mut cluster, name);
        let attempt = cluster.attempt_of(name);
        cluster.execute(ClientCommand::Cancel(select(name, None))).unwrap();
        report_phase(&mut cluster, attempt, phase);
        attempt
    });
    cluster.advance(Millis::seconds(80));
    assert_eq!(cluster.core.state().health_problem(stuck.0), None);
    cluster.advance(Millis::seconds(120));
    report_phase(&mut cluster, stuck, Phase::Running);
    let state = cluster.core.state();
    assert!(state.cordoning_problem(stuck.0).unwrap().starts_with("attempt 1 of run stuck was stopped"));
    assert!(state.attempt(stuck.1).is_some() && state.health_problem(slow.0).is_none());
    cluster.end(stuck.0, stuck.1, End::Stopped);
    cluster.advance(Millis::seconds(2));
    assert!(cluster.core.state().node(stuck.0).unwrap().is_ready());
}

#[test]
fn a_command_that_its_node_has_forgotten_restarts_as_a_second_attempt() {
    for (phase, number) in [(Phase::Preparing, 1), (Phase::Running, 2)] {
        let mut cluster = lab();
        submit(&mut cluster, "train");
        let attempt = cluster.attempt_of("train");
        report_phase(&mut cluster, attempt, phase);
        cluster.workers.get_mut(&attempt.0).unwrap().running.clear();
        cluster.attach(attempt.0);
        cluster.advance(Millis::seconds(2));
        assert_eq!(cluster.executions.last().unwrap().attempt, number);
    }
}

#[test]
fn a_single_controller_with_a_wrong_clock_blames_itself_and_not_its_machines() {
    let mut cluster = lab();
    let true_time = cluster.moment.wall;
    for ahead in [0, 30] {
        cluster.moment.wall = true_time.after(Millis::seconds(ahead));
        for node in [1, 2, 3].map(NodeId) {
            report_clock(&mut cluster, node, true_time);
            assert_eq!(cluster.core.state().health_problem(node), None);
        }
    }
    assert_eq!(cluster.core.describe_unfitness().unwrap(), "its clock is 30 seconds ahead of most others");
}

#[test]
fn attempts_that_an_unhealthy_node_has_given_up_do_not_count_towards_its_failure_rate() {
    let mut cluster = lab();
    let bad = NodeId(1);
    for round in 0..12 {
        (0..3).for_each(|number| submit(&mut cluster, &format!("r{round}-{number}")));
        let clock = cluster.moment.wall;
        let message = FromWorker::Health { problem: Some("its disk does not respond".into()), clock };
        cluster.step(Input::Worker { node: bad, message });
        // The second pass ends the run that was requeued.
        for _ in 0..2 {
            for (node, fence) in cluster.running() {
                let end = if node == bad { End::System { reason: "stuck".into() } } else { End::Succeeded };
                cluster.end(node, fence, end);
            }
        }
        report_clock(&mut cluster, bad, clock);
    }
    (0..3).for_each(|number| submit(&mut cluster, &format!("last-{number}")));
    for (node, fence) in cluster.running().into_iter().filter(|(node, _)| *node == bad) {
        cluster.end(node, fence, End::Exited { code: 1 });
    }
    assert_eq!(cluster.core.state().quarantine_evidence(bad), None);
}
