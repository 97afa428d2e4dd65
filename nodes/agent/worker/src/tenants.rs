//! Keeps the users of a machine apart: gives each an identity and a home, and says what their commands may see.
//!
//! ```text
//! ENVIRONMENTS/homes/ID/
//!   home/      the user's HOME
//!   cache/     what the user's runs have downloaded; see `environments::user_caches`
//!   pythons/   the interpreters that uv has downloaded for the user's environments
//!   tmp/       the temporary files of the user's builds
//!   passwd, group   the machine's files, with a line for the user's id
//! ```

mod markers;
mod probe;
mod sandbox;
mod turns;

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt, lchown},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use rustix::process::{getegid, geteuid};
use tidegate_os::{
    atomic_file::{self, Durability, SHARED},
    closed_folders::remove_folder,
    sandbox::{ConfinementKind, PrivatePaths},
    unix_user::{
        AccountError, Accounts, FileUser, RunUser, USERS_GROUP, UnixAccount, find_user_name, grant_passage,
    },
};
use tidegate_types::{
    isolation::Isolation,
    message::{Assignment, End, Tenant},
    resources::Resources,
};

use crate::{
    WorkerConfig,
    config::Capacity,
    environments::{list_made_folders, once::remove_unused},
    folder::{WorkerFolder, find_closed_folder, make, make_traversable},
};

use probe::Abilities;
pub(crate) use sandbox::NeededPaths;
pub(crate) use turns::{Turn, UnnamedAttempts};

pub(crate) const HOMES: &str = "homes";
const HOME: &str = "home";
pub(crate) const PYTHONS: &str = "pythons";
pub(crate) const TEMPORARY: &str = "tmp";
/// The folders that belong to a user. The user cannot replace them, but controls all that is in them.
const OWN_FOLDERS: [&str; 3] = [HOME, PYTHONS, TEMPORARY];

/// The users of this node's runs, other than the agent's own.
#[derive(Debug)]
pub(crate) struct Tenants {
    abilities: Abilities,
    isolation: Mutex<Isolation>,
    accounts: Accounts,
    node: PathBuf,
    environments: PathBuf,
    /// The directories of Tidegate that the modes of their files do not protect from a run.
    private: Vec<PathBuf>,
    /// Where else a controller on this machine keeps secrets.
    of_controllers: Option<PrivatePaths>,
    /// All that this node offers, if it is a rented VM.
    whole_vm: Option<Resources>,
}

impl Tenants {
    /// Finds out how this machine can confine runs. Blocks.
    pub(crate) fn new(config: &WorkerConfig, node: &WorkerFolder, environments: &Path, is_vm: bool) -> Self {
        let machine = config.environments_folder.as_deref().and_then(Path::parent);
        let mut private = Vec::new();
        if geteuid().is_root() && config.joined {
            // All files of a joined machine have private modes. Without a cover, a run can rename files between its
            // directories.
            if let Some(Err(error)) = machine.map(make_traversable) {
                tracing::warn!(%error, "cannot let the users of runs traverse the machine's directory");
            }
        } else {
            private.extend(machine.map(Path::to_owned));
            private.extend([node.root().to_owned(), environments.to_owned()]);
            private.extend(config.cache.clone());
        }

        let abilities = Abilities::probe(node);
        tracing::info!(kind = ?abilities.kind, obstacle = abilities.obstacle, "found out how runs can be confined");
        let isolation = match abilities.obstacle {
            None => Isolation::Confined,
            Some(_) if config.joined => Isolation::OneUser,
            Some(_) => Isolation::OwnersOnly,
        };
        let Capacity { vcpu, memory_mib, gpu_milli } = config.capacity;
        let tenants = Self {
            abilities,
            isolation: Mutex::new(isolation),
            accounts: Accounts::default(),
            node: node.root().to_owned(),
            environments: environments.to_owned(),
            private,
            of_controllers: machine.map(PrivatePaths::within),
            whole_vm: is_vm.then_some(Resources { vcpu, memory_mib, gpu_milli }),
        };
        if config.joined
            && tenants.review_isolation() != Isolation::OneUser
            && let Err(error) = tenants.end_turn()
        {
            tracing::warn!(%error, "cannot note that the machine no longer has one user alone");
        }
        tenants
    }

    /// Returns why this machine cannot confine runs and what to do about it, or `None` if it can.
    pub(crate) fn obstacle(&self) -> Option<&str> {
        self.abilities.obstacle.as_deref()
    }

    /// Returns the user under whom an attempt executes, with that user's directories in place. Returns `None` if the
    /// attempt has the agent's identity and home. Blocks.
    pub(crate) fn find(&self, assignment: &Assignment) -> Result<Option<Arc<UnixAccount>>, End> {
        let failed = |error| End::System { reason: format!("cannot make room for the run's user: {error}") };
        if assignment.tenant.is_none() && self.isolation() == Isolation::OneUser {
            self.end_turn().map_err(failed)?;
        }
        let account = match (&assignment.unix_user, &assignment.tenant) {
            (Some(name), _) => match self.accounts.find(name) {
                Ok(account) => account,
                // The agent is that user already, as in a Slurm allocation.
                Err(AccountError::NotRoot { name }) if name == find_user_name(geteuid().as_raw()) => {
                    return Ok(None);
                }
                Err(error) => return Err(End::CannotStart { reason: error.to_string() }),
            },
            (None, Some(tenant)) => Arc::new(self.admit(tenant, assignment).map_err(failed)?),
            (None, None) => return Ok(None),
        };
        if account.other_rights().is_some() {
            self.open_passage(&account)?;
        }
        Ok(Some(account))
    }

