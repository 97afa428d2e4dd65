//! The one mapping between Slurm's names and Tidegate's, for submitting, changing and listing jobs.
//!
//! An account is a team, a reservation is a booking, a QOS is a class, and a partition is a pool or a class. The server
//! enforces who may use them. This module predicts its answer, so that a name from another cluster earns only a warning.

use super::machines::{SlurmCluster, fetch_once};
use serde_json::Value;
use std::cell::OnceCell;
use tidegate_api::{BookingState, BookingView, Page, PoolView, RoleName, RunQuotaView, TeamView, UserView};
use tidegate_client::ClientError;
use tidegate_types::access::principal::user_of;
use tidegate_types::policy::Band;

/// The amount of Slurm's `--nice` that costs one point of priority.
pub(super) const NICE_PER_POINT: u32 = 100;

/// The parts of the cluster's policy that a command has needed so far.
#[derive(Default)]
pub(super) struct FetchedPolicy {
    caller: OnceCell<UserView>,
    teams: OnceCell<Vec<TeamView>>,
    quotas: OnceCell<Vec<RunQuotaView>>,
}

/// Treats a list as empty if a server of an earlier release lacks it, or hides it from batch scripts.
fn take_items<T>(page: Result<Page<T>, ClientError>) -> Result<Vec<T>, ClientError> {
    match page {
        Err(ClientError::Refused(problem)) if [401, 404].contains(&problem.status) => Ok(Vec::new()),
        page => Ok(page?.items),
    }
}

pub(super) fn list_classes(pool: &PoolView) -> impl Iterator<Item = &str> {
    pool.tidegate["classes"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

pub(crate) fn find_class<'a>(pool: &'a PoolView, name: &str) -> Option<&'a str> {
    list_classes(pool).find(|class| class.eq_ignore_ascii_case(name))
}

/// Returns one of the `defaults` or `limits` of a class, or else of its pool.
pub(super) fn find_rule<'a>(pool: &'a PoolView, class: Option<&str>, kind: &str, key: &str) -> &'a Value {
    let own = class.map(|class| &pool.tidegate["classes"][class][kind][key]);
    own.filter(|value| !value.is_null()).unwrap_or(&pool.tidegate[kind][key])
}

/// Returns the priority of a job with this `--nice`. It stays in its band, because a nice job is not preempted in Slurm.
pub(crate) fn apply_nice(pool: &PoolView, class: Option<&str>, nice: u32) -> u8 {
    let find = |kind| find_rule(pool, class, kind, "priority").as_u64();
    let normal = find("defaults").unwrap_or(find("limits").unwrap_or(50).min(50)) as u8;
    let lowest = normal.saturating_sub(nice.div_ceil(NICE_PER_POINT).min(100) as u8);
    (lowest..normal).find(|priority| Band::of(*priority) == Band::of(normal)).unwrap_or(normal)
}

/// Returns whether a class is open to a user who belongs to `teams`.
pub(super) fn admits(pool: &PoolView, class: &str, user: &str, teams: &[String]) -> bool {
    let list = |key: &str| pool.tidegate["classes"][class][key].as_array().cloned().unwrap_or_default();
    let (users, allowed) = (list("users"), list("teams"));
    (users.is_empty() && allowed.is_empty())
        || users.iter().any(|name| name == user)
        || allowed.iter().any(|name| teams.iter().any(|team| name == team))
}

impl SlurmCluster {
    /// Returns the name that an operator has given the cluster.
    pub(crate) fn find_configured_name(&self) -> Option<&str> {
        self.pools.iter().find_map(|pool| pool.tidegate["slurm"]["cluster_name"].as_str())
    }

    pub(crate) fn name(&self) -> &str {
        self.find_configured_name().unwrap_or("tidegate")
    }

    /// Returns whether a value of `--clusters` selects this cluster.
    pub(crate) fn has_name(&self, list: &str) -> bool {
        list.split(',').any(|name| ["all", "tidegate", self.name()].contains(&name))
    }

    fn fetch_caller(&self) -> Result<&UserView, ClientError> {
        fetch_once(&self.policy.caller, || self.client.whoami())
    }

    pub(super) fn fetch_own_name(&self) -> Result<&str, ClientError> {
        Ok(user_of(&self.fetch_caller()?.name))
    }

    /// Returns the caller's teams, the default first.
    pub(crate) fn list_own_teams(&self) -> Result<Vec<String>, ClientError> {
        Ok(self
            .fetch_caller()?
            .teams
            .get(&self.client.workspace().unwrap_or_default())
            .cloned()
            .unwrap_or_default())
    }

    fn is_operator(&self) -> Result<bool, ClientError> {
        let caller = self.fetch_caller()?;
        let mut roles =
            caller.cluster.iter().chain(caller.workspaces.get(&self.client.workspace().unwrap_or_default()));
        Ok(roles.any(|role| matches!(role, RoleName::Operator | RoleName::Owner)))
    }

    pub(super) fn fetch_teams(&self) -> Result<&Vec<TeamView>, ClientError> {
        fetch_once(&self.policy.teams, || take_items(self.client.teams()))
    }

    pub(super) fn fetch_quotas(&self) -> Result<&Vec<RunQuotaView>, ClientError> {
        fetch_once(&self.policy.quotas, || take_items(self.client.run_quotas()))
    }

