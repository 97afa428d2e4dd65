//! Starts, watches and stops the process of one controller.

use super::cluster_file::ControllerSlot;
use super::supervisor::Supervisor;
use anyhow::{Context as _, anyhow};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tidegate_console::output::note;
use tidegate_console::private_file::write_private;
use tidegate_os::{env_vars, program};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long a controller may take to stop before it is killed. Its nodes continue either way.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The size in bytes above which a log is renamed when its controller starts again.
const LOG_MAX_BYTES: u64 = 16 << 20;
/// How much of the end of a log is searched for the last error.
const TAIL_BYTES: u64 = 4096;
/// The number of lines at the end of a log that are searched for an error, since the error may be followed by advice.
const MAX_ERROR_LINES: usize = 3;

/// Starts the controller of a slot. The controller stops by itself when this process ends, since that closes
/// its standard input.
pub(super) fn start(supervisor: &Supervisor, slot: &ControllerSlot, program: &Path) -> anyhow::Result<Child> {
    let data = slot.data(supervisor.path());
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&data)
        .with_context(|| format!("cannot create {}", data.display()))?;
    let file = data.join("controller.toml");
    write_private(&file, supervisor.file(slot).to_toml()?.as_bytes())?;
    let log = open_log(&slot.log(supervisor.path()))?;
    let mut command = Command::new(program);
    command
        .args(["controller", "run", "--supervised", "--config"])
        .arg(&file)
        // Ctrl-C in the terminal must not reach the controllers: the supervisor stops them after the drain.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(log);
    for variable in [
        env_vars::TIDEGATE_SERVER,
        env_vars::TIDEGATE_CONTEXT,
        env_vars::TIDEGATE_TOKEN,
        env_vars::TIDEGATE_DATA,
    ] {
        command.env_remove(variable);
    }
    command.spawn().with_context(|| format!("cannot start controller c{}", slot.number))
}

/// Returns the program for a controller's next start. That is the installed program, which may be newer than this
/// process. If the installed one has failed twice in quick succession, it is the program of this process.
pub(super) fn choose_program(number: u32, quick_exits: u32) -> anyhow::Result<PathBuf> {
    let installed = program::find_installed_program()
        .context("cannot find the `tidegate` program to start a controller")?;
    match installed {
        Some(new) if program::is_replaced() && quick_exits < 2 => {
            note(format_args!("the program was replaced: c{number} now runs the new {}", new.display()));
            Ok(new)
        }
        Some(path) if !program::is_replaced() => Ok(path),
        Some(new) => {
            note(format_args!(
                "c{number} ended soon after its last starts with the new {}: it runs the earlier program again",
                new.display()
            ));
            Ok(program::running_program())
        }
        None => Ok(program::running_program()),
    }
}

/// Waits until a controller ends. `Child::wait` alone would close its standard input, which stops it.
pub(super) async fn wait_for_exit(child: &mut Child) -> anyhow::Result<ExitStatus> {
    let stdin = child.stdin.take();
    let status = child.wait().await.context("cannot wait for a controller");
    drop(stdin);
    status
}

/// Sends SIGTERM to a controller and waits for its end. Kills it after `STOP_TIMEOUT`.
pub(super) async fn stop(mut child: Child, number: u32) -> anyhow::Result<()> {
    // A process without an id has already ended.
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(pid, Signal::TERM)
            .map_err(|error| anyhow!("cannot stop controller c{number}: {error}"))?;
    }
    if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        note(format_args!("c{number} did not stop in time and is killed; its nodes continue"));
        child.kill().await.with_context(|| format!("cannot kill controller c{number}"))?;
    }
    Ok(())
}

fn open_log(path: &Path) -> anyhow::Result<File> {
    let open = || {
        if fs::metadata(path).is_ok_and(|metadata| metadata.len() > LOG_MAX_BYTES) {
            fs::rename(path, path.with_extension("log.1"))?;
        }
        OpenOptions::new().append(true).create(true).mode(0o600).open(path)
    };
    open().with_context(|| format!("cannot open {}", path.display()))
}

/// Returns the last error in the log at `path`, or else its last line.
pub(super) fn last_log_line(path: &Path) -> String {
    let read = || {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = match read() {
        Ok(text) => text,
        Err(error) => return format!("the log cannot be read: {error}"),
    };
    let last: Vec<&str> =
        text.lines().rev().map(str::trim).filter(|line| !line.is_empty()).take(MAX_ERROR_LINES).collect();
    let error = last.iter().find(|line| line.starts_with("error: "));
    error.or(last.first()).map_or("the log is empty", |line| line).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_log_line_prefers_the_last_error_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("c1.log");
        assert!(last_log_line(&path).contains("cannot be read"));
        drop(open_log(&path).unwrap());
        assert_eq!(last_log_line(&path), "the log is empty");
        fs::write(&path, format!("{}\nerror: the port is in use\n\n", "x".repeat(10_000))).unwrap();
        assert_eq!(last_log_line(&path), "error: the port is in use");
        fs::write(&path, "error: it is damaged\nwhat to do\n").unwrap();
        assert_eq!(last_log_line(&path), "error: it is damaged");
        File::options().write(true).open(&path).unwrap().set_len(LOG_MAX_BYTES + 1).unwrap();
        assert_eq!(open_log(&path).unwrap().metadata().unwrap().len(), 0);
        assert!(folder.path().join("c1.log.1").exists());
    }
}
