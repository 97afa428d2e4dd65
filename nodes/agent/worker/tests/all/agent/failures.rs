//! Agents, keepers and links fail: the runs go on, and none runs twice.

use std::fs;

use tidegate_types::{
    ids::Fence,
    message::{End, Phase, StopCause, ToWorker},
};

use crate::agent::node::{AgentNode, job, lines, until};

/// A command that adds a line to a file when it starts, and then waits for another file.
fn build_counting_command(node: &AgentNode, count: &str) -> String {
    let count = node.path(count);
    let go = node.path("go");
    format!(
        "echo $TIDEGATE_FENCE >> {}; while [ ! -e {} ]; do sleep 0.01; done; echo done; echo x > outputs/x; touch $TMPDIR/ended",
        count.display(),
        go.display()
    )
}

#[actix_rt::test]
async fn a_run_survives_its_agent_and_the_next_agent_takes_over() {
    let mut node = AgentNode::new().await;
    let command = build_counting_command(&node, "count");
    node.run(1, &command).await;
    node.run(2, "echo early; exit 4").await;
    node.controller.phase(1, Phase::Running).await;
    assert_eq!(*node.controller.wait_ended(2).await.end(), End::Exited { code: 4 });
    until("the run has started", || lines(&node.path("count")) == 1).await;
    node.kill_agent();
    node.start_agent();
    let (incarnation, attempts) = node.controller.accept().await;
    assert_eq!(incarnation, node.incarnation);
    // The unacknowledged result of attempt 2 is sent again.
    assert_eq!(attempts, [(Fence(1), Phase::Running), (Fence(2), Phase::Finalizing)]);
    let second = node.controller.wait_ended(2).await;
    assert_eq!(
        (second.end(), node.controller.stdout(&second).as_str()),
        (&End::Exited { code: 4 }, "early\n")
    );
    node.controller.acknowledge(2).await;
    fs::write(node.path("go"), "").unwrap();
    let first = node.controller.wait_ended(1).await;
    assert_eq!((first.end(), node.controller.stdout(&first).as_str()), (&End::Succeeded, "done\n"));
    assert_eq!(
        node.controller.files(&first.artifacts.default.unwrap()),
        [("outputs/x".into(), "x\n".into())]
    );
    assert_eq!(first.artifacts.environment, "the host's own programs", "the first agent's record is lost");
    assert_eq!(lines(&node.path("count")), 1);
    node.controller.acknowledge(1).await;
    until("their directories are gone", || !node.attempt(1).exists() && !node.attempt(2).exists()).await;
}

#[actix_rt::test]
async fn run_that_ends_while_the_agent_is_down_is_reported_after_restart() {
    let mut node = AgentNode::new().await;
    node.run(1, &build_counting_command(&node, "count")).await;
    node.controller.phase(1, Phase::Running).await;
    until("the run has started", || lines(&node.path("count")) == 1).await;
    node.kill_agent();
    fs::write(node.path("go"), "").unwrap();
    until("the run has ended", || node.attempt(1).join("tmp/ended").exists()).await;
    node.start_agent();
    node.controller.accept().await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
    assert_eq!(lines(&node.path("count")), 1);
}

#[actix_rt::test]
async fn killing_the_agent_at_any_moment_neither_loses_nor_repeats_runs() {
    let mut node = AgentNode::new().await;
    let seed = std::process::id();
    println!("seed {seed}");
    let mut state = u64::from(seed);
    let count = node.path("count");
    let body = job(&format!("echo $TIDEGATE_FENCE >> {}", count.display()), "");
    let mut open: Vec<u64> = (1..=60).collect();
    for round in 0..8 {
        // Assign all unfinished runs again, as a leader does for runs that the node does not know.
        for fence in &open {
            node.run_job(*fence, &body).await;
        }
        // A linear congruential generator picks how many runs end before the next kill.
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let ends = if round == 7 { open.len() } else { (state >> 33) as usize % 9 };
        let mut ended = Vec::new();
        while ended.len() < ends {
            let fence = node.controller.any_end().await;
            if open.contains(&fence) && !ended.contains(&fence) {
                ended.push(fence);
            }
            node.controller.acknowledge(fence).await;
        }
        open.retain(|fence| !ended.contains(fence));
        node.kill_agent();
        node.start_agent();
        let (_, known) = node.controller.accept().await;
        // Stop the attempts whose acknowledgement the agent did not read before it died.
        for (fence, _) in known.iter().filter(|(fence, _)| !open.contains(&fence.0)) {
            node.controller
                .send_message(ToWorker::Stop { fence: *fence, cause: StopCause::Superseded })
                .await;
        }
    }
    assert!(open.is_empty(), "{open:?}");
    let mut ran: Vec<u64> =
        fs::read_to_string(&count).unwrap().lines().map(|line| line.parse().unwrap()).collect();
    ran.sort_unstable();
    assert_eq!(ran, (1..=60).collect::<Vec<_>>(), "each run ran once");
}

