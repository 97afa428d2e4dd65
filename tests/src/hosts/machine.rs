//! One machine of a test: it boots, runs commands, and can lose its power.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context, Result, bail, ensure};
use serde::de::DeserializeOwned;

use super::process::{self, MachineProcess};
use crate::{
    faults::Namespace,
    handle::{self, ProcessHandle},
    nodes, wait,
};

const BOOT: &str = include_str!("boot.sh");
/// The usual search path of root on Debian.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Folders in which agents keep their files, and how deep the folder of a node can be in them.
const AGENT_FOLDERS: [&str; 2] = ["var/lib", "root"];
const AGENT_FOLDER_DEPTH: usize = 5;

#[derive(Debug)]
pub struct TestMachine {
    name: String,
    address: Ipv4Addr,
    network: Arc<Namespace>,
    /// Holds the disk.
    folder: PathBuf,
    /// Folders that all machines of the test have: what is installed on new ones, and `/shared`.
    system: PathBuf,
    shared: PathBuf,
    running: Mutex<Option<RunningMachine>>,
}

#[derive(Debug)]
struct RunningMachine {
    /// Started the first process, and ends with it.
    launcher: Child,
    /// All other processes of the machine end with this one.
    first: ProcessHandle,
}

/// Where a machine keeps its files on the host.
pub(super) struct MachineFolders<'a> {
    pub(super) own: PathBuf,
    pub(super) system: &'a Path,
    pub(super) shared: &'a Path,
}

