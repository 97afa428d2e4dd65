//! A session inside a run ends with its user's role.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{CommandResult, TestCluster, wait};

#[test]
fn a_session_ends_when_its_user_is_deleted() -> Result<()> {
    let cluster = TestCluster::up()?;
    let token = cluster.tidegate(["user", "create", "ann"])?.succeeded()?.stdout;
    let as_ann = |words: &[&str]| {
        let mut command = cluster.command();
        command.env("TIDEGATE_TOKEN", token.trim()).args(words).stdin(Stdio::null());
        command
    };
    CommandResult::run(&mut as_ann(&["submit", &cluster.job("command: sleep 1000\n")?, "--name", "own"]))?
        .succeeded()?;
    cluster.wait_for_state("own", "Running")?;
    let mut session = as_ann(&["run", "exec", "own", "--", "sh", "-c", "echo inside; sleep 1000"]);
    let mut session = session.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut output = BufReader::new(session.stdout.take().context("its output is no pipe")?).lines();
    ensure!(output.next().transpose()?.as_deref() == Some("inside"));

    cluster.tidegate(["user", "delete", "ann"])?.succeeded()?;
    wait::until("the session to end", || Ok(session.try_wait()?))?;
    let ended = session.wait_with_output()?;
    let said = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.code() == Some(255) && said.contains("ann has lost its role"), "{ended:?}");
    assert_eq!(cluster.state("own")?, "Running");
    Ok(())
}
