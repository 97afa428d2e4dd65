//! Keeps the fair-share usage and the run quota ledger equal to what attempts hold, and applies changes to run quotas.

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::access::{SERVER_USER, principal};
use crate::allowance::Allowance;
use crate::command::{Outcome, QueueOrder};
use crate::ids::{PoolId, RunId};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::refusal::{Refusal, check_limit};
use crate::run_quota::{PoolSelector, QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use crate::state::runs::Attempt;
use crate::variants::unreachable_variant;
use std::collections::BTreeMap;
use tidegate_types::names::check_name;

impl State {
    /// Adds the resources that `attempt` holds to the usage of its team and its owner.
    pub(super) fn add_use(&mut self, attempt: &Attempt) {
        self.count_quota_use(attempt, 1);
        self.count_share(attempt, 1);
    }

    /// Removes what [`State::add_use`] has counted.
    pub(super) fn remove_use(&mut self, attempt: &Attempt) {
        if !mutants::is(Mutant::KeepRunCharge) {
            self.count_quota_use(attempt, -1);
        }
        if !mutants::is(Mutant::KeepTeamUse) {
            self.count_share(attempt, -1);
        }
    }

    /// Adds the attempt to the fair-share usage of its pool if `sign` is 1, and removes it if `sign` is -1.
    fn count_share(&mut self, attempt: &Attempt, sign: i64) -> Option<()> {
        let run = self.runs.get(attempt.slot.run)?;
        let pool = self.pools.get_mut(&self.nodes.get(&attempt.node)?.pool)?;
        let part = attempt.resources.dominant_part(pool.capacity());

        if sign > 0 {
            pool.add_team_use(run.team(), part, self.now);
        } else {
            pool.remove_team_use(run.team(), part, self.now);
        }

        if pool.settings.order == QueueOrder::People {
            let owner = self.settings.of(attempt.slot.run).and_then(|settings| settings.owner.as_deref());
            let user = principal::user_of(owner.unwrap_or(SERVER_USER));
            pool.change_personal_use(run.team(), user, sign * part as i64, self.now);
        }
        Some(())
    }

    /// Sums what the attempts of each team and user hold in a pool, in millionths of a node.
    pub(in crate::state) fn sum_personal_use(&self, id: PoolId) -> BTreeMap<(Box<str>, Box<str>), u64> {
        let mut sums = BTreeMap::new();
        let Some(pool) = self.pool(id).filter(|pool| pool.settings.order == QueueOrder::People) else {
            return sums;
        };

        for (_, attempt) in self.attempts() {
            if let Some(run) = self.run(attempt.slot.run)
                && self.find_host_pool(attempt, run) == id
            {
                let person = (run.team().into(), principal::user_of(self.owner(attempt.slot.run)).into());
                *sums.entry(person).or_default() += attempt.resources.dominant_part(pool.capacity());
            }
        }

        sums.retain(|_, part| *part > 0);
        sums
    }

    /// Recomputes the usage of each person in the pool `id`, after a change to the pool's order, its unit of shares, or
    /// a user's name.
    pub(super) fn recount_personal_use(&mut self, id: PoolId) {
        let sums = self.sum_personal_use(id);
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.set_personal_use(sums, self.now);
        }
    }

    /// Recomputes all usage and rebuilds the queues, after a change to the accounts that runs are charged to.
    pub(super) fn recount_accounts(&mut self, context: &mut ApplyContext<'_>) {
        self.run_quota = self.recount_quota();
        let pools: Vec<PoolId> = self.pools().map(|(id, _)| id).collect();
        for id in pools {
            if self.tells_people_apart(id) {
                self.recount_personal_use(id);
                context.touch(IndexUpdate::Order(id));
            }
        }
    }

    /// Returns whether a pool treats runs of different users differently, so that its queue must keep them apart.
    pub fn tells_people_apart(&self, id: PoolId) -> bool {
        self.pool(id).is_some_and(|pool| {
            pool.settings.order == QueueOrder::People
                || self.run_quota.covers(&pool.settings)
                || self.list_pool_bookings(id).next().is_some()
                || self.has_unconfined_nodes(id)
        })
    }

    /// Updates the run quotas' count of queued runs for all the `changes` that one command has caused.
    pub(super) fn count_queue_changes(&mut self, changes: &[IndexUpdate]) {
        if self.run_quota.is_empty() {
            return;
        }

        // An `Order` update does not name the affected runs, so recount everything.
        if changes.iter().any(|change| matches!(change, IndexUpdate::Order(_))) {
            self.run_quota = self.recount_quota();
            return;
        }

        let find_run = |change: &IndexUpdate| -> Option<RunId> {
            match change {
                IndexUpdate::Run(run) | IndexUpdate::Settings(run, _) | IndexUpdate::Moved(run, _) => {
                    Some(*run)
                }
                _ => None,
            }
        };
        self.count_queued_runs(&mut changes.iter().filter_map(find_run));
    }

    /// Sets or removes one run quota, which bounds what the runs of a team, a user or everyone may use, and recounts the usage.
    pub(super) fn set_run_quota(
        &mut self,
        change: &RunQuotaChange,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let mut change = change.clone();
        check_key(&change.key)?;
        if let Some(reason) = change.allowance.and_then(|allowance| find_flaw(&change.key, &allowance)) {
            return Err(Refusal::BadQuota { key: change.key.to_string(), reason: reason.into() });
        }
        check_limit(
            "the number of VM sizes of a GPU model",
            change.vm_sizes.len() as u64,
            agreed::QUOTA_SCOPES,
        )?;
        change.vm_sizes.iter().try_for_each(|size| check_name("VM size", size))?;

        // Change a copy, so that a refusal leaves the quotas as they were.
        self.normalize_key(&mut change.key);
        let mut quota = self.run_quota.clone();
        quota.set(&change, self.moment());
        check_limit("the number of different quotas", quota.count_scopes() as u64, agreed::QUOTA_SCOPES)?;

        // Note which pools keep the runs of different users apart in their queues, since a run quota can change that.
        let splits_before: Vec<(PoolId, bool)> =
            self.pools().map(|(id, _)| (id, self.tells_people_apart(id))).collect();

        // A quota may be set before its workspace exists. One that stands for a quota of the machines' region creates none.
        if let Some(workspace) = &change.key.scope.workspace
            && change.key.to_machines_key().is_none()
        {
            self.ensure_workspace(workspace);
        }

        // Install the copy. A budget that is removed and set again keeps its spending, so that this does not renew it.
        let before_change = std::mem::replace(&mut self.run_quota, quota);
        self.carry_run_budgets(&before_change, &change.key.scope);
        self.run_quota = self.recount_quota();

        // A pool that starts or ceases to tell people apart needs its queue rebuilt.
        for (id, was_split) in splits_before {
            if was_split != self.tells_people_apart(id) {
                context.touch(IndexUpdate::Order(id));
            }
        }
        context.touch(IndexUpdate::Quota);
        Ok(Outcome::Done)
    }

    /// Converts `key` to the spelling under which it is stored. Names of pools and GPU models are case-insensitive.
    pub fn normalize_key(&self, key: &mut RunQuotaKey) {
        if let PoolSelector::Named(name) = &mut key.scope.pools {
            let workspace = key.scope.workspace.as_deref().and_then(|workspace| self.workspace(workspace));
            let pool = workspace.and_then(|workspace| self.find_pool(workspace, name));
            *name = pool.map_or(name.as_str(), |(_, pool)| &pool.settings.name).to_ascii_lowercase();
        }
        if let QuotaUnit::GpusOfModel(model) = &mut key.scope.unit {
            model.make_ascii_uppercase();
        }
    }
}