impl TestMachine {
    pub(super) fn new(
        name: &str,
        address: Ipv4Addr,
        network: Arc<Namespace>,
        folders: MachineFolders<'_>,
    ) -> Result<TestMachine> {
        fs::create_dir(&folders.own).with_context(|| format!("cannot create {}", folders.own.display()))?;
        Ok(TestMachine {
            name: name.to_owned(),
            address,
            network,
            folder: folders.own,
            system: folders.system.to_owned(),
            shared: folders.shared.to_owned(),
            running: Mutex::default(),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The address at which the other machines reach this one.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// The path of the machine's root folder on the host. It does not contain the preinstalled programs.
    pub fn disk(&self) -> PathBuf {
        self.folder.join("disk")
    }

    /// Starts the machine with the disk that it had, and with a new boot id.
    pub fn boot(&self) -> Result<()> {
        let mut running = self.running();
        ensure!(running.is_none(), "{} is already running", self.name);
        let log = self.folder.join("boot.log");
        let mut command = Command::new("unshare");
        command.args(["--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]);
        command.args(["--propagation", "private", "sh", "-c", BOOT, "boot.sh"]);
        command.args([&self.folder, &self.system, &self.shared]).arg(&self.name);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&log)?);
        let started = self.network.inside(|| command.spawn())?;
        let mut launcher = started.with_context(|| format!("cannot start {}", self.name))?;
        let first = wait::until(&format!("{} to boot", self.name), || {
            if let Some(status) = launcher.try_wait()? {
                let output = fs::read_to_string(&log).unwrap_or_default();
                return Ok(Some(Err(anyhow::anyhow!("{} did not boot: {status}: {output}", self.name))));
            }
            Ok(first_process(launcher.id().cast_signed())?.map(Ok))
        });
        match first.and_then(|first| first) {
            Ok(first) => *running = Some(RunningMachine { launcher, first }),
            Err(error) => {
                // Killing the launcher also ends the machine's init process, if that has started.
                launcher.kill()?;
                launcher.wait()?;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Ends all processes at once, and leaves the disk as it is.
    pub fn lose_power(&self) -> Result<()> {
        let Some(mut machine) = self.running().take() else { bail!("{} is not running", self.name) };
        machine.first.kill()?;
        // This waits for all processes of the machine: the kernel reports the exit of its init process only after all
        // others have exited.
        machine.launcher.wait()?;
        let mut folders = Vec::new();
        for part in AGENT_FOLDERS {
            collect_folders(&self.disk().join(part), AGENT_FOLDER_DEPTH, &mut folders);
        }
        nodes::remove_groups(&folders)
    }

    pub fn is_running(&self) -> bool {
        self.running().is_some()
    }

    /// A shell command line on the machine, as root in the folder `/`, ready to be started.
    pub fn command(&self, line: &str) -> Result<Command> {
        let running = self.running();
        let Some(RunningMachine { first, .. }) = &*running else { bail!("{} is not running", self.name) };
        let mut command = Command::new("nsenter");
        command.args(["--target", &first.pid.to_string()]);
        command.args(["--mount", "--uts", "--ipc", "--pid", "--net", "--root", "--wd", "bash", "-ec", line]);
        command.env_clear().envs([("PATH", SEARCH_PATH), ("HOME", "/root"), ("LANG", "C.UTF-8")]);
        command.stdin(Stdio::null());
        Ok(command)
    }

    /// Starts a command line that ends by itself or with the machine.
    pub fn spawn(&self, line: &str) -> Result<Child> {
        let mut command = self.command(line)?;
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().with_context(|| format!("cannot start `{line}` on {}", self.name))
    }

    /// Runs a command line until it ends, with any exit code.
    pub fn output(&self, line: &str) -> Result<Output> {
        self.command(line)?.output().with_context(|| format!("cannot start `{line}` on {}", self.name))
    }

    /// Runs a command line, which must succeed, and returns its standard output.
    pub fn run(&self, line: &str) -> Result<String> {
        let output = self.output(line)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if !output.status.success() {
            let stdout = text(&output.stdout);
            let errors = text(&output.stderr);
            bail!("`{line}` on {}: {}\n{stdout}{errors}", self.name, output.status);
        }
        Ok(text(&output.stdout))
    }

    /// Runs `tidegate -o json LINE`, which must succeed, and parses its output.
    pub fn tidegate<T: DeserializeOwned>(&self, line: &str) -> Result<T> {
        let output = self.run(&format!("tidegate -o json {line}"))?;
        serde_json::from_str(&output)
            .with_context(|| format!("unexpected JSON from `tidegate {line}`: {output}"))
    }

    /// The running processes whose command contains `part`.
    pub fn processes(&self, part: &str) -> Result<Vec<MachineProcess>> {
        let running = self.running();
        let Some(RunningMachine { first, .. }) = &*running else { return Ok(Vec::new()) };
        let mut all = process::list_on_machine(*first)?;
        all.retain(|process| process.command.contains(part));
        Ok(all)
    }

    /// The last lines of the logs of its units.
    pub(super) fn last_log_lines(&self, count: usize) -> String {
        let logs = fs::read_dir(self.disk().join("var/log")).into_iter().flatten().flatten();
        let mut shown = String::new();
        for path in logs.map(|entry| entry.path()).filter(|path| path.is_file()) {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let last = lines[lines.len().saturating_sub(count)..].join("\n");
            let name = path.file_name().unwrap_or_default().display();
            shown.push_str(&format!("--- {}: {name}\n{last}\n", self.name));
        }
        shown
    }

    fn running(&self) -> MutexGuard<'_, Option<RunningMachine>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first process of the machine that `launcher` starts, once it has booted.
fn first_process(launcher: i32) -> Result<Option<ProcessHandle>> {
    let is_first = |pid: &i32| handle::stat(*pid).is_some_and(|stat| stat.parent == launcher);
    let first = handle::all()?.into_iter().find(is_first);
    // Until the machine has booted, its init process still sees the host's root directory, which has no `/run/booted`.
    let booted = first.filter(|pid| Path::new(&format!("/proc/{pid}/root/run/booted")).exists());
    Ok(booted.and_then(ProcessHandle::of))
}

/// Collects folders with the ids by which agents name cgroups.
fn collect_folders(folder: &Path, depth: usize, found: &mut Vec<(String, PathBuf)>) {
    let Ok(metadata) = fs::symlink_metadata(folder) else { return };
    if !metadata.is_dir() {
        return;
    }
    found.push((format!("{:x}-{:x}", metadata.dev(), metadata.ino()), folder.to_owned()));
    if depth > 0 {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        entries.for_each(|entry| collect_folders(&entry.path(), depth - 1, found));
    }
}
