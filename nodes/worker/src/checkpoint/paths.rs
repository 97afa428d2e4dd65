//! Gives the checkpoint directory the same path in all attempts of a run, since libraries write that path into their checkpoints.
//!
//! While the command runs, the directory is moved to that path. This needs no privilege, costs next to nothing, and lets programs
//! rename files into it. If another attempt on the machine has the path, or the path is on another file system, the command gets a
//! private mount there. An ordinary user needs a user namespace for that, in which `sudo` and `ssh` fail; so on another file system
//! they get a link.
//!
//! `NAME.holder` beside a moved directory is a hard link to its attempt's record. It excludes other attempts, and is the only
//! link left once the attempt's node is gone.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use rustix::process::geteuid;
use tidegate_launch::container::{CheckpointMount, ContainerFiles, ContainerPlan};
use tidegate_os::{closed_folders::remove_folder, search_path::shell_program, unix_user::UnixAccount};
use tidegate_scheduler::message::Assignment;

use super::{rank, stable_name};
use crate::{
    folder::{AttemptFolder, WorkerFolder, give, ignore_absent, make, make_traversable},
    link::open_log,
};

/// Every user can make this directory, and it is on a disk.
const SHARED: &str = "/var/tmp/tidegate-checkpoints";
const HOLDER: &str = ".holder";
const CONSEQUENCE: &str =
    "so a library that compares paths, such as Lightning, may forget its best checkpoint";

/// Where a command finds its checkpoint directory.
pub(crate) struct CheckpointPlace {
    pub(crate) path: PathBuf,
    /// What the launcher must mount for that.
    pub(crate) mount: Option<CheckpointMount>,
    /// A warning for the user if the path is only a link, or may differ in the next attempt.
    pub(crate) caveat: Option<String>,
}

#[derive(Debug)]
pub(crate) struct CheckpointPaths {
    cluster: String,
    node: WorkerFolder,
    /// The directory of the paths that commands get.
    shown: PathBuf,
    /// Where directories are moved to: `shown`, unless that is on another file system.
    home: PathBuf,
    /// A lock on `shown`, which keeps systemd-tmpfiles from deleting old files below it.
    _lock: Option<File>,
    can_mount: OnceLock<bool>,
}

impl CheckpointPaths {
    /// `machine` is a directory that the nodes of this machine share.
    pub(super) fn open(node: &WorkerFolder, machine: &Path, cluster: &str) -> Self {
        let candidates = [SHARED.to_owned(), format!("{SHARED}-{}", geteuid().as_raw())].map(PathBuf::from);
        let (shown, lock) =
            candidates.into_iter().find_map(|path| open_shared(&path).ok().map(|lock| (path, lock))).unzip();
        let beside = machine.join("checkpoints");
        let home = shown.clone().filter(|shown| is_on_same_mount(node.root(), shown)).unwrap_or(beside);
        let shown = shown.unwrap_or_else(|| home.clone());
        let swept = home.clone();
        let links = shown.clone();
        if let Err(error) = std::thread::Builder::new().spawn(move || sweep(&swept, &links)) {
            tracing::warn!(%error, "cannot delete the checkpoint directories of lost nodes");
        }
        Self {
            cluster: cluster.to_owned(),
            node: node.clone(),
            shown,
            home,
            _lock: lock,
            can_mount: OnceLock::new(),
        }
    }

    /// The paths by which a command may know its checkpoint directory.
    pub(super) fn aliases(&self, assignment: &Assignment) -> Vec<PathBuf> {
        let name = stable_name(&self.cluster, assignment);
        let real = self.home.canonicalize().ok();
        [&self.shown, &self.home].into_iter().chain(&real).map(|above| above.join(&name)).collect()
    }

