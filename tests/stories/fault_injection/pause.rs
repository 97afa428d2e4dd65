//! Processes can be paused and continued.

use std::{
    fs,
    os::unix::process::CommandExt,
    process::{Child, Command},
    time::Duration,
};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process_group};
use tidegate_tests::{
    TestHome,
    faults::{Paused, Reach},
    wait,
};

/// A shell with a child that writes continuously. Both are killed when this is dropped.
struct Busy {
    child: Child,
    home: TestHome,
}

impl Busy {
    fn new() -> Result<Busy> {
        let home = TestHome::new()?;
        let script = "(while :; do echo x >> written; sleep 0.005; done) & wait";
        let mut shell = Command::new("sh");
        let child = shell.args(["-c", script]).current_dir(home.path()).process_group(0).spawn()?;
        let busy = Busy { child, home };
        busy.wait_for_more()?;
        Ok(busy)
    }

    fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    fn written(&self) -> u64 {
        fs::metadata(self.home.path().join("written")).map_or(0, |file| file.len())
    }

    fn wait_for_more(&self) -> Result<()> {
        let before = self.written();
        wait::until_value("more to be written", || Ok(self.written()), |now| *now > before).map(drop)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let killed = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let ended = self.child.wait();
        assert!(
            killed.is_ok() && ended.is_ok() || std::thread::panicking(),
            "cannot kill the writer: {killed:?}"
        );
    }
}

fn state(pid: i32) -> Result<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    Ok(stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next()).unwrap_or('?'))
}

#[test]
fn a_process_is_paused_with_its_children_and_continues() -> Result<()> {
    let busy = Busy::new()?;
    let paused = Paused::pause(busy.pid(), Reach::WithChildren)?;
    let pids = paused.pids();
    assert!(pids.len() >= 2 && pids[0] == busy.pid(), "{pids:?}");
    let written = busy.written();
    for pid in &pids {
        // A child that ended just before the pause is a zombie until its parent continues.
        let state = state(*pid)?;
        assert!(state == 'T' || state == 'Z' && *pid != pids[0], "{pid} is {state}");
    }
    assert_eq!(busy.written(), written);
    paused.resume()?;
    busy.wait_for_more()?;
    // Dropping `Paused` continues the processes too.
    drop(Paused::pause(busy.pid(), Reach::WithChildren)?);
    busy.wait_for_more()?;
    Paused::pause_for(busy.pid(), Reach::WithChildren, Duration::from_millis(10))?;
    busy.wait_for_more()
}

#[test]
fn a_process_can_be_paused_without_its_children() -> Result<()> {
    let busy = Busy::new()?;
    let paused = Paused::pause(busy.pid(), Reach::Alone)?;
    assert_eq!(paused.pids(), [busy.pid()]);
    assert_eq!(state(busy.pid())?, 'T');
    busy.wait_for_more()?;
    paused.resume()?;
    assert_ne!(state(busy.pid())?, 'T');
    Ok(())
}

#[test]
fn pausing_a_missing_process_is_an_error() {
    let error = Paused::pause(i32::MAX, Reach::Alone).expect_err("there is no such process");
    assert!(error.to_string().contains("does not exist"), "{error}");
}
