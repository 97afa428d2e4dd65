//! Finds out whether a user's runs could work in a directory that a client has marked.

use std::{
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io,
    path::Path,
    sync::Arc,
};

use rustix::process::{getegid, geteuid};
use tidegate_os::{
    sandbox::ConfinementKind,
    unix_user::{AccountError, RunUser, UnixAccount, find_user_name},
};
use tidegate_types::message::Tenant;
use tidegate_wire::bulk::MARKER_PREFIX;

use super::{HOME, NeededPaths, Tenants};

/// Why a user's runs cannot work in the directory of a marker.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MarkerRefusal {
    #[error("it is another directory there, or none")]
    NotShared,
    #[error("the runs of this user are kept out of it")]
    Hidden,
    #[error("the run's Unix user cannot write to it: {0}")]
    NotWritable(io::Error),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error("its agent cannot check it: {0}")]
    System(#[from] io::Error),
}

impl Tenants {
    /// Checks that a run with this identity would see `marker`, and could create a file beside it. Blocks.
    pub(crate) fn check_marker(
        &self,
        marker: &Path,
        unix_user: Option<&str>,
        tenant: Option<&Tenant>,
    ) -> Result<(), MarkerRefusal> {
        let is_marker =
            marker.file_name().is_some_and(|name| name.to_string_lossy().starts_with(MARKER_PREFIX));
        let directory =
            marker.parent().filter(|_| is_marker && marker.is_absolute()).ok_or(MarkerRefusal::NotShared)?;
        let account = self.predict_account(unix_user, tenant)?;

        let mut hidden = Vec::new();
        if let Some(account) = &account
            && let Some(sandbox) = self.build_sandbox(account, NeededPaths::default())?
        {
            hidden = sandbox.hidden;
            if account.tenant.is_some() {
                hidden.extend(["/tmp".into(), "/dev/shm".into()]);
            }
        }
        let real = Vec::from_iter(hidden.iter().filter_map(|path| path.canonicalize().ok()));
        let is_hidden = |path: &Path| hidden.iter().chain(&real).any(|above| path.starts_with(above));
        if is_hidden(directory) {
            return Err(MarkerRefusal::Hidden);
        }

        let other = account.filter(|account| account.other_rights().is_some());
        let _acting = other.map(|account| account.as_file_user().act()).transpose()?;
        let found = fs::symlink_metadata(marker).and_then(|_| directory.canonicalize());
        let directory = found.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => MarkerRefusal::NotWritable(error),
            _ => MarkerRefusal::NotShared,
        })?;
        if is_hidden(&directory) {
            return Err(MarkerRefusal::Hidden);
        }
        // Only the file server knows what its export and its access control lists allow. Other machines write there too.
        let own = directory.join(format!("{MARKER_PREFIX}{:x}", RandomState::new().hash_one(marker)));
        File::create_new(&own)
            .map(drop)
            .and_then(|()| fs::remove_file(&own))
            .map_err(MarkerRefusal::NotWritable)
    }

    /// Returns the account that [`Tenants::find`] would give a run on a joined machine, but prepares nothing for it.
    fn predict_account(
        &self,
        unix_user: Option<&str>,
        tenant: Option<&Tenant>,
    ) -> Result<Option<Arc<UnixAccount>>, AccountError> {
        if let Some(name) = unix_user {
            return match self.accounts.find(name) {
                Err(AccountError::NotRoot { name }) if name == find_user_name(geteuid().as_raw()) => Ok(None),
                account => account.map(Some),
            };
        }

        let Some(Tenant { name, id }) = tenant else { return Ok(None) };
        let rights = if self.abilities.kind == ConfinementKind::UnixIds {
            RunUser::from_reserved_id(*id)
        } else {
            let (user, group) = (geteuid().as_raw(), getegid().as_raw());
            RunUser { user, group, groups: vec![group], limits: Vec::new() }
        };
        let home = self.folder_of(*id).join(HOME);
        Ok(Some(Arc::new(UnixAccount::from_tenant(*id, name.to_string(), &home, rights))))
    }
}