    /// Makes an attempt's restored checkpoint directory appear at the run's stable path, by a move, a mount or a link.
    /// Blocks.
    pub(crate) fn claim(
        &self,
        assignment: &Assignment,
        folder: &AttemptFolder,
        has_image: bool,
        account: Option<&UnixAccount>,
    ) -> CheckpointPlace {
        let name = stable_name(&self.cluster, assignment);
        let path = self.shown.join(&name);
        let mounted = || CheckpointPlace {
            path: path.clone(),
            mount: Some(CheckpointMount { directory: folder.checkpoint(), path: path.clone() }),
            caveat: None,
        };
        let is_linked = self.home != self.shown;
        if has_image || is_linked && geteuid().is_root() && self.can_mount() {
            return mounted();
        }
        let moved = if shares_machine_with_lower_rank(assignment) {
            Err(io::ErrorKind::AlreadyExists.into())
        } else {
            self.move_out(&name, folder, account)
        };
        match moved {
            Ok(()) => CheckpointPlace { caveat: self.caveat(), path, mount: None },
            Err(_) if self.can_mount() => mounted(),
            Err(error) => {
                let why = match error.kind() {
                    io::ErrorKind::AlreadyExists => {
                        "another attempt or instance on this machine has it".to_owned()
                    }
                    _ => error.to_string(),
                };
                let caveat = format!(
                    "the checkpoint directory is not at its usual path ({why}, and the node cannot mount), {CONSEQUENCE}"
                );
                CheckpointPlace { path: folder.checkpoint(), mount: None, caveat: Some(caveat) }
            }
        }
    }

    fn caveat(&self) -> Option<String> {
        let what = match self.home.display() {
            home if self.home != self.shown => {
                format!(
                    "is only a link into {home}, because /var/tmp is on another file system than the node's directory"
                )
            }
            home if self.shown != Path::new(SHARED) => {
                format!("is in {home}, because this node cannot use {SHARED}")
            }
            _ => return None,
        };
        Some(format!(
            "the checkpoint directory {what}; on another machine its real path can differ, {CONSEQUENCE}"
        ))
    }

    fn holder(&self, name: &str) -> PathBuf {
        self.home.join(format!("{name}{HOLDER}"))
    }

    fn move_out(&self, name: &str, folder: &AttemptFolder, account: Option<&UnixAccount>) -> io::Result<()> {
        let holder = self.holder(name);
        let moved = self.home.join(name);
        let shown = self.shown.join(name);
        self.hold(name, folder)?;
        let move_there = || {
            if let Some(account) = account {
                give(&folder.checkpoint(), &account.as_file_user())?;
                self.home.ancestors().take(2).try_for_each(make_traversable)?;
            }
            let rename = || fs::rename(folder.checkpoint(), &moved);
            rename().or_else(|_| remove_any(&moved).and_then(|()| rename()))?;
            if shown != moved {
                remove_if_dangling(&shown);
                symlink(&moved, &shown)
                    .or_else(|error| fs::rename(&moved, folder.checkpoint()).and(Err(error)))?;
            }
            Ok(())
        };
        move_there().or_else(|error| fs::remove_file(&holder).and(Err(error)))
    }

    /// The name of an attempt's directory, if it was moved.
    fn find_held_name(&self, assignment: &Assignment, folder: &AttemptFolder) -> Option<String> {
        let name = stable_name(&self.cluster, assignment);
        let inode = |path: PathBuf| fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()));
        (inode(self.holder(&name))? == inode(folder.assignment())?).then_some(name)
    }

    /// Lets the agent find a moved directory at its former place. Short runs end before they need this.
    pub(crate) fn link_back(&self, assignment: &Assignment, folder: &AttemptFolder) {
        if let Some(name) = self.find_held_name(assignment, folder)
            && let Err(error) = symlink(self.home.join(name), folder.checkpoint())
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            tracing::warn!(%error, "cannot link to the checkpoint directory of an attempt");
        }
    }

    /// Moves the directory of a command that has ended back into the attempt's folder, and leaves the path to the next attempt.
    pub(super) fn release(&self, assignment: &Assignment, folder: &AttemptFolder) -> io::Result<()> {
        let Some(name) = self.find_held_name(assignment, folder) else { return Ok(()) };
        if self.shown != self.home {
            remove_any(&self.shown.join(&name))?;
        }
        let rename = || ignore_absent(fs::rename(self.home.join(&name), folder.checkpoint()));
        rename().or_else(|_| remove_any(&folder.checkpoint()).and_then(|()| rename()))?;
        fs::remove_file(self.holder(&name))
    }

    /// Takes a name for an attempt, unless another one has it.
    fn hold(&self, name: &str, folder: &AttemptFolder) -> io::Result<()> {
        let link = || fs::hard_link(folder.assignment(), self.holder(name));
        if link().is_ok() {
            return Ok(());
        }
        fs::create_dir_all(&self.home)?;
        // The record is written later, so create its file now. A reused folder has it already.
        File::options().append(true).create(true).mode(0o600).open(folder.assignment())?;
        ignore_absent(remove_if_abandoned(&self.home, &self.shown, name))?;
        link()
    }

    /// Whether the launcher can mount here, which is tried once. It cannot in most containers, or if user namespaces are
    /// disabled.
    fn can_mount(&self) -> bool {
        let scratch = self.node.root().join("mount-check");
        let try_launcher = || {
            remove_folder(&scratch).and_then(|()| make(&scratch))?;
            let plan = ContainerFiles { agent: &scratch, run: &scratch }.write_plan(&ContainerPlan {
                files: scratch.clone(),
                work: scratch.clone(),
                command: [shell_program(), "-c", ":"].map(str::to_owned).into(),
                checkpoint: Some(CheckpointMount {
                    directory: scratch.clone(),
                    path: self.shown.join("check"),
                }),
                ..ContainerPlan::default()
            })?;
            let ended =
                Command::new(self.node.programs().join("tidegate")).arg("contained").arg(plan).output();
            remove_folder(&scratch).and(ended)
        };
        *self.can_mount.get_or_init(|| try_launcher().is_ok_and(|ended| ended.status.success()))
    }
}