    /// Looks up the user of an attempt like [`Tenants::find`], on another thread.
    pub(crate) async fn find_later(
        self: &Arc<Self>,
        assignment: &Assignment,
    ) -> Result<Option<Arc<UnixAccount>>, End> {
        let tenants = self.clone();
        let assignment = assignment.clone();
        let found = crate::threads::spawn_blocking(move || tenants.find(&assignment)).await;
        found.map_err(|error| End::System { reason: error.to_string() })?
    }

    fn admit(&self, tenant: &Tenant, assignment: &Assignment) -> io::Result<UnixAccount> {
        // A run that has a rented VM to itself stays root, so that it can install system packages. All its CPUs are not
        // enough, since a run that requests only memory or GPUs would still fit.
        let has_whole_vm = self.whole_vm.is_some_and(|whole| assignment.resources.fits(&whole));
        let has_own_id = self.abilities.kind == ConfinementKind::UnixIds && !has_whole_vm;
        if has_whole_vm {
            self.remove_others(tenant.id)?;
        }
        // What root leaves in a home would be closed to the user's later runs.
        let id = tenant.id + u32::from(has_whole_vm);

        let (name, rights) = if has_own_id {
            // The prefix keeps `sudo` from taking the user for an account of the same name.
            (format!("tg-{}", tenant.name), RunUser::from_reserved_id(id))
        } else {
            let (user, group) = (geteuid().as_raw(), getegid().as_raw());
            let rights = RunUser { user, group, groups: vec![group], limits: Vec::new() };
            (tidegate_os::unix_user::find_own_user_name(), rights)
        };
        let folder = self.folder_of(id);
        let account = UnixAccount::from_tenant(id, name, &folder.join(HOME), rights);
        make_folders(&folder, &account)?;
        if has_own_id && self.abilities.can_mount {
            write_names(&folder, &account)?;
        }
        Ok(account)
    }

    /// Returns the directory with the home and the other folders of the user with the reserved id `id`.
    pub(crate) fn folder_of(&self, id: u32) -> PathBuf {
        self.environments.join(HOMES).join(id.to_string())
    }

    /// Lets the agent reach its own directories while it has the rights of `account`.
    fn open_passage(&self, account: &UnixAccount) -> Result<(), End> {
        let user: FileUser = account.as_file_user().with_passage();
        for own in [&self.node, &self.environments].into_iter().filter(|own| own.exists()) {
            for _ in own.ancestors() {
                let closed = find_closed_folder(own, &user).map_err(|error| End::System {
                    reason: format!("cannot find out whether users can reach {}: {error}", own.display()),
                })?;
                let Some(closed) = closed else { break };
                grant_passage(&closed).map_err(|error| End::CannotStart {
                    reason: format!(
                        "{} is closed to the run's user, and takes no access control list ({error}); `chmod o+x {}` on its \
                         machine lets users pass, and shows them no names",
                        closed.display(),
                        tidegate_types::action::quoted_path(closed.as_ref()),
                    ),
                })?;
            }
        }
        Ok(())
    }

    /// Deletes the homes and the environments of all users but the one with the reserved id `id`. Blocks.
    pub(crate) fn remove_others(&self, id: u32) -> io::Result<()> {
        let is_other = |number: &str| {
            number
                .parse()
                .is_ok_and(|other: u32| other >= Tenant::FIRST_ID && other.wrapping_sub(id) >= Tenant::IDS)
        };
        let homes = match fs::read_dir(self.environments.join(HOMES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            homes => homes?,
        };
        for home in homes {
            let home = home?;
            if home.file_name().to_str().is_some_and(is_other) {
                remove_folder(&home.path())?;
            }
        }
        for made in list_made_folders(&self.environments)? {
            let name = made.path.file_name().unwrap_or_default().to_string_lossy();
            if name.strip_prefix('u').and_then(|rest| rest.split('-').next()).is_some_and(is_other) {
                remove_unused(&made.path, || Ok(()))?;
            }
        }
        Ok(())
    }
}

fn make_folders(folder: &Path, account: &UnixAccount) -> io::Result<()> {
    let RunUser { user, group, .. } = account.rights;
    for own in OWN_FOLDERS.map(|name| folder.join(name)) {
        if fs::symlink_metadata(&own).is_ok_and(|found| found.uid() == user) {
            continue;
        }
        for above in folder.ancestors().take(3).collect::<Vec<_>>().into_iter().rev() {
            make_if_absent(above)?;
            make_traversable(above)?;
        }
        make_if_absent(&own)?;
        lchown(&own, Some(user), Some(group))?;
    }
    Ok(())
}

fn make_if_absent(folder: &Path) -> io::Result<()> {
    match make(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => made,
    }
}

/// Writes the copies of `/etc/passwd` and `/etc/group` that name `account`, unless they are up to date. Programs such as
/// `ssh` and Java refuse an id without a name.
fn write_names(folder: &Path, account: &UnixAccount) -> io::Result<()> {
    let UnixAccount { name, rights: RunUser { user, .. }, .. } = account;
    let shell = tidegate_os::search_path::shell_program();
    for (file, lines) in [
        ("passwd", format!("{name}:x:{user}:{user}::{}:{shell}\n", account.home().display())),
        ("group", format!("{name}:x:{user}:\ntidegate-users:x:{USERS_GROUP}:\n")),
    ] {
        let text = match fs::read(Path::new("/etc").join(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            known => [known?.trim_ascii_end(), b"\n", lines.as_bytes()].concat(),
        };
        let copy = folder.join(file);
        if !fs::read(&copy).is_ok_and(|known| known == text) {
            atomic_file::write(&copy, text, SHARED, Durability::Unsynced)?;
            fs::set_permissions(&copy, fs::Permissions::from_mode(0o644))?;
        }
    }
    Ok(())
}
