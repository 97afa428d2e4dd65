//! Gives a run's files the same path in all its attempts, since libraries write that path into their checkpoints.
//!
//! While the command runs, one directory with the working and checkpoint directories, or with the files of a session, is moved
//! to that path. This needs no privilege, and lets programs rename files into it.
//! If the path is on another file system, it is a link. If another attempt on the machine has it, the command gets a link in a
//! mount namespace of its own; an ordinary user needs a user namespace for that, in which `sudo` and `ssh` fail. Only a container
//! gets a mount.
//!
//! `NAME.holder` beside a moved directory is a hard link to its attempt's record. It excludes other attempts, and is the only
//! link left once the attempt's node is gone. A directory that is [lent](super::idle_directories) has none at first.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use rustix::process::geteuid;
use tidegate_launch::container::{CheckpointMount, ContainerFiles, ContainerPlan};
use tidegate_os::procfs;
use tidegate_os::{
    closed_folders::remove_folder, env_vars, search_path::shell_program, unix_user::UnixAccount,
};
use tidegate_types::message::{Assignment, End};

use super::{idle_directories::IdleDirectories, project_directory, rank, stable_name};
use crate::{
    attempts::Finish,
    folder::{AttemptFolder, WorkerFolder, give, ignore_absent, make, make_traversable},
    link::open_log,
};

/// The parent of the stable checkpoint paths. Every user can create this directory, and it is on a disk.
const SHARED: &str = "/var/tmp/tidegate-checkpoints";
const HOLDER: &str = ".holder";
/// How long an attempt waits for the path while the node of its predecessor is being removed.
const WAIT_FOR_PATH: Duration = Duration::from_secs(3);
/// The age at which a directory without a holder counts as left over from an agent that was killed.
const MAX_UNHELD_AGE: Duration = Duration::from_secs(86_400);
const CONSEQUENCE: &str =
    "so a library that compares paths, such as Lightning, may forget its best checkpoint";

/// Where a command finds its checkpoint directory.
pub(crate) struct CheckpointPlace {
    pub(crate) path: PathBuf,
    /// The mount that the launcher must set up to make the directory appear at `path`, if any.
    pub(crate) mount: Option<CheckpointMount>,
    /// A warning for the user if the path is only a link, or may differ in the next attempt.
    pub(crate) caveat: Option<String>,
    /// The directory that all instances share, if `path` is that. A container needs a mount of it.
    pub(crate) shared: Option<PathBuf>,
    /// Whether the directories are lent: they are not those from the attempt's folder, and have no holder yet.
    pub(crate) is_lent: bool,
    /// The stable path of the working directory, if it has moved there.
    pub(crate) work: Option<PathBuf>,
}

impl CheckpointPlace {
    pub(super) fn at(path: PathBuf) -> Self {
        Self { path, mount: None, shared: None, caveat: None, is_lent: false, work: None }
    }

    /// Creates a place for which the launcher makes `directory` appear at `path`.
    pub(super) fn by_launcher(directory: PathBuf, path: PathBuf) -> Self {
        Self { mount: Some(CheckpointMount { directory, path: path.clone() }), ..Self::at(path) }
    }
}

#[derive(Debug)]
pub(crate) struct CheckpointPaths {
    cluster: String,
    node: WorkerFolder,
    /// The parent directory of the paths that commands get.
    shown: PathBuf,
    /// The directory into which checkpoint directories are moved: `shown`, unless that is on another file system.
    home: PathBuf,
    /// A lock on `shown`, which keeps systemd-tmpfiles from deleting old files below it.
    _lock: Option<File>,
    can_mount: OnceLock<bool>,
    pub(super) idle: IdleDirectories,
}

impl CheckpointPaths {
    /// Chooses the parent directories of the checkpoint paths, and spawns a thread that deletes what lost nodes have
    /// left there. `machine` is a directory that the nodes of this machine share.
    pub(super) fn open(node: &WorkerFolder, machine: &Path, cluster: &str) -> Self {
        // If another user has taken the usual directory, use one with this user's id in its name.
        let candidates = [SHARED.to_owned(), format!("{SHARED}-{}", geteuid().as_raw())].map(PathBuf::from);
        let (shown, lock) =
            candidates.into_iter().find_map(|path| open_shared(&path).ok().map(|lock| (path, lock))).unzip();

        // Directories can be moved only within the node's own mount.
        let home = match &shown {
            Some(shown) if is_on_same_mount(node.root(), shown) => shown.clone(),
            _ => machine.join("checkpoints"),
        };
        let shown = shown.unwrap_or_else(|| home.clone());

        let swept = home.clone();
        let links = shown.clone();
        if let Err(error) = thread::Builder::new().spawn(move || sweep(&swept, &links)) {
            tracing::warn!(%error, "cannot delete the checkpoint directories of lost nodes");
        }

        Self {
            cluster: cluster.to_owned(),
            node: node.clone(),
            shown,
            home,
            _lock: lock,
            can_mount: OnceLock::new(),
            idle: IdleDirectories::default(),
        }
    }