/// Refuses the key of a run quota if a name in it is invalid or too long, or if it lacks a workspace that it needs.
#[deny(clippy::wildcard_enum_match_arm)]
fn check_key(key: &RunQuotaKey) -> Result<(), Refusal> {
    let bad = |reason: &str| Err(Refusal::BadQuota { key: key.to_string(), reason: reason.into() });
    match &key.holder {
        QuotaHolder::Team(team) => check_name("team", team)?,
        QuotaHolder::User(user) => check_name("name of a user", user)?,
        QuotaHolder::Everyone | QuotaHolder::EachUser => {}
        _ => unreachable_variant(),
    }

    let scope = &key.scope;
    check_limit("the number of excepted classes", scope.except_classes.len() as u64, agreed::CLASSES)?;
    check_limit(
        "the number of excepted partitions",
        scope.except_partitions.len() as u64,
        agreed::PARTITIONS,
    )?;

    for class in scope.class.iter().chain(&scope.except_classes) {
        check_name("class", class)?;
    }
    for partition in scope.partition.iter().chain(&scope.except_partitions) {
        check_name("partition", partition)?;
    }
    if let PoolSelector::Named(pool) = &key.scope.pools {
        check_name("pool name", pool)?;
    }

    if let QuotaUnit::GpusOfModel(model) = &key.scope.unit {
        check_limit("the length of a GPU model in bytes", model.len() as u64, agreed::LABEL_BYTES as u64)?;
        if model.trim().is_empty() || model.chars().any(char::is_control) {
            return Err(Refusal::BadName { what: "GPU model".into(), name: model.escape_debug().collect() });
        }
    }

    // Only the quota for everyone in the region of joined machines spans workspaces.
    match &key.scope.workspace {
        Some(workspace) => check_name("workspace", workspace),
        None if key.to_machines_key().is_some() && key.holder == QuotaHolder::Everyone => Ok(()),
        None => bad("it counts the runs of one workspace; name that workspace"),
    }
}

/// Returns the reason why `allowance` cannot have its full effect under `key`, or `None` if it can.
fn find_flaw(key: &RunQuotaKey, allowance: &Allowance) -> Option<&'static str> {
    let Allowance { nominal, borrowing_limit, lending_limit, weight, budget } = *allowance;
    let amounts = [Some(nominal), borrowing_limit, lending_limit, budget.map(|budget| budget.vcpu_hours)];
    let is_resource = key.scope.unit.is_gpus() || key.scope.unit == QuotaUnit::Vcpus;
    let may_own = matches!(key.holder, QuotaHolder::Team(_)) && is_resource && key.scope.class.is_none();
    let has_weight =
        matches!(key.holder, QuotaHolder::Team(_) | QuotaHolder::User(_)) && key.scope.class.is_none();

    if amounts.into_iter().flatten().any(|amount| amount > agreed::VCPU / key.scope.unit.scale()) {
        Some("an amount is beyond what can be counted")
    } else if weight > agreed::WEIGHT {
        Some("a weight is 1000 at most")
    } else if key.to_machines_key().is_some() {
        // Release 0.3.0 accepted every combination for these keys.
        None
    } else if key.scope.needs_partitions() && (nominal > 0 || lending_limit.is_some() || weight != 1) {
        Some("a quota with a partition or with exceptions can have only a limit and a budget")
    } else if !may_own && (nominal > 0 || lending_limit.is_some()) {
        Some("only a team can own or lend GPUs or vCPUs, and not within a class; set a limit instead")
    } else if weight != 1 && !has_weight {
        Some("a weight belongs to one team or one user, and holds for all classes")
    } else if budget.is_some() && key.scope.unit == QuotaUnit::QueuedRuns {
        Some("queued runs use nothing over time, so they can have no budget")
    } else {
        None
    }
}
