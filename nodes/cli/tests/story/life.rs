//! Starting, stopping and killing a server.

use crate::cluster::until;
use crate::harness::{StoryHome, UpProcess};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

#[test]
fn up_creates_files_with_private_permissions() {
    let home = StoryHome::new();
    let up = home.up("");
    let token = fs::read_to_string(up.data.join("token")).unwrap();
    let contexts = home.path().join("config/tidegate/contexts");
    for path in [up.data.join("token"), contexts.join("current")] {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
    for folder in [&up.data, &contexts] {
        assert_eq!(fs::metadata(folder).unwrap().permissions().mode() & 0o077, 0, "{}", folder.display());
    }
    assert!(!up.log().contains(token.trim()), "the log must not contain the token");
    assert_eq!(home.run("status").code, 0);
    assert_eq!(home.run(&format!("status --server {}", up.server)).code, 0);
    let wrong = home.run("status --token wrong");
    assert!(wrong.code == 3 && wrong.err.contains("the token is wrong"), "{wrong:?}");
    let elsewhere = StoryHome::new();
    let none = elsewhere.run(&format!("status --server {}", up.server));
    assert!(none.code == 3 && none.err.contains("TIDEGATE_TOKEN"), "{none:?}");
    let gone = elsewhere.run("status --server http://127.0.0.1:1");
    assert!(gone.code == 4 && gone.err.contains("tidegate up"), "{gone:?}");
    let help = home.command("up --help").env("TIDEGATE_DATA", "/a/private/folder").output().unwrap();
    assert!(!String::from_utf8_lossy(&help.stdout).contains("/a/private/folder"), "{help:?}");
}

#[test]
fn on_sigterm_option_leaves_waits_for_or_stops_runs() {
    let home = StoryHome::new();
    let mut up = home.up("--on-sigterm leave");
    let gate = home.path().join("gate");
    home.job("j.yml", &format!("until test -e {}; do sleep 0.05; done; echo through", gate.display()), "");
    home.run("submit j.yml --name j").ok();
    let running = || home.until("run show j -o json", |run| run["state"] == "Running");
    running();
    let stop = |mut up: UpProcess<'_>, expected: &[&str]| {
        up.signal("TERM");
        assert_eq!(up.wait_for_exit(), 0, "{}", up.log());
        let log = up.log();
        assert!(expected.iter().all(|fragment| log.contains(fragment)), "{expected:?}: {log}");
        log
    };
    let log = stop(up, &["the runs continue"]);
    assert!(!log.contains("draining"), "{log}");

    up = home.up("--drain-timeout 1s");
    let show = running();
    assert_eq!(show["attempts"].as_array().unwrap().len(), 1, "the run must not be executed twice: {show}");
    stop(
        up,
        &["waiting for up to 1 s for 1 run to end", "the time for the drain is over", "the runs continue"],
    );

    up = home.up("--on-sigterm stop");
    running();
    let nodes = up.data.join("nodes/p1");
    stop(up, &["stopping all runs"]);
    assert_eq!(fs::read_dir(nodes).map_or(0, Iterator::count), 0, "all nodes must be released");

    let _up = home.up("");
    fs::write(&gate, "").unwrap();
    assert_eq!(home.run("run wait j").code, 0);
}

#[test]
fn server_logs_a_replaced_binary_when_it_starts_a_node() {
    let home = StoryHome::new();
    home.install_program();
    let up = home.up("");
    home.install_program();
    home.job("j.yml", "echo done", "");
    assert_eq!(home.run("submit j.yml --name j --stream").ok(), "done\n");
    assert!(up.log().contains("agents of new nodes run the new"), "{}", up.log());
}

#[test]
fn local_agents_restart_on_a_replaced_binary_and_keep_their_runs() {
    let home = StoryHome::new();
    home.install_program();
    let mut up = home.up("");
    let gate = home.path().join("gate");
    let wait =
        format!("echo once >> {0}.log; until test -e {0}; do sleep 0.05; done; cat {0}.log", gate.display());
    home.job("j.yml", &wait, "");
    home.run("submit j.yml --name j").ok();
    home.until("run show j -o json", |run| run["state"] == "Running");
    home.install_program();
    up.signal("KILL");
    assert_eq!(up.wait_for_exit(), -1);
    drop(up);
    let again = home.up("");
    home.until("status -o json", |_| again.log().contains("the agent ended"));
    fs::write(&gate, "").unwrap();
    assert_eq!(home.run("run logs -f j").ok(), "once\n");
}

