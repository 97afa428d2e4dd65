//! `tidegate up --controllers 3`: killed controllers, lost and damaged data folders.

use crate::harness::{StoryHome, UpProcess};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use tidegate_tests::wait::{self, DEADLINE};

/// Waits up to `DEADLINE` for a condition.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    wait::until(what, || Ok(holds().then_some(()))).unwrap();
}

/// The id of a controller's process, from the lock file in its data folder.
pub(crate) fn pid(up: &UpProcess<'_>, slot: &str) -> String {
    fs::read_to_string(up.data.join(slot).join("lock")).unwrap().trim().to_owned()
}

fn is_alive(pid: &str) -> bool {
    // A zombie process counts as dead.
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim_start().starts_with('Z'))
}

pub(crate) fn kill(pid: &str) {
    assert!(Command::new("kill").args(["-KILL", pid]).status().unwrap().success());
}

/// The name of the leader's slot.
fn leader(home: &StoryHome) -> String {
    let list = home.until("controller list -o json", |list| {
        list["items"].as_array().is_some_and(|all| all.iter().any(|controller| controller["leader"] == true))
    });
    let leader =
        list["items"].as_array().unwrap().iter().find(|controller| controller["leader"] == true).unwrap();
    format!("c{}", leader["id"])
}

/// The numbers of the voters that the leader is in contact with.
fn voters(list: &Value) -> Vec<u64> {
    let all = list["items"].as_array().into_iter().flatten();
    all.filter(|controller| controller["role"] == "voter" && controller["heard"] == true)
        .filter_map(|controller| controller["id"].as_u64())
        .collect()
}

/// Writes a job that runs until a file exists. Returns the path of that file.
fn write_gated_job(home: &StoryHome, name: &str) -> PathBuf {
    let gate = home.path().join(format!("{name}.gate"));
    let command = format!("echo one; until test -e {}; do sleep 0.05; done; echo two", gate.display());
    home.job(&format!("{name}.yml"), &command, "resources: {cpus: 1}");
    gate
}

#[test]
fn runs_survive_a_killed_leader() {
    let home = StoryHome::new();
    home.install_program();
    let mut up = home.up("--controllers 3");
    home.install_program();
    let pids = ["c1", "c2", "c3"].map(|slot| pid(&up, slot));
    let gate = write_gated_job(&home, "a");
    home.run("submit a.yml --name a").ok();
    home.until("run show a -o json", |run| run["state"] == "Running");
    let follow = home.command("run logs -f a").stdout(std::process::Stdio::piped()).spawn().unwrap();
    let old_leader = leader(&home);
    kill(&pid(&up, &old_leader));
    // The context still works, whichever server was killed.
    home.run("submit a.yml --name b").ok();
    fs::write(&gate, "").unwrap();
    assert_eq!([home.run("run wait a").code, home.run("run wait b").code], [0, 0]);
    assert_eq!(String::from_utf8_lossy(&follow.wait_with_output().unwrap().stdout), "one\ntwo\n");
    for name in ["a", "b"] {
        let run = home.run(&format!("run show {name} -o json")).json();
        assert_eq!(run["attempts"].as_array().unwrap().len(), 1, "the run must not be executed twice: {run}");
    }
    home.until("controller list -o json", |list| voters(list) == [1, 2, 3]);
    assert!(up.log().contains(&format!("{old_leader} died (signal 9) and is started again")), "{}", up.log());
    let replaced = format!("the program was replaced: {old_leader} now runs the new");
    assert!(up.log().contains(&replaced), "{}", up.log());
    up.signal("INT");
    assert_eq!(up.wait_for_exit(), 0, "{}", up.log());
    for pid in pids.into_iter().chain(["c1", "c2", "c3"].map(|slot| pid(&up, slot))) {
        assert!(!is_alive(&pid), "controller {pid} still runs");
    }
    assert_eq!(
        fs::read_dir(up.data.join("nodes/p2")).map_or(0, Iterator::count),
        0,
        "all nodes must be released"
    );
}

