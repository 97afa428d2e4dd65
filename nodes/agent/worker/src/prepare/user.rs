//! Prepares attempts of another user than the agent's: their files, their sandbox and their GPUs.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, PermissionsExt},
    path::{Path, PathBuf},
};

use tidegate_keeper::protocol::{StartRequest, ToKeeper};
use tidegate_os::{
    env_vars, locked,
    sandbox::Sandbox,
    unix_user::{FileUser, UnixAccount},
};
use tidegate_types::message::{Assignment, End};

use super::{
    Preparer,
    contents::{FolderFailure, folder_failure},
    folder::{CommandSources, GivenPaths},
};
use crate::{
    environments::ChosenEnvironment,
    folder::{AttemptFolder, find_closed_folder, make, make_traversable},
    tenants::NeededPaths,
};

/// What the node's keeper can do. It may be of an earlier release, as long as its runs last.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KeeperAbilities {
    pub(crate) has_sandboxes: bool,
    pub(crate) denies_devices: bool,
}

impl Preparer {
    /// Returns the sandbox of an attempt of `account`, if it has one, and stores it for commands that enter the attempt.
    pub(super) fn build_sandbox(
        &self,
        sources: CommandSources<'_>,
        account: Option<&UnixAccount>,
        given: GivenPaths<'_>,
    ) -> io::Result<Option<Sandbox>> {
        let Some(account) = account else { return Ok(None) };
        let CommandSources { assignment, chosen, folder, .. } = sources;
        let mut needed = NeededPaths {
            programs: vec![self.node.programs().join("tidegate")],
            read_only: [self.node.programs()].into_iter().chain(given.read_only.iter().cloned()).collect(),
            writable: [folder.files().to_owned()].into_iter().chain(folder.temporary_link()).collect(),
            temporary: folder.root().join("machine-tmp"),
        };
        needed.writable.extend(self.checkpoint_paths().list_paths(assignment));
        needed.writable.extend_from_slice(given.writable);
        needed.programs.extend(
            chosen.own_package.iter().map(|package| package.uv.clone()).filter(|uv| uv.is_absolute()),
        );
        match &chosen.venv {
            // Under an overlay the environment may change, and without one it is read-only by its modes.
            Some(venv) if self.environments.is_built_by(venv, account) => needed.writable.push(venv.clone()),
            Some(venv) => needed.add_shared_environment(venv),
            None => {}
        }
        if account.tenant.is_none() {
            needed.read_only.push(self.environments.folder().join(crate::tenants::PYTHONS));
        }

        let shares_id = self.tenants.shares_id(account);
        if shares_id {
            make(&needed.temporary)?;
        }
        let temporary = needed.temporary.clone();
        let mut sandbox = self.tenants.build_sandbox(account, needed)?;
        match &mut sandbox {
            Some(sandbox) if shares_id => folder.write_sandbox(sandbox)?,
            // Programs use fixed names in `/tmp` and `/dev/shm`, and leave the files readable.
            Some(sandbox) if account.tenant.is_some() && chosen.image.is_none() => {
                sandbox.replaced.push(("/tmp".into(), make_open_within(&temporary)?));
                sandbox.hidden.push("/dev/shm".into());
            }
            _ => {}
        }
        Ok(sandbox)
    }

    /// Returns `assignment` with `isolate_gpus` set, if its pool leaves that open and this node can enforce it.
    pub(super) fn with_own_gpus(
        &self,
        assignment: &Assignment,
        account: Option<&UnixAccount>,
    ) -> Option<Assignment> {
        let is_owners_own_machine = account.is_none() && !self.config.joined;
        if is_owners_own_machine || self.config.machine_gpus.is_none() || !locked(&self.keeper).denies_devices
        {
            return None;
        }

        let denied = self.base.gpus().list_denied_files(assignment.devices).ok()?;
        let is_device =
            |file: &PathBuf| fs::metadata(file).is_ok_and(|found| found.file_type().is_char_device());
        if denied.is_empty() || !denied.iter().all(is_device) {
            return None;
        }
        let mut isolated = assignment.clone();
        isolated.gpu_policy.is_isolated = true;
        Some(isolated)
    }

