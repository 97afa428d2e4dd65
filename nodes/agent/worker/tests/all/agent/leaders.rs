//! Several controllers, one of which leads: the node reports to the leader and obeys it alone.

use std::{fs, path::Path, sync::atomic::Ordering};

use tidegate_types::{
    ids::Fence,
    job::OnDisconnect,
    message::{End, FromWorker, Phase, StopCause, ToWorker},
};
use tidegate_wire::{bulk::LogStream, node::FromNode};

use crate::agent::{
    controller::TestController,
    node::{AgentNode, assignment, job, until},
};

/// A node with three controllers. The first one leads, in term 1.
async fn three_controllers() -> (AgentNode, TestController, TestController) {
    let mut node = AgentNode::prepare(|_| {});
    let mut second = node.controller.peer("c2");
    let mut third = node.controller.peer("c3");
    node.write_addresses(&[node.controller.address(), second.address(), third.address()]);
    node.start_agent();
    node.controller.wait_connected().await;
    second.wait_connected().await;
    third.wait_connected().await;
    assert_eq!(node.controller.lead(1).await, []);
    (node, second, third)
}

/// A command that runs until a file exists.
fn wait_for_file(go: &Path) -> String {
    format!("echo here; while [ ! -e {} ]; do sleep 0.01; done; echo done", go.display())
}

fn count_ends(controller: &TestController) -> usize {
    controller.received().iter().filter(|message| matches!(message, FromNode::Ended { .. })).count()
}

#[actix_rt::test]
async fn result_is_sent_only_to_the_current_leader() {
    let (mut node, mut second, mut third) = three_controllers().await;
    let go = node.path("go");
    node.run(1, &wait_for_file(&go)).await;
    node.controller.phase(1, Phase::Running).await;
    assert_eq!(second.lead(2).await, [(Fence(1), Phase::Running)]);
    fs::write(&go, "").unwrap();
    let ended = second.wait_ended(1).await;
    assert_eq!((ended.end(), second.stdout(&ended).as_str()), (&End::Succeeded, "here\ndone\n"));
    second.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
    // Make each controller leader again: any report that was queued for it would arrive before the reply.
    assert_eq!(third.lead(3).await, []);
    assert_eq!(second.lead(4).await, []);
    assert_eq!(node.controller.lead(5).await, []);
    assert_eq!([count_ends(&node.controller), count_ends(&second), count_ends(&third)], [0; 3]);
}

#[actix_rt::test]
async fn unacknowledged_result_is_resent_to_the_next_leader() {
    let (mut node, mut second, _third) = three_controllers().await;
    node.run(1, "head -c 20000 /dev/zero | tr '\\0' x > outputs/x").await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
    assert_eq!(second.lead(2).await, [(Fence(1), Phase::Finalizing)]);
    let ended = second.wait_ended(1).await;
    assert_eq!(second.files(&ended.artifacts.default.unwrap())[0].1.len(), 20_000);
    second.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
}

#[actix_rt::test]
async fn orders_of_a_previous_leader_are_ignored() {
    let (mut node, mut second, mut third) = three_controllers().await;
    node.run(1, "exec sleep 1000").await;
    node.controller.phase(1, Phase::Running).await;
    node.run(2, "true").await;
    node.controller.wait_ended(2).await;
    let known = [(Fence(1), Phase::Running), (Fence(2), Phase::Finalizing)];
    assert_eq!(second.lead(2).await, known);
    let body = job("true", "");
    for stale in [&node.controller, &third] {
        stale.send_message(ToWorker::Stop { fence: Fence(1), cause: StopCause::Superseded }).await;
        stale.send_message(ToWorker::Acknowledge { fence: Fence(2) }).await;
        stale.assign(assignment(3, &body), Some(&body)).await;
        stale.send_message(ToWorker::Leave).await;
    }
    // These requests use the same streams as the stale orders, so the node has read all of those before it responds.
    assert_eq!(third.lead(3).await, known);
    assert_eq!(node.controller.lead(4).await, known);
    node.controller.send_message(ToWorker::Stop { fence: Fence(1), cause: StopCause::Canceled }).await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Stopped);
}

