//! The one mapping between Slurm's names and Tidegate's, for submitting, changing and listing jobs.
//!
//! An account is a team, a reservation is a booking, a QOS is a class, and a partition is a partition, a pool or a class. The
//! server enforces who may use them. This module predicts its answer, so that a wrong name is refused in Slurm's words.

use super::machines::{SlurmCluster, SlurmMachine, fetch_once};
use serde_json::Value;
use std::cell::OnceCell;
use std::collections::BTreeSet;
use tidegate_api::{BookingState, BookingView, Page, PoolView, RoleName, RunQuotaView, TeamView, UserView};
use tidegate_client::ClientError;
use tidegate_spec::expand_host_list;
use tidegate_types::access::principal::user_of;
use tidegate_types::policy::Band;

/// The amount of Slurm's `--nice` that costs one point of priority.
pub(crate) const NICE_PER_POINT: u32 = 100;

/// The parts of the cluster's policy that a command has needed so far.
#[derive(Default)]
pub struct FetchedPolicy {
    caller: OnceCell<UserView>,
    teams: OnceCell<Vec<TeamView>>,
    quotas: OnceCell<Vec<RunQuotaView>>,
}

/// Treats a list as empty if the caller is a run that is no batch script, and so may not read it.
fn take_items<T>(page: Result<Page<T>, ClientError>) -> Result<Vec<T>, ClientError> {
    match page {
        Err(ClientError::Refused(problem)) if problem.status == 401 => Ok(Vec::new()),
        page => Ok(page?.items),
    }
}

pub(crate) fn list_classes(pool: &PoolView) -> impl Iterator<Item = &str> {
    pool.tidegate["classes"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

pub fn find_class<'a>(pool: &'a PoolView, name: &str) -> Option<&'a str> {
    list_classes(pool).find(|class| class.eq_ignore_ascii_case(name))
}

/// Returns one of the `defaults` or `limits` of a class, or else of its pool.
pub(crate) fn find_rule<'a>(pool: &'a PoolView, class: Option<&str>, kind: &str, key: &str) -> &'a Value {
    let own = class.map(|class| &pool.tidegate["classes"][class][kind][key]);
    own.filter(|value| !value.is_null()).unwrap_or(&pool.tidegate[kind][key])
}

/// Returns the priority of a job with this `--nice`. It stays in its band, because a nice job is not preempted in Slurm.
pub fn apply_nice(pool: &PoolView, partition: Option<&str>, class: Option<&str>, nice: u32) -> u8 {
    let find = |kind| find_rule(pool, class, kind, "priority").as_u64();
    let mut normal = find("defaults").unwrap_or(find("limits").unwrap_or(50).min(50));
    if let Some(name) = partition.or(pool.tidegate["default_partition"].as_str()) {
        let own = &pool.tidegate["partitions"][name];
        let shifted = (normal + own["priority"].as_u64().unwrap_or(50)).saturating_sub(50);
        normal = shifted.min(own["limits"]["priority"].as_u64().unwrap_or(100));
    }
    let normal = normal as u8;
    let lowest = normal.saturating_sub(nice.div_ceil(NICE_PER_POINT).min(100) as u8);
    (lowest..normal).find(|priority| Band::of(*priority) == Band::of(normal)).unwrap_or(normal)
}

/// Returns whether a class is open to a user who belongs to `teams`.
pub(crate) fn admits(pool: &PoolView, class: &str, user: &str, teams: &[String]) -> bool {
    let rules = &pool.tidegate["classes"][class];
    (rules["users"].is_null() && rules["teams"].is_null())
        || has_item(&rules["users"], user)
        || teams.iter().any(|team| has_item(&rules["teams"], team))
}

pub(crate) fn has_item(list: &Value, name: &str) -> bool {
    list.as_array().is_some_and(|names| names.iter().any(|own| own == name))
}

/// Returns a rule that a pool has for `user` in `team`, or else for the whole team.
pub(crate) fn find_member_rule<'a>(pool: &'a PoolView, team: &str, user: &str, key: &str) -> &'a Value {
    let rules = &pool.tidegate["team_rules"][team];
    rules["users"][user].get(key).unwrap_or(&rules[key])
}