#[actix_rt::test]
async fn sigterm_ends_the_agent_but_not_the_run() {
    let mut node = AgentNode::new().await;
    node.run(1, &build_counting_command(&node, "count")).await;
    node.controller.phase(1, Phase::Running).await;
    node.signal_agent(rustix::process::Signal::TERM);
    assert!(node.agent_ends().await.success());
    assert!(node.has_keeper());
    node.start_agent();
    assert_eq!(node.controller.accept().await.1, [(Fence(1), Phase::Running)]);
    fs::write(node.path("go"), "").unwrap();
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
    assert_eq!(lines(&node.path("count")), 1);
}

#[actix_rt::test]
async fn keeper_crash_fails_its_runs_with_a_system_failure() {
    let mut node = AgentNode::new().await;
    node.run(1, "sleep 1000").await;
    node.controller.phase(1, Phase::Running).await;
    node.kill_keeper();
    let ended = node.controller.wait_ended(1).await;
    assert!(matches!(ended.end(), End::System { .. }), "{:?}", ended.end());
    node.run(2, "echo again").await;
    let ended = node.controller.wait_ended(2).await;
    assert_eq!(node.controller.stdout(&ended), "again\n");
}

#[actix_rt::test]
async fn result_is_resent_on_every_link_until_acknowledged() {
    let mut node = AgentNode::new().await;
    node.run(1, "echo kept; head -c 20000 /dev/zero | tr '\\0' x > outputs/x").await;
    for _ in 0..3 {
        let ended = node.controller.wait_ended(1).await;
        assert_eq!(node.controller.stdout(&ended), "kept\n");
        assert_eq!(node.controller.files(&ended.artifacts.default.unwrap())[0].1.len(), 20000);
        node.controller.close_link();
        assert_eq!(node.controller.accept().await.1, [(Fence(1), Phase::Finalizing)]);
    }
    node.controller.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
    node.controller.close_link();
    assert_eq!(node.controller.accept().await.1, []);
}

#[actix_rt::test]
async fn agent_reconnects_to_a_moved_controller_and_runs_continue() {
    let mut node = AgentNode::new().await;
    node.run(1, &build_counting_command(&node, "count")).await;
    node.controller.phase(1, Phase::Running).await;
    node.controller.vanish().await;
    fs::write(node.path("go"), "").unwrap();
    until("the run has ended", || node.attempt(1).join("tmp/ended").exists()).await;
    node.controller.reappear();
    node.write_address();
    assert_eq!(node.controller.accept().await.1.len(), 1);
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
}

#[actix_rt::test]
async fn a_superseded_attempt_is_stopped_and_deleted() {
    let mut node = AgentNode::new().await;
    node.run(1, "exec sleep 1000").await;
    node.controller.phase(1, Phase::Running).await;
    node.kill_agent();
    node.start_agent();
    assert_eq!(node.controller.accept().await.1, [(Fence(1), Phase::Running)]);
    node.controller.send_message(ToWorker::Stop { fence: Fence(1), cause: StopCause::Superseded }).await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Stopped);
    node.controller.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
}

#[actix_rt::test]
async fn a_second_agent_on_the_same_folder_is_refused() {
    let mut node = AgentNode::new().await;
    let mut second = std::process::Command::new(env!("CARGO_BIN_EXE_tidegate-agent"));
    let output = second.arg("agent").arg(node.path("worker.toml")).output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("in use"), "{output:?}");
    node.run(1, "true").await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
}
