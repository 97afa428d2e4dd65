//! Conditions under which a server refuses to start.

use std::{fs, net::TcpListener, process::Stdio};

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, wait};

use crate::bad_input::assert_contains;

/// The error output of a second server, which must end by itself with exit code 2.
fn refusal(cluster: &TestCluster, arguments: &[&str]) -> Result<String> {
    let mut command = cluster.command();
    let mut server = command
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start tidegate")?;
    let ended = wait::until("the second server to end", || Ok(server.try_wait()?));
    if ended.is_err() {
        server.kill()?;
    }
    let output = server.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(ended.with_context(|| text.clone())?.code(), Some(2), "{text}");
    assert!(output.stdout.is_empty());
    Ok(text)
}

#[test]
fn the_error_for_a_port_in_use_says_what_to_do() -> Result<()> {
    let cluster = TestCluster::up()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let new = cluster.home().path().join("new").display().to_string();
    let in_use = refusal(&cluster, &["up", "--data", &new, "--http", &address])?;
    let port = listener.local_addr()?.port().to_string();
    assert_contains(&in_use, &["port", &port, "in use", "--http"]);
    let wrong = refusal(&cluster, &["up", "--data", &new, "--http", "nonsense"])?;
    assert_contains(&wrong, &["nonsense", "--http"]);
    assert!(!cluster.home().path().join("new").exists(), "the data directory must not be created");
    assert_eq!(cluster.json(["status"])?["leader"], true, "the first server must keep running");
    Ok(())
}

#[test]
fn the_error_for_a_data_folder_in_use_names_the_process() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let data = cluster.data().display().to_string();
    let error = refusal(&cluster, &["up", "--data", &data, "--http", "127.0.0.1:0"])?;
    let pid = cluster.server_pid().unwrap_or_default();
    assert_contains(&error, &["is in use by process", &pid.to_string(), &data, "stop that one first"]);
    assert_eq!(cluster.json(["status"])?["leader"], true, "the first server must keep running");
    assert!(cluster.stop()?.success());
    cluster.restart()
}

#[test]
fn a_folder_with_other_files_is_not_used_as_data_folder() -> Result<()> {
    let cluster = TestCluster::up()?;
    // A data folder may contain other files, but not under the names that the server uses.
    let file = cluster.home().write("boat/log/monday.txt", "wind from the west")?;
    let boat = cluster.home().path().join("boat").display().to_string();
    let error = refusal(&cluster, &["up", "--data", &boat, "--http", "127.0.0.1:0"])?;
    assert_contains(&error, &["is not a data directory", "log", "empty or a new"]);
    let names: Vec<_> = fs::read_dir(&boat)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
    assert_eq!(names, ["log"]);
    assert_eq!(fs::read_to_string(&file)?, "wind from the west");
    let error = refusal(&cluster, &["up", "--data", &file.display().to_string(), "--http", "127.0.0.1:0"])?;
    assert_contains(&error, &["monday.txt"]);
    let config = cluster.home().write("server.toml", "[http]\nnmes = []\n")?;
    let error = refusal(&cluster, &["up", "--config", &config.display().to_string()])?;
    assert_contains(&error, &["server.toml", "nmes", "line 2"]);
    Ok(())
}