    /// Returns the paths by which a command may know its checkpoint directory.
    pub(super) fn aliases(&self, assignment: &Assignment) -> Vec<PathBuf> {
        let name = stable_name(&self.cluster, assignment);
        let real = self.home.canonicalize().ok();
        [&self.shown, &self.home].into_iter().chain(&real).map(|above| above.join(&name)).collect()
    }

    /// Puts empty working and checkpoint directories at the run's stable path, for a command that needs no files. Returns
    /// `None` if that is not possible. Blocks.
    pub(super) fn lend(&self, assignment: &Assignment) -> Option<CheckpointPlace> {
        let path = self.shown.join(stable_name(&self.cluster, assignment));
        if self.home != self.shown || self.idle.lend(assignment.fence, &path).is_err() {
            return None;
        }

        let work = Some(path.join(project_directory::WORK));
        let place = CheckpointPlace::at(path.join(project_directory::CHECKPOINT));
        Some(CheckpointPlace { caveat: self.caveat(), is_lent: true, work, ..place })
    }

    /// Makes the directory `checkpoint` of an attempt's folder appear at the run's stable path. Blocks.
    ///
    /// Returns where the command finds the directory, with a warning (`caveat`) if programs may notice a difference.
    /// `has_image` is whether the command runs in a container, for which the launcher mounts it. `account` is the command's
    /// Unix user.
    pub(super) fn claim(
        &self,
        assignment: &Assignment,
        folder: &AttemptFolder,
        has_image: bool,
        account: Option<&UnixAccount>,
    ) -> CheckpointPlace {
        let name = stable_name(&self.cluster, assignment);
        let path = self.shown.join(&name);
        if has_image {
            return CheckpointPlace::by_launcher(folder.checkpoint(), path);
        }

        // Try to move the directory to the path. A later attempt waits a little for its predecessor to leave it.
        // Members of a gang on one machine have the same path. The lowest rank gets it, and the others are guests.
        let is_guest = shares_machine_with_lower_rank(assignment);
        let started = Instant::now();
        let error = loop {
            let moved = if is_guest {
                Err(io::ErrorKind::AlreadyExists.into())
            } else {
                self.move_out(&name, folder, account)
            };
            let may_wait = !is_guest && assignment.attempt > 1 && started.elapsed() < WAIT_FOR_PATH;
            match moved {
                Ok(()) => return CheckpointPlace { caveat: self.caveat(), ..CheckpointPlace::at(path) },
                Err(error) if may_wait && error.kind() == io::ErrorKind::AlreadyExists => {
                    thread::sleep(WAIT_FOR_PATH / 30)
                }
                Err(error) => break error,
            }
        };

        // The path cannot be had, so the command gets a link in a mount namespace of its own, or else another path.
        let why = match error.kind() {
            io::ErrorKind::AlreadyExists => "another attempt or instance on this machine has it".to_owned(),
            _ => error.to_string(),
        };
        if self.can_mount() {
            let caveat =
                format!("the usual path of the checkpoint directory is only a link ({why}), {CONSEQUENCE}");
            // A guest needs no warning, since rank 0 is the one that writes the path into checkpoints.
            let caveat = if is_guest { None } else { Some(caveat) };
            return CheckpointPlace { caveat, ..CheckpointPlace::by_launcher(folder.checkpoint(), path) };
        }
        let caveat = format!(
            "the checkpoint directory is not at its usual path ({why}, and the node cannot mount), {CONSEQUENCE}"
        );
        CheckpointPlace { caveat: Some(caveat), ..CheckpointPlace::at(folder.checkpoint()) }
    }

    /// Makes the working directory appear below the run's stable path, with the checkpoint directory at `path` in it,
    /// or else beside it. Blocks.
    pub(super) fn claim_with_work(
        &self,
        assignment: &Assignment,
        folder: &AttemptFolder,
        path: Option<&str>,
        has_image: bool,
        account: Option<&UnixAccount>,
    ) -> io::Result<CheckpointPlace> {
        project_directory::move_work_in(folder)?;
        let place = self.claim(assignment, folder, has_image, account);
        // The command starts in `wd`, which leads through this link.
        if !folder.checkpoint().exists() {
            self.link_back(assignment, folder);
        }

        let work = place.path.join(project_directory::WORK);
        let path =
            path.map_or_else(|| place.path.join(project_directory::CHECKPOINT), |path| work.join(path));
        Ok(CheckpointPlace { path, work: Some(work), ..place })
    }