#[test]
fn ctrl_c_waits_for_runs_and_releases_all_nodes() {
    let home = StoryHome::new();
    let mut up = home.up("");
    let gate = home.path().join("gate");
    home.job("j.yml", &format!("until test -e {}; do sleep 0.05; done; echo through", gate.display()), "");
    home.run("submit j.yml --name j").ok();
    home.until("run show j -o json", |run| run["state"] == "Running");
    up.signal("INT");
    home.until("run list -o json", |_| up.log().contains("draining: waiting for 1 run"));
    fs::write(&gate, "").unwrap();
    assert_eq!(up.wait_for_exit(), 0, "{}", up.log());
    let nodes = up.data.join("nodes/p1");
    assert_eq!(fs::read_dir(nodes).map_or(0, Iterator::count), 0, "all nodes must be released");
    drop(up);
    let _again = home.up("");
    assert_eq!(home.run("run logs j").ok(), "through\n");
}

#[test]
fn runs_continue_when_a_killed_server_is_restarted() {
    let home = StoryHome::new();
    let mut up = home.up("");
    let address = up.server.trim_start_matches("http://").to_owned();
    let gate = home.path().join("gate");
    home.job(
        "j.yml",
        &format!("echo one; until test -e {}; do sleep 0.05; done; echo two", gate.display()),
        "",
    );
    home.run("submit j.yml --name j").ok();
    home.until("run show j -o json", |run| run["state"] == "Running");
    let follow = home.command("run logs -f j").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let wait = home.command("run wait j").stderr(Stdio::piped()).spawn().unwrap();
    // Wait until both commands have connected, because a command that never reached a server does not wait for a
    // restart.
    let has_connected = |pid: u32| {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        files
            .filter_map(|file| fs::read_link(file.path()).ok())
            .any(|to| to.to_string_lossy().starts_with("socket:"))
    };
    home.until("status -o json", |_| has_connected(follow.id()) && has_connected(wait.id()));
    up.signal("KILL");
    assert_eq!(up.wait_for_exit(), -1);
    drop(up);
    assert_eq!(home.run("status").code, 4);
    let _again = home.up(&format!("--http {address}"));
    fs::write(&gate, "").unwrap();
    let followed = follow.wait_with_output().unwrap();
    let waited = wait.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&followed.stdout), "one\ntwo\n", "{followed:?}");
    assert_eq!(waited.status.code(), Some(0), "{waited:?}");
    let run = home.run("run show j -o json").json();
    assert_eq!(run["attempts"].as_array().unwrap().len(), 1, "the run must not be executed twice: {run}");
}

#[test]
fn ctrl_c_while_following_does_not_stop_the_run() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("j.yml", "echo here; sleep 600", "tidegate: {grace_period: 1}");
    let command =
        home.command("submit j.yml --name j --stream").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = command.unwrap();
    home.until("run show j -o json", |run| run["state"] == "Running");
    let pid = child.id().to_string();
    // Wait for the signal handler, which the command installs only after submitting the run.
    until("the command handles SIGINT", || {
        const SIGINT_BIT: u64 = 1 << 1;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        u64::from_str_radix(caught.trim(), 16).unwrap() & SIGINT_BIT != 0
    });
    assert!(std::process::Command::new("kill").args(["-INT", &pid]).status().unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("the run continues"), "{output:?}");
    assert_eq!(home.run("run show j -o json").json()["state"], "Running");
    home.run("run cancel j").ok();
    assert_eq!(home.run("run wait j").code, 5);
}

#[test]
fn a_folder_or_port_in_use_is_refused() {
    let home = StoryHome::new();
    let up = home.up("");
    let folder = home.run("up --http 127.0.0.1:0");
    assert!(folder.code == 2 && folder.err.contains("in use by process"), "{folder:?}");
    let address = up.server.trim_start_matches("http://");
    let port = home.run(&format!("up --http {address} --data other"));
    assert!(port.code == 2 && port.err.contains("is in use by another program"), "{port:?}");
    assert!(!home.path().join("other").exists(), "a port in use must not leave a directory behind");
    let many = home.run("up --controllers 3");
    assert!(many.code == 2 && many.err.contains("tidegate controller add"), "{many:?}");
    home.write("bad.toml", "[http]\nnmaes = []\n");
    let config = home.run("up --config bad.toml --data other --http 127.0.0.1:0");
    assert!(config.code == 2 && config.err.contains("nmaes") && config.err.contains("line 2"), "{config:?}");
}

#[test]
fn failed_log_write_does_not_panic() {
    let home = StoryHome::new();
    // The unknown log format causes a log line before the command fails on the missing config file.
    let mut up = home.command("up --http 127.0.0.1:0 --config missing.toml");
    let logged = up.env("TIDEGATE_LOG_FORMAT", "unknown").output().unwrap();
    assert!(String::from_utf8_lossy(&logged.stderr).contains("WARN"), "{logged:?}");
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(up.stderr(full).status().unwrap(), logged.status);
}
