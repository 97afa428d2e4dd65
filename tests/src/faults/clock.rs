//! Wrong clocks: they jump or run too fast for some processes, while all others see the right time.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::handle::ProcessHandle;

/// Path of the library in distributions that package it. This variant is safe for programs with threads.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
const FOLDERS: [&str; 5] =
    ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib", "/usr/local/lib"];
/// Prefixes of files that the library leaves in shared memory when its process is killed; the process id follows.
const LEFTOVERS: [&str; 2] = ["faketime_shm_", "sem.faketime_sem_"];
const SHARED_MEMORY: &str = "/dev/shm";

/// Which clocks are wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FakedClocks {
    /// Only the time of day (`SystemTime`), as when an administrator or NTP sets the clock. `Instant` and all
    /// timers are right.
    Wall,
    /// All clocks; the timers of `sleep`, `poll` and `epoll` follow their rate. `Instant` jumps too, which no kernel
    /// allows: a program may fail to make progress, but must stay safe. Rust's timed waits on a `Condvar` or channel
    /// compute the end with the wrong clock but wait by the right one, so after a jump forward they hang for that long.
    /// Test programs that depend on them with [`with_uptime`].
    WallAndMonotonic,
}

/// A wrong clock for one or more processes. It can jump while they run. Their child processes see it too.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    file: PathBuf,
    faked: FakedClocks,
}

impl FakeClock {
    /// A clock that is right at first and is controlled by a file in `folder`. Returns `None` and reports the test as
    /// skipped if the package faketime is not installed.
    pub fn new(test: &str, folder: &Path, faked: FakedClocks) -> Result<Option<FakeClock>> {
        let Some(library) =
            FOLDERS.iter().map(|folder| Path::new(folder).join(LIBRARY)).find(|at| at.is_file())
        else {
            tidegate_skip::report_skipped(test, "needs the package faketime");
            return Ok(None);
        };
        // A process that reuses the PID of a killed process would find its leftover files and refuse to start.
        remove_leftovers()?;
        let file = tempfile::Builder::new().prefix("clock-").disable_cleanup(true).tempfile_in(folder)?;
        let clock = FakeClock { library, file: file.path().to_owned(), faked };
        clock.set(0.0)?;
        Ok(Some(clock))
    }

    /// Makes the command use this clock.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.envs(self.variables())
    }

    /// Environment variables that make a process use this clock.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let mut all = vec![
            ("LD_PRELOAD", self.library.clone().into_os_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.clone().into_os_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
        ];
        all.push(match self.faked {
            FakedClocks::Wall => ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            FakedClocks::WallAndMonotonic => ("FAKETIME_DONT_FAKE_MONOTONIC", "0".into()),
        });
        all
    }

    /// Sets how many seconds the clock is ahead of the right time; negative values put it behind.
    pub fn set(&self, seconds: f64) -> Result<()> {
        self.write(&format!("{seconds:+.6}"))
    }

    /// As [`FakeClock::set`], and makes the clock run `rate` times as fast, counted from the start of each process.
    /// Needs [`FakedClocks::WallAndMonotonic`]: otherwise timers would run fast but `Instant` would not.
    pub fn set_rate(&self, seconds: f64, rate: f64) -> Result<()> {
        ensure!(
            self.faked == FakedClocks::WallAndMonotonic,
            "only a clock with `FakedClocks::WallAndMonotonic` can run at another rate"
        );
        ensure!(rate > 0.0, "the rate must be positive, not {rate}");
        self.write(&format!("{seconds:+.6} x{rate:.6}"))
    }

    /// Replaces the file atomically, because processes read it whenever they read the clock.
    fn write(&self, content: &str) -> Result<()> {
        let next = self.file.with_extension("next");
        let written = fs::write(&next, content).and_then(|()| fs::rename(&next, &self.file));
        written.with_context(|| format!("cannot write {}", self.file.display()))
    }
}

impl Drop for FakeClock {
    fn drop(&mut self) {
        if let Err(error) = remove_leftovers() {
            eprintln!("cannot remove the leftovers of a clock: {error:#}");
        }
    }
}

/// Removes what the library has left in shared memory for processes that have ended.
fn remove_leftovers() -> Result<()> {
    for entry in fs::read_dir(SHARED_MEMORY)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let pid = LEFTOVERS.iter().find_map(|prefix| name.strip_prefix(prefix)?.parse::<i32>().ok());
        if pid.is_some_and(|pid| ProcessHandle::of(pid).is_none()) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    Err(error).with_context(|| format!("cannot remove {}", path.display()))?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// A command for `program`, to which its arguments can be added. The program sees a machine that has been up for
/// `seconds` longer than this one (or shorter, if negative). The kernel provides this clock, so `Instant`, uptime and
/// timers agree. It allows testing processes on one machine whose monotonic clocks differ. Needs root. Child processes
/// inherit the clock.
pub fn with_uptime(seconds: i64, program: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.arg("--time").args(["--monotonic", &seconds.to_string(), "--boottime", &seconds.to_string()]);
    command.arg("--").arg(program);
    command
}