    fn caveat(&self) -> Option<String> {
        let home = self.home.display();
        let what = if self.home != self.shown {
            format!(
                "is only a link into {home}, because /var/tmp is on another file system than the node's directory"
            )
        } else if self.shown != Path::new(SHARED) {
            format!("is in {home}, because this node cannot use {SHARED}")
        } else {
            return None;
        };
        Some(format!(
            "the checkpoint directory {what}; on another machine its real path can differ, {CONSEQUENCE}"
        ))
    }

    /// Returns the paths by which the command of an attempt may have referred to its checkpoint directory.
    pub(crate) fn list_paths(&self, assignment: &Assignment) -> [PathBuf; 2] {
        let name = stable_name(&self.cluster, assignment);
        [self.shown.join(&name), self.home.join(name)]
    }

    fn holder(&self, name: &str) -> PathBuf {
        self.home.join(format!("{name}{HOLDER}"))
    }

    /// Moves an attempt's checkpoint directory to the stable path `name`. Fails with `AlreadyExists` if another attempt has it.
    fn move_out(&self, name: &str, folder: &AttemptFolder, account: Option<&UnixAccount>) -> io::Result<()> {
        // The directory goes to `moved`, and the command uses `shown`. They are equal unless the stable path is on another
        // file system.
        let holder = self.holder(name);
        let moved = self.home.join(name);
        let shown = self.shown.join(name);

        // An empty directory that was lent to a short run has no holder file at first, so only its processes show that it is
        // in use.
        if moved.exists() && !holder.exists() && is_in_use(&shown) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        // Create the holder file, which acts as a lock. It is removed below if the move fails.
        self.hold(name, folder)?;

        let move_there = || -> io::Result<()> {
            // The command runs as another Unix user, who must own the directory and be able to reach it.
            if let Some(account) = account {
                give(&folder.checkpoint(), &account.as_file_user())?;
                self.home.ancestors().take(2).try_for_each(make_traversable)?;
            }
            replace_by_rename(&folder.checkpoint(), &moved)?;

            // On another file system, the stable path is a link. If that cannot be made, undo the move.
            if shown != moved {
                remove_if_dangling(&shown);
                if let Err(error) = symlink(&moved, &shown) {
                    fs::rename(&moved, folder.checkpoint())?;
                    return Err(error);
                }
            }
            Ok(())
        };
        if let Err(error) = move_there() {
            fs::remove_file(&holder)?;
            return Err(error);
        }
        Ok(())
    }