#[actix_rt::test]
async fn attach_with_a_lower_term_is_ignored_but_the_same_term_gets_a_response() {
    let (node, mut second, mut third) = three_controllers().await;
    assert_eq!(second.lead(5).await, []);
    assert_eq!(second.lead(5).await, []);
    third.send_message(ToWorker::Attach { term: 4 }).await;
    node.controller.send_message(ToWorker::Attach { term: 1 }).await;
    until("both are refused", || node.log().matches("led in an earlier term").count() == 2).await;
    second.assign(assignment(1, &job("true", "")), Some(&job("true", ""))).await;
    assert_eq!(*second.wait_ended(1).await.end(), End::Succeeded);
    second.heartbeats(2).await;
    assert_eq!(third.lead(6).await, [(Fence(1), Phase::Finalizing)]);
    // A response to the lower term would have arrived before the response to term 6.
    let is_health = |message: &&FromNode| {
        matches!(
            message,
            FromNode::Say(FromWorker::Health { .. } | FromWorker::Isolation(_) | FromWorker::MissingTools(_))
        )
    };
    let messages: Vec<&FromNode> = third.received().iter().filter(|message| !is_health(message)).collect();
    assert!(matches!(messages[..], [FromNode::Say(FromWorker::Reachable { .. })]), "{messages:?}");
    assert_eq!(*third.wait_ended(1).await.end(), End::Succeeded);
}

#[actix_rt::test]
async fn new_controllers_are_connected_and_removed_ones_are_disconnected() {
    let mut node = AgentNode::new().await;
    let mut second = node.controller.peer("c2");
    let mut third = node.controller.peer("c3");
    node.run(1, "exec sleep 1000").await;
    node.controller.phase(1, Phase::Running).await;
    node.write_addresses(&[node.controller.address(), second.address()]);
    second.wait_connected().await;
    node.controller.heartbeats(1).await;
    assert_eq!(second.lead(2).await, [(Fence(1), Phase::Running)]);
    // The first controller is replaced. The link to the leader stays open.
    node.write_addresses(&[second.address(), third.address()]);
    node.controller.wait_closed().await;
    third.wait_connected().await;
    second.send_message(ToWorker::Stop { fence: Fence(1), cause: StopCause::Canceled }).await;
    assert_eq!(*second.wait_ended(1).await.end(), End::Stopped);
    // A file without addresses is an error, and disconnects no controller.
    fs::write(&node.config.controller_file, "# soon\n").unwrap();
    until("the error is logged", || node.log().contains("names no controller")).await;
    second.heartbeats(1).await;
    // Even the leader is disconnected when its address is removed. The other controller is already connected.
    node.write_addresses(&[third.address()]);
    second.wait_closed().await;
    assert_eq!(third.lead(3).await, [(Fence(1), Phase::Finalizing)]);
}

#[actix_rt::test]
async fn without_a_leader_runs_are_stopped_even_if_controllers_are_connected() {
    let (mut node, mut second, _third) = three_controllers().await;
    let stopped = node.path("stopped");
    let body =
        job(&format!("trap 'touch {}; exit 0' TERM; while :; do sleep 0.01; done", stopped.display()), "");
    let mut stops = assignment(1, &body);
    stops.on_disconnect = OnDisconnect::Stop;
    node.run_assignment(stops, Some(&body)).await;
    node.controller.phase(1, Phase::Running).await;
    node.run(2, "exec sleep 1000").await;
    node.controller.phase(2, Phase::Running).await;
    node.controller.vanish().await;
    until("the run was told to stop", || stopped.exists()).await;
    let attempts = second.lead(2).await;
    assert_eq!(attempts.last(), Some(&(Fence(2), Phase::Running)));
    let ended = second.wait_ended(1).await;
    assert_eq!(*ended.end(), End::Stopped);
    assert!(ended.notes().contains("no controller was heard"), "{}", ended.notes());
}