/// Whether an instance with a lower rank is on the same machine. That one gets the path, because rank 0 is the one that
/// writes it into checkpoints.
fn shares_machine_with_lower_rank(assignment: &Assignment) -> bool {
    let split =
        assignment.gang.as_ref().and_then(|gang| gang.addresses.split_at_checked(rank(assignment) as usize));
    split.is_some_and(|(lower, rest)| rest.first().is_some_and(|own| lower.contains(own)))
}

/// Opens a directory that is like `/tmp`. Its owner could replace what is in it, so that must be root or this user.
fn open_shared(path: &Path) -> io::Result<File> {
    let _exists = make(path);
    let directory =
        File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path)?;
    if geteuid().is_root() {
        fchown(&directory, Some(0), Some(0))?;
    }
    match directory.metadata()?.uid() {
        owner if owner == geteuid().as_raw() => directory.set_permissions(Permissions::from_mode(0o1777))?,
        0 => rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?,
        _ => return Err(io::ErrorKind::PermissionDenied.into()),
    }
    let _is_being_cleaned = directory.try_lock_shared();
    Ok(directory)
}

fn is_on_same_mount(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    // Across mounts, `rename` fails with `EXDEV` even if the file does not exist.
    let renamed = fs::rename(one.join("no-such-file"), other.join("no-such-file"));
    device(one) == device(other) && renamed.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Deletes the directories of attempts whose node was taken away.
fn sweep(home: &Path, shown: &Path) {
    for entry in fs::read_dir(home).into_iter().flatten().flatten() {
        if let Some(name) = entry.file_name().to_str().and_then(|name| name.strip_suffix(HOLDER))
            && let Err(error) = remove_if_abandoned(home, shown, name)
        {
            tracing::debug!(%error, name, "a checkpoint directory stays");
        }
    }
    fs::read_dir(shown).into_iter().flatten().flatten().for_each(|entry| remove_if_dangling(&entry.path()));
}

fn remove_if_abandoned(home: &Path, shown: &Path, name: &str) -> io::Result<()> {
    let path = home.join(format!("{name}{HOLDER}"));
    let holder = open_log(&path)?;
    if holder.metadata()?.uid() != geteuid().as_raw() || name.trim_matches('.').is_empty() {
        return Ok(());
    }
    // Another agent of this machine may be removing it too, or may have given the name to a new attempt.
    holder.lock()?;
    let found = fs::symlink_metadata(&path)?;
    if found.nlink() > 1 || found.ino() != holder.metadata()?.ino() {
        return Ok(());
    }
    remove_any(&home.join(name))?;
    remove_if_dangling(&shown.join(name));
    fs::remove_file(path)
}

fn remove_if_dangling(link: &Path) {
    if link.is_symlink() && link.try_exists().is_ok_and(|exists| !exists) {
        let _is_of_another_user = fs::remove_file(link);
    }
}

fn remove_any(path: &Path) -> io::Result<()> {
    ignore_absent(fs::remove_file(path)).or_else(|_| remove_folder(path))
}