    /// Returns the stable name of an attempt's checkpoint directory, or `None` unless the directory was moved out and
    /// this attempt is its holder.
    fn find_held_name(&self, assignment: &Assignment, folder: &AttemptFolder) -> Option<String> {
        let name = stable_name(&self.cluster, assignment);
        let inode = |path: PathBuf| fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()));
        (inode(self.holder(&name))? == inode(folder.assignment())?).then_some(name)
    }

    /// Creates a symbolic link in the attempt's folder to its moved or lent checkpoint directory, so that the agent can
    /// find the directory. Short runs end before they need this.
    pub(crate) fn link_back(&self, assignment: &Assignment, folder: &AttemptFolder) {
        let link = || {
            // A lent directory gets its holder only now.
            if self.find_held_name(assignment, folder).is_none() {
                let record = folder.read_record()?;
                if record.has_lent_directory {
                    self.hold(&stable_name(&self.cluster, assignment), folder)?;
                }
                if record.has_lent_directory && record.stable_work.is_some() {
                    project_directory::link_work(folder)?;
                }
            }

            let Some(name) = self.find_held_name(assignment, folder) else { return Ok(()) };
            if folder.checkpoint().is_symlink() {
                return Ok(());
            }
            ignore_absent(fs::remove_dir(folder.checkpoint()))?;
            symlink(self.home.join(name), folder.checkpoint())
        };

        if let Err(error) = link() {
            tracing::warn!(%error, "cannot link to the checkpoint directory of an attempt");
        }
    }

    /// Moves the checkpoint directory of a command that has ended back into the attempt's folder, and frees the path
    /// for the next attempt. Returns `true` if the command has succeeded without touching a lent directory.
    pub(super) fn release(&self, finish: &Finish, folder: &AttemptFolder) -> io::Result<bool> {
        let name = stable_name(&self.cluster, &finish.assignment);
        let directory = self.home.join(&name);

        let move_back = || {
            let rename = || ignore_absent(fs::rename(&directory, folder.checkpoint()));
            rename().or_else(|_| remove_any(&folder.checkpoint()).and_then(|()| rename()))
        };

        let is_lent = finish.record.as_ref().is_some_and(|record| record.has_lent_directory);
        if is_lent && !self.holder(&name).exists() {
            // Keep the directory for reuse only after a success. Otherwise the next attempt needs this path.
            let has_succeeded = finish.ending.end == End::Succeeded;
            if has_succeeded && self.idle.keep_if_untouched(finish.assignment.fence, directory.clone()) {
                return Ok(true);
            }
            move_back()?;
        } else if self.find_held_name(&finish.assignment, folder).is_some() {
            if self.shown != self.home {
                remove_any(&self.shown.join(&name))?;
            }
            move_back()?;
            fs::remove_file(self.holder(&name))?;
        }
        Ok(false)
    }

    /// Makes the attempt in `folder` the holder of `name`. Fails if another attempt holds it.
    fn hold(&self, name: &str, folder: &AttemptFolder) -> io::Result<()> {
        let link = || fs::hard_link(folder.assignment(), self.holder(name));
        if link().is_ok() {
            return Ok(());
        }

        fs::create_dir_all(&self.home)?;
        // The hard link needs the record's file, which is normally written later, so create it here. A reused folder
        // already has it.
        File::options().append(true).create(true).mode(0o600).open(folder.assignment())?;
        ignore_absent(remove_if_abandoned(&self.home, &self.shown, name))?;
        link()
    }

    /// Returns `true` if the launcher can create mounts on this machine, which is tested once and cached. Mounting
    /// fails in most containers, or if user namespaces are disabled.
    fn can_mount(&self) -> bool {
        let scratch = self.node.root().join("mount-check");

        // Let the launcher run an empty command with a mount.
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

/// Returns `true` if an instance with a lower rank is on the same machine. That instance gets the stable path, because
/// rank 0 is the one that writes the path into checkpoints.
fn shares_machine_with_lower_rank(assignment: &Assignment) -> bool {
    let split =
        assignment.gang.as_ref().and_then(|gang| gang.addresses.split_at_checked(rank(assignment) as usize));
    split.is_some_and(|(lower, rest)| rest.first().is_some_and(|own| lower.contains(own)))
}

/// Opens a world-writable, sticky directory like `/tmp`, creating it if necessary. Fails unless the owner is root or
/// this user, because the owner could replace what is in it.
fn open_shared(path: &Path) -> io::Result<File> {
    let _exists = make(path);
    let directory =
        File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path)?;

    // Root takes the directory over, and its owner opens it to all. Any other user needs one of root's that is writable.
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
        if let Err(error) = remove_if_unheld(&entry.path()) {
            tracing::debug!(%error, directory = %entry.path().display(), "a checkpoint directory stays");
        }
    }

    fs::read_dir(shown).into_iter().flatten().flatten().for_each(|entry| remove_if_dangling(&entry.path()));
}

fn remove_if_unheld(directory: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(directory)?;
    let is_old = found.modified()?.elapsed().is_ok_and(|age| age > MAX_UNHELD_AGE);
    let mut holder = directory.as_os_str().to_owned();
    holder.push(HOLDER);
    let is_ours = found.is_dir() && found.uid() == geteuid().as_raw();
    if is_ours && is_old && !Path::new(&holder).exists() && !is_in_use(directory) {
        remove_any(directory)
    } else {
        Ok(())
    }
}

/// Returns `true` if a live process has its checkpoint directory at or below `path`, or if the processes cannot be listed.
fn is_in_use(path: &Path) -> bool {
    let uses_path = |process: &procfs::ProcfsProcess| {
        procfs::environment_variable(process.pid, env_vars::TIDEGATE_CHECKPOINT_DIR)
            .is_some_and(|given| Path::new(&given).starts_with(path))
    };
    procfs::list_processes().ok().is_none_or(|all| all.iter().any(uses_path))
}

fn remove_if_abandoned(home: &Path, shown: &Path, name: &str) -> io::Result<()> {
    let path = home.join(format!("{name}{HOLDER}"));
    let holder = open_log(&path)?;
    if holder.metadata()?.uid() != geteuid().as_raw() || name.trim_matches('.').is_empty() {
        return Ok(());
    }
    // Lock and check again: another agent on this machine may be removing the directory too, or may have given its name
    // to a new attempt.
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

/// Renames `from` to `to`. If that fails, removes whatever is at `to` and tries again.
fn replace_by_rename(from: &Path, to: &Path) -> io::Result<()> {
    if fs::rename(from, to).is_ok() {
        return Ok(());
    }
    remove_any(to)?;
    fs::rename(from, to)
}

fn remove_any(path: &Path) -> io::Result<()> {
    ignore_absent(fs::remove_file(path)).or_else(|_| remove_folder(path))
}