#[actix_rt::test]
async fn a_node_without_a_leader_leaves_even_if_controllers_are_connected() {
    let mut node = AgentNode::prepare(|config| config.leave_after = 2);
    let mut second = node.controller.peer("c2");
    node.write_addresses(&[node.controller.address(), second.address()]);
    node.start_agent();
    node.controller.wait_connected().await;
    second.wait_connected().await;
    assert!(node.agent_ends().await.success());
    second.wait_closed().await;
    assert!(!node.has_keeper());
}

#[actix_rt::test]
async fn follower_controllers_can_read_logs() {
    let (mut node, second, third) = three_controllers().await;
    let go = node.path("go");
    node.run(1, &wait_for_file(&go)).await;
    node.controller.phase(1, Phase::Running).await;
    let mut logs =
        [second.log(1, LogStream::Stdout, 0, true).await, third.log(1, LogStream::Stdout, 0, true).await];
    for log in &mut logs {
        assert_eq!(log.until("here\n").await, "here\n");
    }
    fs::write(&go, "").unwrap();
    for log in &mut logs {
        assert_eq!(log.rest().await.0, b"done\n");
    }
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
}

#[actix_rt::test]
async fn code_is_fetched_from_the_next_leader_if_the_previous_does_not_respond() {
    let (node, mut second, _third) = three_controllers().await;
    let source = node.path("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("data"), "fetched\n").unwrap();
    let code = node.controller.store_folder(&source);
    node.controller.bulk.mute.store(true, Ordering::Relaxed);
    node.run_job(1, &job("cat data", &format!(r#""code":"{code}""#))).await;
    until("the node asks for the code", || node.controller.bulk.requests.load(Ordering::Relaxed) > 0).await;
    // The previous leader is still connected, but does not respond.
    assert_eq!(second.lead(2).await, [(Fence(1), Phase::Preparing)]);
    let ended = second.wait_ended(1).await;
    assert_eq!(second.stdout(&ended), "fetched\n");
    assert_eq!(node.controller.bulk.requests.load(Ordering::Relaxed), 1);
}

#[actix_rt::test]
async fn outputs_are_sent_to_the_next_leader_if_the_previous_does_not_respond() {
    let (node, mut second, _third) = three_controllers().await;
    node.controller.bulk.mute.store(true, Ordering::Relaxed);
    node.run(1, "head -c 5000000 /dev/zero | tr '\\0' x > outputs/large").await;
    until("the node offers the output", || node.controller.bulk.requests.load(Ordering::Relaxed) > 0).await;
    assert_eq!(second.lead(2).await, [(Fence(1), Phase::Finalizing)]);
    let ended = second.wait_ended(1).await;
    assert_eq!(second.files(&ended.artifacts.default.unwrap())[0].1.len(), 5_000_000);
}

#[actix_rt::test]
async fn leader_that_stops_reading_does_not_block_the_next_leader() {
    let (node, mut second, _third) = three_controllers().await;
    // Produce more data than the link and its queue can buffer. The first leader never reads it.
    let body = job("head -c 200000 /dev/urandom", "");
    for fence in 1..=60 {
        node.run_job(fence, &body).await;
    }
    let reported = |fence: u64| node.attempt(fence).join("report").exists();
    until("all have ended", || (1..=60).all(reported)).await;
    assert_eq!(second.lead(2).await.len(), 60);
    for fence in 1..=60 {
        assert_eq!(*second.wait_ended(fence).await.end(), End::Succeeded);
        second.acknowledge(fence).await;
    }
    until("all directories are gone", || fs::read_dir(node.config.folder.join("runs")).unwrap().count() == 0)
        .await;
}
