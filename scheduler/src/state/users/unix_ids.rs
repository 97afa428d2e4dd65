//! Gives each user a Unix id, under which agents keep the user's runs and files apart from those of others.

use super::Users;
use crate::access::{AccessRole, principal};
use crate::ids::RunId;
use crate::message::Tenant;
use crate::refusal::{Refusal, check_limit};
use crate::state::{State, migration};
use std::sync::Arc;

/// The number of ids from which no user can be added. The range has room for 71,000, which leaves enough for the users
/// that existed before ids did.
const MAX_IDS: u64 = 60_000;

impl Users {
    pub(super) fn check_unix_ids_left(&self) -> Result<(), Refusal> {
        check_limit("the number of users, including deleted ones", self.unix_ids.len() as u64 + 1, MAX_IDS)
    }

    /// Leaves the id with the deleted user `to`, so that a new user called `from` gets another.
    pub(super) fn move_unix_id(&mut self, from: &str, to: &str) {
        let ids = Arc::make_mut(&mut self.unix_ids);
        if let Some(id) = ids.remove(from) {
            ids.insert(to.to_owned(), id);
        }
    }
}

impl State {
    /// Returns whether the runs of a [`principal`] are confined.
    pub fn confines(&self, principal: &str) -> bool {
        self.users.role(principal, None) != Some(AccessRole::Owner) && !self.trusts_users()
    }

    /// Returns the identity under which the runs of a [`principal`] are confined. Returns `None` if they are not, or if
    /// the user is older than Unix ids and has started no run since.
    pub fn find_tenant(&self, principal: &str) -> Option<Tenant> {
        let name = principal::user_of(principal);
        let id = *self.users.unix_ids.get(name)?;
        if !self.confines(principal) {
            return None;
        }
        Some(Tenant { name: name.into(), id })
    }

    /// Gives the user `name` a Unix id, unless the user has one.
    pub(crate) fn give_unix_id(&mut self, name: &str) {
        if self.has_reached(migration::UNIX_IDS) && !self.users.unix_ids.contains_key(name) {
            let id = Tenant::FIRST_ID + Tenant::IDS * self.users.unix_ids.len() as u32;
            Arc::make_mut(&mut self.users.unix_ids).insert(name.to_owned(), id);
        }
    }

    /// Gives the owner of `run` the Unix id that its attempts need.
    pub(crate) fn give_unix_id_for(&mut self, run: RunId) {
        let owner = self.owner(run);
        if self.confines(owner) && self.find_tenant(owner).is_none() {
            let name = principal::user_of(owner).to_owned();
            self.give_unix_id(&name);
        }
    }
}
