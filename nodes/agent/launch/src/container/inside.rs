//! Enters the container of a running run, for the commands that people start in it.

use std::{
    ffi::CStr,
    fs::{self, File},
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::Path,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Gid, Uid, chdir, chroot, fchdir},
    thread::{LinkNameSpaceType, move_into_link_name_space, set_thread_res_gid, set_thread_res_uid},
};
use tidegate_os::unix_user::{RunUser, find_inner_id};

use super::own_program;

/// The maximum time to wait for a launcher to enter its container.
const ENTER_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(5);

/// The container of a running process.
#[derive(Debug)]
pub(crate) struct Container {
    /// The container's user namespace, or `None` if it shares the host's.
    users: Option<OwnUsers>,
    mounts: OwnedFd,
    root: OwnedFd,
    shell: Option<&'static str>,
    /// Whether the container has an image. Without one it has the files of the host, with an overlay on the run's
    /// environment.
    pub(crate) has_image: bool,
}

/// A user namespace with its `uid_map` and `gid_map`.
#[derive(Debug)]
struct OwnUsers {
    namespace: OwnedFd,
    user_map: String,
    group_map: String,
}

/// Returns the path of bash, or else of sh, in the file system at `root`. Returns `None` if it has neither.
pub fn shell_in(root: &Path) -> Option<&'static str> {
    // Do not follow symlinks: outside the container, an absolute target would resolve to the host's files.
    let exists = |shell: &&str| fs::symlink_metadata(root.join(shell.trim_start_matches('/'))).is_ok();
    ["/bin/bash", "/usr/bin/bash", "/bin/sh", "/usr/bin/sh"].into_iter().find(exists)
}

impl Container {
    /// Opens the container of the process `command`, or returns `None` if it runs on the host. Waits while the launcher
    /// creates the container, because until then the process has the rights of the keeper.
    pub(crate) fn of(command: i32) -> io::Result<Option<Self>> {
        let started = Instant::now();
        while is_entering(command) {
            if started.elapsed() > ENTER_TIMEOUT {
                return Err(io::Error::other("its container is not ready"));
            }
            std::thread::sleep(POLL);
        }
        let place = format!("/proc/{command}");
        let root = Path::new(&place).join("root");
        let has_image = root.join(own_program::PROGRAM_FOLDER.trim_start_matches('/')).is_dir();
        let mounts = |process: &str| fs::read_link(format!("{process}/ns/mnt")).ok();
        let has_own_mounts = mounts(&place).is_some_and(|own| Some(own) != mounts("/proc/self"));
        if !(has_image || has_own_mounts) {
            return Ok(None);
        }
        let open = |name: &str| File::open(format!("{place}/{name}")).map(OwnedFd::from);
        let users = |process: &str| fs::metadata(format!("{process}/ns/user")).map(|found| found.ino());
        let has_own_users = users(&place)? != users("/proc/self")?;
        // An unprivileged user can enter a mount namespace only if it belongs to a user namespace that they own.
        if !(has_image || has_own_users || rustix::process::geteuid().is_root()) {
            return Ok(None);
        }
        Ok(Some(Self {
            users: has_own_users.then(|| OwnUsers::open(&place)).transpose()?,
            mounts: open("ns/mnt")?,
            root: open("root")?,
            shell: shell_in(&root),
            has_image,
        }))
    }

    /// Returns the shell for people who enter the container.
    pub(crate) fn shell(&self) -> &'static str {
        self.shell.unwrap_or("/bin/sh")
    }

    /// Moves the calling process, which has one thread, into `folder` of the container, with the rights of `user`. Makes
    /// only system calls, so it can be called between `fork` and `exec`.
    pub(crate) fn enter(&self, folder: &CStr, user: &RunUser) -> io::Result<()> {
        // An ordinary user gets the right to enter the mounts from the user namespace, and root would lose it there.
        let is_root = rustix::process::geteuid().is_root();
        if !is_root && let Some(users) = &self.users {
            move_into_link_name_space(users.namespace.as_fd(), Some(LinkNameSpaceType::User))?;
        }
        move_into_link_name_space(self.mounts.as_fd(), Some(LinkNameSpaceType::Mount))?;
        fchdir(&self.root)?;
        chroot(c".")?;
        match &self.users {
            Some(users) if is_root => {
                user.take_groups()?;
                let (user, group) = users.translate(user).ok_or(Errno::PERM)?;
                switch_in_namespace(users.namespace.as_fd(), user, group)?;
            }
            None if is_root && user.user != 0 => user.take_rights()?,
            _ => {}
        }
        Ok(chdir(folder)?)
    }
}

impl OwnUsers {
    fn open(process: &str) -> io::Result<Self> {
        Ok(Self {
            namespace: File::open(format!("{process}/ns/user"))?.into(),
            user_map: fs::read_to_string(format!("{process}/uid_map"))?,
            group_map: fs::read_to_string(format!("{process}/gid_map"))?,
        })
    }

    /// Returns the ids that `user` and its group have inside.
    fn translate(&self, user: &RunUser) -> Option<(u32, u32)> {
        find_inner_id(&self.user_map, user.user).zip(find_inner_id(&self.group_map, user.group))
    }
}

/// Moves the calling process, which is root and has one thread, into the user namespace `users`, and gives it these ids
/// of that namespace.
pub(super) fn switch_in_namespace(users: BorrowedFd<'_>, user: u32, group: u32) -> Result<(), Errno> {
    move_into_link_name_space(users, Some(LinkNameSpaceType::User))?;
    let group = Gid::from_raw(group);
    set_thread_res_gid(group, group, group)?;
    let user = Uid::from_raw(user);
    set_thread_res_uid(user, user, user)
}

/// Returns `true` if `process` is a launcher that has not executed the command of its run yet.
fn is_entering(process: i32) -> bool {
    let args = tidegate_os::procfs::read_arguments(process);
    matches!(&args[..], [program, verb, ..] if program.as_encoded_bytes().ends_with(b"/tidegate") && verb == "contained")
}