/// Returns the class of the jobs of `user` in `team` that name none.
pub(crate) fn find_default_class<'a>(pool: &'a PoolView, team: &str, user: &str) -> Option<&'a str> {
    find_member_rule(pool, team, user, "default_class").as_str().or(pool.tidegate["default_class"].as_str())
}

fn list_own_partitions(pool: &PoolView) -> impl Iterator<Item = &str> {
    pool.tidegate["partitions"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

/// Returns the machines of one of a pool's partitions, or `None` if it has the whole pool.
pub fn list_partition_machines(pool: &PoolView, name: &str) -> Option<BTreeSet<String>> {
    let list = pool.tidegate["partitions"][name]["machines"].as_str()?;
    Some(expand_host_list(list).into_iter().flatten().collect())
}

impl SlurmCluster {
    /// Returns the name that an operator has given the cluster.
    pub fn find_configured_name(&self) -> Option<&str> {
        self.pools.iter().find_map(|pool| pool.tidegate["slurm"]["cluster_name"].as_str())
    }

    pub fn name(&self) -> &str {
        self.find_configured_name().unwrap_or("tidegate")
    }

    /// Returns whether a value of `--clusters` selects this cluster.
    pub fn has_name(&self, list: &str) -> bool {
        list.split(',').any(|name| ["all", "tidegate", self.name()].contains(&name))
    }

    fn fetch_caller(&self) -> Result<&UserView, ClientError> {
        fetch_once(&self.policy.caller, || self.client.whoami())
    }

    pub(crate) fn fetch_own_name(&self) -> Result<&str, ClientError> {
        Ok(user_of(&self.fetch_caller()?.name))
    }

    /// Returns the caller's teams, the default first.
    pub fn list_own_teams(&self) -> Result<Vec<String>, ClientError> {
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

    pub(crate) fn fetch_teams(&self) -> Result<&Vec<TeamView>, ClientError> {
        fetch_once(&self.policy.teams, || take_items(self.client.teams()))
    }

    pub(crate) fn fetch_quotas(&self) -> Result<&Vec<RunQuotaView>, ClientError> {
        fetch_once(&self.policy.quotas, || take_items(self.client.run_quotas()))
    }

    /// Returns the team that an account names, if the caller may charge it.
    pub fn find_team(&self, account: &str) -> Result<Option<String>, ClientError> {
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
    pub fn list_bookings(&self) -> Result<Vec<BookingView>, ClientError> {
        let all = take_items(self.client.list_bookings())?;
        Ok(all.into_iter().filter(|booking| booking.state != BookingState::Ended).collect())
    }

    /// Returns the booking that a reservation names, if the caller is among its holders.
    pub fn find_booking(&self, name: &str) -> Result<Option<BookingView>, ClientError> {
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

    pub fn may_use_class(&self, pool: &PoolView, class: &str) -> Result<bool, ClientError> {
        Ok(admits(pool, class, "", &[])
            || self.is_operator()?
            || admits(pool, class, self.fetch_own_name()?, &self.list_own_teams()?))
    }

    pub fn find_pool(&self, name: &str) -> Option<&PoolView> {
        self.pools.iter().find(|pool| pool.name.eq_ignore_ascii_case(name))
    }

    /// Returns the class that the caller's jobs get in `pool` if they name none. `team` defaults to the caller's first.
    pub fn find_own_default_class(
        &self,
        pool: &PoolView,
        team: Option<&str>,
    ) -> Result<Option<String>, ClientError> {
        if pool.tidegate["team_rules"].is_null() {
            return Ok(pool.tidegate["default_class"].as_str().map(str::to_owned));
        }
        let own = self.list_own_teams()?;
        let team = team.or(own.first().map(String::as_str)).unwrap_or_default();
        Ok(find_default_class(pool, team, self.fetch_own_name()?).map(str::to_owned))
    }

    /// Returns the pool that has `name` among its `partitions`. The default pool comes first.
    pub fn find_owning_pool(&self, name: &str) -> Option<&PoolView> {
        let owning = self.pools.iter().filter(|pool| list_own_partitions(pool).any(|own| own == name));
        owning.min_by_key(|pool| !pool.is_default)
    }

    /// Returns the pool that a partition names, or else the class with its pool. A class that several pools have is
    /// taken from `preferred`, or else from the default pool.
    pub fn find_partition(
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
    pub(crate) fn may_have_partition_classes(&self) -> bool {
        self.pools.iter().any(|pool| {
            pool.tidegate["partitions"].is_null()
                && list_classes(pool).any(|class| pool.tidegate["default_class"].as_str() != Some(class))
        })
    }

    /// Returns the partitions that `names` select, or all if there are no names. A pool without partitions counts as one.
    pub(crate) fn list_partitions(&self, names: &[String]) -> Vec<SlurmPartition> {
        let mut partitions = Vec::new();
        for pool in &self.pools {
            let mut add = |kind, name: &str| {
                let machines = list_partition_machines(pool, name);
                partitions.push(SlurmPartition { pool: pool.clone(), kind, name: name.to_owned(), machines });
            };
            if !pool.tidegate["partitions"].is_null() {
                for name in list_own_partitions(pool)
                    .filter(|own| names.is_empty() || names.iter().any(|name| name == own))
                {
                    add(PartitionKind::Partition, name);
                }
                continue;
            }

            if names.is_empty() || names.iter().any(|name| name.eq_ignore_ascii_case(&pool.name)) {
                add(PartitionKind::Pool, &pool.name);
            }
            let others =
                names.iter().filter(|name| self.find_pool(name).or(self.find_owning_pool(name)).is_none());
            for class in others.filter_map(|name| find_class(pool, name)) {
                add(PartitionKind::Class, class);
            }
        }
        partitions
    }
}

/// What stands for one of Slurm's partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PartitionKind {
    Partition,
    Pool,
    Class,
}

/// A partition as Slurm's commands list it.
pub(crate) struct SlurmPartition {
    pub(crate) pool: PoolView,
    kind: PartitionKind,
    name: String,
    /// The names of the machines, or `None` for the whole pool.
    machines: Option<BTreeSet<String>>,
}

impl SlurmPartition {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_default(&self) -> bool {
        match self.kind {
            PartitionKind::Partition => {
                self.pool.is_default && self.pool.tidegate["default_partition"] == self.name()
            }
            PartitionKind::Pool => self.pool.is_default,
            PartitionKind::Class => false,
        }
    }

    pub(crate) fn has_machine(&self, machine: &SlurmMachine) -> bool {
        machine.first().pool == self.pool.name
            && self.machines.as_ref().is_none_or(|names| names.contains(&machine.name))
    }

    /// Returns one of the partition's own keys, which is null for a pool or a class.
    pub(crate) fn find_key(&self, key: &str) -> &Value {
        &self.pool.tidegate["partitions"][self.name()][key]
    }

    /// Returns the seconds that the partition has under `limits` or `defaults`.
    pub(crate) fn find_time(&self, kind: &str) -> Option<u64> {
        let class = (self.kind == PartitionKind::Class).then(|| self.name());
        let time = self.find_key(kind).get("time").unwrap_or(find_rule(&self.pool, class, kind, "time"));
        time.as_f64().map(|seconds| seconds as u64)
    }

    /// Returns a number that is higher for a partition whose jobs come first. It is 1 at the ordinary priority or below.
    pub(crate) fn find_tier(&self) -> u64 {
        self.find_key("priority").as_u64().map_or(1, |priority| priority.saturating_sub(49).max(1))
    }

    /// Formats one of the lists of what the partition allows.
    pub(crate) fn format_allowed(&self, key: &str) -> String {
        match self.find_key(key).as_array() {
            Some(names) => Vec::from_iter(names.iter().filter_map(Value::as_str)).join(","),
            None => "ALL".to_owned(),
        }
    }
}
