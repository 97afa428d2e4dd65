//! Environments that a node makes for runs: by scripts in place of the programs, and by the real ones.

mod clients;

use std::{fs, os::unix::fs::PermissionsExt};

use tidegate_types::message::End;
use tidegate_wire::bulk::{BulkReply, LogStream};

use crate::agent::node::{AgentNode, lines, until};

/// A job in an environment with these packages.
fn job_with(conda_file: &str, command: &str) -> String {
    format!(r#"{{"command":"{command}","environment":{{"conda_file":{conda_file}}}}}"#)
}

const ONE_PACKAGE: &str = r#"{"name":"e","dependencies":["greeter=1.2"]}"#;

/// A node whose conda program is a script. Its fifth argument is the folder to make.
async fn node_with(script: &str) -> AgentNode {
    AgentNode::with(|config| {
        let program = config.folder.parent().unwrap().join("conda");
        fs::write(&program, format!("#!/bin/sh\n[ $1 != config ] || exit\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        config.preparation.conda_program = Some(program);
    })
    .await
}

#[actix_rt::test]
async fn preparation_output_starts_the_run_log_and_can_be_followed_live() {
    let script = r#"echo solving; while [ ! -e "$0.go" ]; do sleep 0.01; done; shift 4; mkdir -p "$1/bin""#;
    let mut node = node_with(script).await;
    node.run_job(1, &job_with(ONE_PACKAGE, "echo the command; echo $CONDA_PREFIX >&2")).await;
    let mut log = node.controller.log(1, LogStream::Stdout, 0, true).await;
    let begin = log.until("solving\n").await;
    assert_eq!(begin, "[tidegate: conda is building the environment `conda:e`]\nsolving\n");
    fs::write(node.path("conda.go"), "").unwrap();
    let (rest, end) = log.rest().await;
    assert!(matches!(end, BulkReply::LogEnd { complete: true, .. }), "{end:?}");
    let ended = node.controller.wait_ended(1).await;
    assert_eq!(*ended.end(), End::Succeeded);
    let stored = node.controller.stdout(&ended);
    assert_eq!(begin + std::str::from_utf8(&rest).unwrap(), stored);
    assert!(
        stored.contains("[tidegate: the environment is ready after") && stored.ends_with("s]\nthe command\n")
    );
    assert!(node.controller.stderr(&ended).contains("/envs/"));
    assert!(ended.artifacts.environment.starts_with("conda:e (made by conda"), "{:?}", ended.artifacts);
    node.controller.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
    node.run_job(2, &job_with(ONE_PACKAGE, "echo the command")).await;
    let second = node.controller.wait_ended(2).await;
    assert_eq!(node.controller.stdout(&second), "the command\n", "the environment is there");
}

#[actix_rt::test]
async fn failed_preparation_fails_the_run_with_its_reason_and_log() {
    let mut node = node_with("seq 30000; echo greeter 1.2 does not exist >&2; exit 1").await;
    node.run_job(1, &job_with(ONE_PACKAGE, "echo never")).await;
    let ended = node.controller.wait_ended(1).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(
        reason.contains("conda create failed") && reason.ends_with("greeter 1.2 does not exist"),
        "{reason}"
    );
    let log = node.controller.stdout(&ended);
    assert!(log.contains("\n30000\ngreeter 1.2 does not exist\n"));
    let live = node.controller.log(1, LogStream::Stdout, 0, true).await.rest().await.0;
    assert_eq!(String::from_utf8(live).unwrap(), log);
    node.controller.acknowledge(1).await;
    until("its directory is gone", || !node.attempt(1).exists()).await;
}

#[actix_rt::test]
async fn killing_the_agent_kills_its_build_and_the_next_agent_rebuilds() {
    let script = r#"echo $$ >> "$0.builds"; [ $(wc -l < "$0.builds") = 1 ] && exec sleep 600; shift 4; mkdir -p "$1/bin""#;
    let mut node = node_with(script).await;
    let job = job_with(ONE_PACKAGE, "echo done");
    node.run_job(1, &job).await;
    let builds = node.path("conda.builds");
    until("the build has begun", || lines(&builds) == 1).await;
    let process = fs::read_to_string(&builds).unwrap();
    node.kill_agent();
    let command_line = format!("/proc/{}/cmdline", process.trim());
    until("the build is killed", || fs::read(&command_line).unwrap_or_default().is_empty()).await;
    node.start_agent();
    assert_eq!(node.controller.accept().await.1, [], "the attempt was not started");
    node.run_job(1, &job).await;
    let ended = node.controller.wait_ended(1).await;
    assert_eq!((ended.end(), lines(&builds)), (&End::Succeeded, 2));
    assert!(node.controller.stdout(&ended).ends_with("done\n"));
}
