//! Sets up the systemd units of workers and controllers, and the user with whose rights they run.

use crate::error::MemberError;
use anyhow::{Context as _, anyhow, ensure};
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use tidegate_os::atomic_file::{self, Durability, SHARED};
use tidegate_os::program::{current_program, find_command};
use tidegate_os::search_path::find_program;
use tidegate_os::unix_user::FileUser;

const USER: &str = "tidegate";
const USER_HOME: &str = "/var/lib/tidegate";
/// The path of the program as written in the embedded unit files.
const DEFAULT_PROGRAM: &str = "/usr/local/bin/tidegate";
/// The folders in which administrators, `make install` and packages put unit files.
const UNIT_FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// The lowest subordinate id. Like the number of ids for one user, `SUBORDINATES`, it is what `useradd` gives to
/// regular users.
const FIRST_SUBORDINATE: u64 = 100_000;
const SUBORDINATES: u64 = 65_536;

/// One of Tidegate's systemd units.
#[derive(Clone, Copy, Debug)]
pub struct SystemdUnit {
    pub name: &'static str,
    text: &'static str,
}

impl SystemdUnit {
    pub const WORKER: SystemdUnit =
        SystemdUnit { name: "tidegate-worker", text: include_str!("tidegate-worker.service") };
    pub const CONTROLLER: SystemdUnit =
        SystemdUnit { name: "tidegate-controller", text: include_str!("tidegate-controller.service") };

    /// Returns the content of the unit file, with the path of the command `tidegate` filled in.
    pub fn text(self) -> anyhow::Result<String> {
        Ok(self.text.replace(DEFAULT_PROGRAM, &find_command(&current_program()?).to_string_lossy()))
    }

    pub(crate) fn is_installed(self) -> bool {
        UNIT_FOLDERS.iter().any(|folder| Path::new(&format!("{folder}/{}.service", self.name)).exists())
    }

    /// Creates the service user and the unit file if they are missing, and returns the user. `otherwise` is added to
    /// the error message, and explains how to do without a unit.
    pub fn prepare(self, otherwise: &str) -> Result<FileUser, MemberError> {
        let refuse =
            |why: &str| Err(MemberError::Refused(format!("{why}; nothing was changed. {otherwise}")));
        if !has_systemd() {
            return refuse(&format!(
                "systemd does not run on this machine, so {} cannot be started",
                self.name
            ));
        }
        if !rustix::process::geteuid().is_root() {
            return refuse(&format!("only root can set up {}, so repeat the command with `sudo`", self.name));
        }
        let user = add_service_user()?;
        if !self.is_installed() {
            self.write(&user)?;
        }
        Ok(user)
    }

    fn write(self, user: &FileUser) -> anyhow::Result<()> {
        let program = current_program()?;
        let is_plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
        let command = find_command(&program);
        let mut version = Command::new(&command);
        version.arg("--version").uid(user.user).gid(user.group);
        ensure!(
            command.to_string_lossy().chars().all(is_plain) && capture_output(&mut version).is_ok(),
            "a unit of the user {USER} cannot start {0}: run `install '{0}' {DEFAULT_PROGRAM}`, and repeat the command with that program",
            program.display()
        );
        let path = Path::new(UNIT_FOLDERS[0]).join(format!("{}.service", self.name));
        atomic_file::write(&path, self.text()?, SHARED, Durability::Synced)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)))
            .with_context(|| format!("cannot write {}", path.display()))?;
        systemctl(&["daemon-reload"])
    }

    /// Starts the unit, now and at each boot. A unit that is already running is not restarted.
    pub fn enable(self) -> anyhow::Result<()> {
        systemctl(&["enable", "--now", self.name])
    }

    pub fn stop(self) -> anyhow::Result<()> {
        systemctl(&["stop", self.name])
    }
}

pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns the user under which the units run, or `None` if that user does not exist.
pub(crate) fn service_user() -> Option<FileUser> {
    let id = |which| capture_output(Command::new("id").args([which, USER])).ok()?.trim().parse().ok();
    let user = id("-u")?;
    let group = id("-g")?;
    Some(FileUser { user, group, groups: vec![group] })
}

/// Creates the user under which the units run, if it is missing, and returns it. The user gets subordinate ids, without
/// which podman cannot unpack most images.
pub fn add_service_user() -> anyhow::Result<FileUser> {
    ensure!(rustix::process::geteuid().is_root(), "only root can add the user {USER}; use `sudo`");
    if service_user().is_none() {
        capture_output(admin_command("useradd").args([
            "--system",
            "--create-home",
            "--home-dir",
            USER_HOME,
            USER,
        ]))?;
    }
    let user = service_user().ok_or_else(|| anyhow!("`id {USER}` does not find the user that was added"))?;
    // `useradd` leaves an existing directory owned by root, and an existing user may have a different home, so set it
    // up explicitly.
    let own_home = || {
        fs::create_dir_all(USER_HOME)?;
        let is_roots = fs::symlink_metadata(USER_HOME)?.uid() == 0;
        if is_roots { lchown(USER_HOME, Some(user.user), Some(user.group)) } else { Ok(()) }
    };
    own_home().with_context(|| format!("cannot give {USER_HOME} to the user {USER}"))?;
    for (file, option) in [("/etc/subuid", "--add-subuids"), ("/etc/subgid", "--add-subgids")] {
        let given = match fs::read_to_string(file) {
            // A missing file means that the administrator has disabled subordinate ids.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            given => given.with_context(|| format!("cannot read {file}"))?,
        };
        if let Some(range) = new_range(&given, user.user) {
            capture_output(admin_command("usermod").args([option, &range, USER]))?;
        }
    }
    Ok(user)
}

/// Returns a range of subordinate ids above all those in `given`, whose lines are `USER:FIRST:COUNT`. Returns `None` if
/// the user already has a range.
fn new_range(given: &str, user: u32) -> Option<String> {
    let mut first = FIRST_SUBORDINATE;
    for line in given.lines() {
        let mut fields = line.split(':');
        if fields.next().is_some_and(|owner| owner == USER || owner.parse() == Ok(user)) {
            return None;
        }
        first = first.max(fields.filter_map(|field| field.parse::<u32>().ok()).map(u64::from).sum());
    }
    Some(format!("{first}-{}", first + SUBORDINATES - 1))
}

/// Creates a `Command` for the administration program `name`. Falls back to `/usr/sbin`, which is missing from Debian's
/// `PATH` after a plain `su`.
fn admin_command(name: &str) -> Command {
    Command::new(find_program(&[name]).unwrap_or_else(|| Path::new("/usr/sbin").join(name)))
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    capture_output(Command::new("systemctl").args(arguments)).map(drop)
}

fn capture_output(command: &mut Command) -> anyhow::Result<String> {
    let ended = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(ended.status.success(), "{command:?} fails: {}", String::from_utf8_lossy(&ended.stderr).trim());
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_unit_runs_the_current_executable() {
        let unit = SystemdUnit::WORKER.text().unwrap();
        let program = std::env::current_exe().unwrap();
        assert!(unit.contains(&format!("ExecStart={} worker run\n", program.display())), "{unit}");
        assert!(!unit.contains(DEFAULT_PROGRAM));
    }

    #[test]
    fn subordinate_id_ranges_are_allocated_once_and_do_not_overlap() {
        assert_eq!(new_range("", 999).unwrap(), "100000-165535");
        assert_eq!(new_range("b:300000:10\n\na:100000:65536\n", 999).unwrap(), "300010-365545");
        assert_eq!([new_range("tidegate:1:2", 999), new_range("999:1:2", 999)], [None, None]);
    }
}