    /// Returns the team that an account names, if the caller may charge it.
    pub(crate) fn find_team(&self, account: &str) -> Result<Option<String>, ClientError> {
        if self.pools.is_empty() {
            return Ok(None);
        }
        let (own, is_named) = (self.list_own_teams()?, |team: &&String| team.eq_ignore_ascii_case(account));
        if let Some(team) = own.iter().find(is_named) {
            return Ok(Some(team.clone()));
        }
        let declared = self.fetch_teams()?;
        let (team, is_closed) = match declared.iter().find(|team| is_named(&&team.name)) {
            Some(team) => (Some(&team.name), team.closed),
            None => {
                let of_quotas = self.fetch_quotas()?.iter().filter_map(|quota| quota.team.as_ref());
                let mut undeclared = of_quotas.chain(self.pools.iter().filter_map(|pool| pool.team.as_ref()));
                (undeclared.find(is_named), declared.iter().any(|team| team.closed))
            }
        };
        let may_use = (own.is_empty() && !is_closed) || self.is_operator()?;
        Ok(team.filter(|_| may_use).cloned())
    }

    /// Lists the bookings that have not ended.
    pub(super) fn list_bookings(&self) -> Result<Vec<BookingView>, ClientError> {
        let all = take_items(self.client.list_bookings())?;
        Ok(all.into_iter().filter(|booking| booking.state != BookingState::Ended).collect())
    }

    /// Returns the booking that a reservation names, if the caller is among its holders.
    pub(crate) fn find_booking(&self, name: &str) -> Result<Option<BookingView>, ClientError> {
        let Some(booking) = self.list_bookings()?.into_iter().find(|booking| booking.name == name) else {
            return Ok(None);
        };
        let user = self.fetch_own_name()?;
        let is_holder = match &booking.definition.team {
            Some(team) => self.find_team(team)?.is_some(),
            None => booking.definition.users.iter().any(|holder| holder == user),
        };
        Ok(is_holder.then_some(booking))
    }

    pub(crate) fn may_use_class(&self, pool: &PoolView, class: &str) -> Result<bool, ClientError> {
        Ok(admits(pool, class, "", &[])
            || self.is_operator()?
            || admits(pool, class, self.fetch_own_name()?, &self.list_own_teams()?))
    }

    pub(super) fn find_pool(&self, name: &str) -> Option<&PoolView> {
        self.pools.iter().find(|pool| pool.name.eq_ignore_ascii_case(name))
    }

    /// Returns the pool that a partition names, or else the class with its pool. A class that several pools have is
    /// taken from `preferred`, or else from the default pool.
    pub(crate) fn find_partition(
        &self,
        name: &str,
        preferred: Option<&str>,
    ) -> Result<Option<(PoolView, Option<String>)>, ClientError> {
        if let Some(pool) = self.find_pool(name) {
            return Ok(Some((pool.clone(), None)));
        }
        let classes = self.pools.iter().filter_map(|pool| Some((pool, find_class(pool, name)?)));
        if let Some((pool, class)) =
            classes.min_by_key(|(pool, _)| (Some(pool.name.as_str()) != preferred, !pool.is_default))
        {
            return Ok(Some((pool.clone(), Some(class.to_owned()))));
        }
        // Only the server knows the aliases of pools.
        match self.client.pool(name) {
            Err(ClientError::Refused(problem)) if problem.status < 500 => Ok(None),
            pool => Ok(Some((pool?, None))),
        }
    }

    /// Returns whether a class may stand for a partition. The policy does not say which classes do.
    pub(super) fn may_have_partition_classes(&self) -> bool {
        self.pools.iter().any(|pool| {
            list_classes(pool).any(|class| pool.tidegate["default_class"].as_str() != Some(class))
        })
    }

    /// Returns the partitions that `names` select, or all pools if there are no names.
    pub(super) fn list_partitions(&self, names: &[String]) -> Vec<SlurmPartition> {
        let mut partitions = Vec::new();
        for pool in &self.pools {
            if names.is_empty() || names.iter().any(|name| name.eq_ignore_ascii_case(&pool.name)) {
                partitions.push(SlurmPartition { pool: pool.clone(), class: None });
            }
            let classes = names
                .iter()
                .filter(|name| self.find_pool(name).is_none())
                .filter_map(|name| find_class(pool, name));
            partitions.extend(
                classes.map(|class| SlurmPartition { pool: pool.clone(), class: Some(class.to_owned()) }),
            );
        }
        partitions
    }
}

/// A pool, or one of its classes.
pub(super) struct SlurmPartition {
    pub(super) pool: PoolView,
    class: Option<String>,
}

impl SlurmPartition {
    pub(super) fn name(&self) -> &str {
        self.class.as_ref().unwrap_or(&self.pool.name)
    }

    pub(super) fn is_default(&self) -> bool {
        self.pool.is_default && self.class.is_none()
    }

    /// Returns the seconds that the partition has under `limits` or `defaults`.
    pub(super) fn find_time(&self, kind: &str) -> Option<u64> {
        find_rule(&self.pool, self.class.as_deref(), kind, "time").as_f64().map(|seconds| seconds as u64)
    }
}
