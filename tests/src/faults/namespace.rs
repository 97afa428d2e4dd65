//! A network namespace, which only single threads of the test process enter.

use std::{
    fs::{self, File},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result};
use rustix::{
    process::Signal,
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

use super::requirements::run_checked;
use crate::{
    handle::{self, ProcessHandle},
    wait,
};

/// Folder in which iproute2 keeps the names.
const FOLDER: &str = "/run/netns";
/// Prefix of all names; the owner's process id, its start time and more follow.
const PREFIX: &str = "tidegate-";

/// A named namespace, which can be inspected with `ip netns exec NAME ip address`. When dropped, its processes are
/// killed and it is removed.
#[derive(Debug)]
pub(crate) struct Namespace {
    name: String,
    file: File,
}

impl Namespace {
    /// A name that no other running process uses.
    pub(super) fn new_name(part: &str) -> Result<String> {
        let own = std::process::id().cast_signed();
        let stat = handle::stat(own).context("/proc has no entry for this process")?;
        Ok(format!("{PREFIX}{own}-{}-{part}", stat.started))
    }

    /// Creates namespaces with these names.
    pub(super) fn add(names: &[String]) -> Result<Vec<Namespace>> {
        let script: String = names.iter().map(|name| format!("netns add {name}\n")).collect();
        run_checked(Command::new("ip").args(["-batch", "-"]), &script)?;
        let open_namespace =
            |name: &String| Ok(Namespace { name: name.clone(), file: open(&Path::new(FOLDER).join(name))? });
        names.iter().map(open_namespace).collect()
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Runs `work` in a thread in this namespace. Processes, threads and sockets that it creates stay there.
    ///
    /// Unlike `ip netns exec` this does not change `/sys`, where agents look for cgroups.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        let entered = || {
            move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network))
                .with_context(|| format!("cannot enter the network namespace {}", self.name))?;
            Ok(work())
        };
        thread::scope(|scope| scope.spawn(entered).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Runs `ip` commands in the namespace.
    pub(super) fn ip(&self, script: &str) -> Result<()> {
        run_checked(Command::new("ip").args(["-n", &self.name, "-batch", "-"]), script).map(drop)
    }

    /// Runs a program in the namespace, which must succeed.
    pub(super) fn run_checked(&self, command: &mut Command, input: &str) -> Result<String> {
        self.inside(|| run_checked(command, input))?
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.name, &self.file) {
            eprintln!("cannot remove the network namespace {}: {error:#}", self.name);
            assert!(thread::panicking(), "cannot remove the network namespace {}", self.name);
        }
    }
}

/// Kills all processes in a namespace and removes it.
fn remove(name: &str, file: &File) -> Result<()> {
    let inode = file.metadata()?.ino();
    wait::until(&format!("all processes in {name} to end"), || {
        let left = processes_in(inode)?;
        left.iter().try_for_each(|process| process.signal(Signal::KILL))?;
        Ok(left.is_empty().then_some(()))
    })?;
    run_checked(Command::new("ip").args(["netns", "delete", name]), "").map(drop)
}

/// The processes in the namespace with this inode, except this one.
fn processes_in(inode: u64) -> Result<Vec<ProcessHandle>> {
    let mut found = Vec::new();
    for pid in handle::all()? {
        // A process that has ended meanwhile has no namespace.
        let namespace = fs::metadata(format!("/proc/{pid}/ns/net"));
        if namespace.is_ok_and(|namespace| namespace.ino() == inode)
            && pid.cast_unsigned() != std::process::id()
        {
            found.extend(ProcessHandle::of(pid));
        }
    }
    Ok(found)
}

/// Removes the namespaces of dead test processes, with all processes in them.
pub(super) fn sweep() -> Result<()> {
    for path in find_leftovers()? {
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .context("the name of a namespace is not valid UTF-8")?;
        let removed = open(&path).and_then(|file| remove(name, &file));
        // A failure is ignored if another test process has removed the namespace first.
        if path.exists() {
            removed
                .with_context(|| format!("cannot remove {}, which a dead test has left", path.display()))?;
        }
    }
    Ok(())
}

fn open(path: &Path) -> Result<File> {
    File::open(path).with_context(|| format!("cannot open {}", path.display()))
}

fn find_leftovers() -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(FOLDER) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if owner_is_dead(name) {
            found.push(path);
        }
    }
    Ok(found)
}

/// Whether a test process created this name and has ended since.
pub(super) fn owner_is_dead(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PREFIX) else { return false };
    let mut parts = rest.split('-').map(str::parse::<u64>);
    let (Some(Ok(pid)), Some(Ok(started))) = (parts.next(), parts.next()) else { return false };
    let Ok(pid) = i32::try_from(pid) else { return false };
    !handle::stat(pid).is_some_and(|stat| stat.started == started && !stat.ended)
}