#[test]
fn controllers_share_a_context_and_token_and_keep_their_count() {
    let home = StoryHome::new();
    let up = home.up("--controllers 3");
    let context = home.path().join("config/tidegate/contexts");
    let current = fs::read_to_string(context.join("current")).unwrap();
    let context: Value = serde_json::from_slice(&fs::read(context.join(current.trim())).unwrap()).unwrap();
    assert_eq!(context["servers"].as_array().map(Vec::len), Some(3), "{}", context["servers"]);
    assert_eq!(context["server"], context["servers"][0]);
    for server in context["servers"].as_array().unwrap() {
        let status = home.run(&format!("status -o json --server {}", server.as_str().unwrap())).json();
        assert_eq!(
            (status["leader"].as_bool(), status["controllers"].as_array().map(Vec::len)),
            (Some(true), Some(3))
        );
    }
    let token = fs::read_to_string(up.data.join("token")).unwrap();
    for name in ["token", "cluster.toml", "c1.log", "c2/controller.toml"] {
        let path = up.data.join(name);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{name}");
        assert!(name == "token" || !fs::read_to_string(&path).unwrap().contains(token.trim()), "{name}");
    }
    assert!(!up.data.join("c1.join").exists(), "a used bundle must be removed");
    let data = up.data.clone();
    let again = home.run(&format!("up --controllers 3 --http 127.0.0.1:0 --data {}", data.display()));
    assert!(again.code == 2 && again.err.contains("in use by process"), "{again:?}");
    drop(up);
    let since = Instant::now();
    let nowhere = home.run("status");
    assert!(nowhere.code == 4 && since.elapsed() < DEADLINE / 3, "{nowhere:?}");
    for expected in ["all refuse connections; trying again\n", "start it again with `tidegate up --data"] {
        assert!(nowhere.err.contains(expected), "{nowhere:?}");
    }
    for other in ["1", "5"] {
        let refused = home.run(&format!("up --controllers {other} --data {}", data.display()));
        assert!(refused.code == 2 && refused.err.contains("tidegate controller add"), "{refused:?}");
    }
    // Without `--controllers`, the cluster keeps its number of controllers.
    let up = home.up(&format!("--data {}", data.display()));
    assert_eq!(up.server, context["server"].as_str().unwrap());
    home.until("controller list -o json", |list| voters(list) == [1, 2, 3]);
}

/// Overwrites some bytes in the middle of the newest log file.
fn damage(log: &Path) {
    let files = fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    let newest =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "raftlog")).max().unwrap();
    let file = fs::File::options().read(true).write(true).open(&newest).unwrap();
    let at = file.metadata().unwrap().len() / 2;
    let mut bytes = [0; 64];
    file.read_exact_at(&mut bytes, at).unwrap();
    file.write_all_at(&bytes.map(|byte| !byte), at).unwrap();
}

#[test]
fn a_controller_without_data_is_replaced() {
    let home = StoryHome::new();
    let mut up = home.up("--controllers 3");
    home.job("j.yml", "echo kept", "");
    assert_eq!(home.run("submit j.yml --name j --wait").code, 0);
    // Remove the data folder while the controller runs.
    let c2_pid = pid(&up, "c2");
    fs::rename(up.data.join("c2"), home.path().join("robbed")).unwrap();
    kill(&c2_pid);
    // Wait until c2 is removed. Before that there are four voters, and the two that this test leaves running would not
    // be a majority.
    let is_replaced = |list: &Value| list["items"].as_array().map(Vec::len) == Some(3);
    home.until("controller list -o json", |list| voters(list) == [1, 3, 4] && is_replaced(list));
    assert!(up.log().contains("c4 in place of c2"), "{}", up.log());
    up.signal("INT");
    assert_eq!(up.wait_for_exit(), 0, "{}", up.log());
    damage(&up.data.join("c3/log"));
    let data = up.data.clone();
    drop(up);
    let up = home.up(&format!("--data {}", data.display()));
    home.until("controller list -o json", |list| voters(list) == [1, 4, 5]);
    let log = up.log();
    assert!(log.contains("the log is damaged") && log.contains("c5 in place of c3"), "{log}");
    let aside =
        fs::read_dir(&data).unwrap().filter_map(|entry| entry.unwrap().file_name().into_string().ok());
    assert_eq!(
        aside.filter(|name| name.starts_with("c3.damaged-")).count(),
        1,
        "the damaged directory must be kept"
    );
    assert_eq!(home.run("run logs j").ok(), "kept\n");
}

#[test]
fn controllers_stop_with_their_supervisor_and_runs_continue() {
    let home = StoryHome::new();
    let mut up = home.up("--controllers 3");
    let gate = write_gated_job(&home, "a");
    home.run("submit a.yml --name a").ok();
    home.until("run show a -o json", |run| run["state"] == "Running");
    let pids = ["c1", "c2", "c3"].map(|slot| pid(&up, slot));
    up.signal("KILL");
    assert_eq!(up.wait_for_exit(), -1);
    until("the controllers stop", || !pids.iter().any(|pid| is_alive(pid)));
    assert!(fs::read_to_string(up.data.join("c1.log")).unwrap().contains("its supervisor has ended"));
    drop(up);
    let up = home.up("--controllers 3");
    fs::write(&gate, "").unwrap();
    assert_eq!(home.run("run wait a").code, 0, "{}", up.log());
    let run = home.run("run show a -o json").json();
    assert_eq!(run["attempts"].as_array().unwrap().len(), 1, "the run must not be executed twice: {run}");
    assert_eq!(home.run("run logs a").ok(), "one\ntwo\n");
}

#[test]
fn up_refuses_to_start_if_most_controllers_lost_their_data() {
    let home = StoryHome::new();
    let mut up = home.up("--controllers 3");
    up.signal("INT");
    assert_eq!(up.wait_for_exit(), 0, "{}", up.log());
    for slot in ["c1", "c3"] {
        fs::remove_dir_all(up.data.join(slot)).unwrap();
    }
    let refused = home.run("up --controllers 3");
    assert!(refused.code == 2 && refused.err.contains("c1, c3 of 3 controllers"), "{refused:?}");
}