    /// Makes `account` the owner of an attempt's files, and returns the order to start its command as that user.
    pub(super) fn hand_over(
        &self,
        account: &UnixAccount,
        mut start: StartRequest,
        folder: &AttemptFolder,
        chosen: &ChosenEnvironment,
        sandbox: Option<&Sandbox>,
    ) -> Result<ToKeeper, FolderFailure> {
        let Some(rights) = account.other_rights() else { return Ok(ToKeeper::Start(start)) };
        let user = account.as_file_user();
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        self.give_files(account, folder, chosen).map_err(in_folder)?;
        leave_out_closed_folders(&mut start, &user, sandbox).map_err(in_folder)?;
        if sandbox.is_some() {
            return Ok(ToKeeper::StartAs(rights.clone(), start));
        }

        check_access(folder.files(), account, &user)?;
        check_access(&folder.work(), account, &user)?;
        if let Some(program) = start.argv.first().map(Path::new).filter(|program| program.is_absolute()) {
            check_access(program, account, &user)?;
        }
        if let Some(venv) = &chosen.venv {
            // Check the interpreter itself, which is often a symlink to a Python outside the environment.
            let python = venv.join("bin/python");
            let path = if python.exists() { python } else { venv.clone() };
            check_access(&path, account, &user)?;
        }
        Ok(ToKeeper::StartAs(rights.clone(), start))
    }

    /// Makes `account` the owner of an attempt's files, and lets that user traverse the folders above them.
    pub(super) fn give_files(
        &self,
        account: &UnixAccount,
        folder: &AttemptFolder,
        chosen: &ChosenEnvironment,
    ) -> io::Result<()> {
        if account.other_rights().is_none() {
            return Ok(());
        }
        folder.give_to(&account.as_file_user())?;
        self.environments.folder_of(chosen).map_or(Ok(()), make_traversable)?;
        self.node.let_users_pass()
    }
}

/// Makes a directory like `/tmp` in the new directory `closed`, and returns it. Root makes mount points in it before the
/// command starts, so no user may reach it earlier and put links there.
fn make_open_within(closed: &Path) -> io::Result<PathBuf> {
    let open = closed.join("tmp");
    make(closed)?;
    make(&open)?;
    fs::set_permissions(&open, fs::Permissions::from_mode(0o1777))?;
    Ok(open)
}

/// Removes the folders from `PATH` that `user` cannot enter, such as `/root/bin`. Otherwise a shell would report a
/// program that exists nowhere as one that may not be executed.
fn leave_out_closed_folders(
    start: &mut StartRequest,
    user: &FileUser,
    sandbox: Option<&Sandbox>,
) -> io::Result<()> {
    let Some(path) = start.env.get(env_vars::PATH) else {
        return Ok(());
    };
    let _acting = user.act()?;
    let is_closed = |folder: &&str| {
        let inside = fs::metadata(Path::new(folder).join("."));
        inside.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    let shown = sandbox.iter().flat_map(|sandbox| sandbox.read_only.iter().chain(&sandbox.writable));
    let is_shown = |folder: &str| shown.clone().any(|shown| Path::new(folder).starts_with(shown));
    let open: Vec<&str> = path.split(':').filter(|folder| is_shown(folder) || !is_closed(folder)).collect();
    start.env.set(env_vars::PATH, open.join(":"));
    Ok(())
}

/// Checks that `user` can reach `path`, which the command needs, and returns how the attempt ends if not.
fn check_access(path: &Path, account: &UnixAccount, user: &FileUser) -> Result<(), End> {
    let name = &account.name;
    let shown = path.display();
    match find_closed_folder(path, user) {
        Ok(None) => Ok(()),
        Ok(Some(closed)) => {
            let argument = tidegate_types::action::quoted_path(closed.as_ref());
            let closed = closed.display();
            let reason = format!(
                "the Unix user {name} cannot reach {shown}, because {closed} is closed; `chmod o+x {argument}` on its machine \
                 lets users pass, and shows them no names"
            );
            Err(End::CannotStart { reason })
        }
        Err(error) => {
            let reason = format!("cannot find out whether the Unix user {name} can reach {shown}: {error}");
            Err(End::System { reason })
        }
    }
}
