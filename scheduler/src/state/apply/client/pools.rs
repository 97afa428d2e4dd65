//! Applies the creation, change and deletion of pools.

use super::CommandReply;
use crate::command::{Outcome, PoolSettings};
use crate::event::What;
use crate::ids::{PoolId, RunId, WorkspaceId};
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal};
use crate::resources::VmSize;
use crate::state::apply::{ApplyContext, IndexUpdate};
use crate::state::pools::{self, Pool};
use crate::state::quota::Account;
use crate::state::{State, migration};
use tidegate_types::names::check_name;

impl State {
    /// Creates a pool, or changes the one that has this name.
    pub(in crate::state::apply) fn apply_pool(
        &mut self,
        settings: &PoolSettings,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        check_name("workspace", &settings.workspace)?;
        check_name("pool name", &settings.name)?;
        if let Some(team) = &settings.team {
            check_name("team", team)?;
        }
        pools::check(settings)?;

        let workspace = self.ensure_workspace(&settings.workspace);
        let known = self.find_pool(workspace, &settings.name);
        let mut settings = settings.clone();

        // A pool that is addressed by its alias keeps its name.
        if let Some((_, pool)) = known
            && pool.has_alias(&settings.name)
        {
            settings.name.clone_from(&pool.settings.name);
        }

        let known = known.map(|(id, _)| id);
        // Predicted run times must not outlast the pool's use of them for backfill.
        let had_predictions = known.is_some_and(|id| self.predicts_run_times(id));
        let id = match known {
            Some(id) => self.change_pool(id, &settings, context)?,
            None => self.add_pool(workspace, settings.clone()),
        };
        if had_predictions && !self.predicts_run_times(id) {
            self.drop_predictions(id, context);
        }

        // Applying a pool starts afresh: its VMs may have other build tools now, and its settings are written for the present
        // defaults.
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.missing_tools = Default::default();
            pool.predates_upgrade = false;
        }

        // A pool of joined machines has exactly their nodes, whatever the settings say. History gets the settings too.
        self.count_machine_nodes(id, context);
        context.touch(IndexUpdate::Pool(id));
        self.record_pool(&settings, context);
        Ok(Outcome::Done)
    }

    /// Emits the events that record a pool's settings, including its price, so that history can be replayed.
    pub(in crate::state::apply) fn record_pool(
        &self,
        settings: &PoolSettings,
        context: &mut ApplyContext<'_>,
    ) {
        let workspace = settings.workspace.clone();
        let pool = settings.name.clone();
        context.event(What::PoolApplied { workspace, pool });
        if self.has_reached(migration::JOB_SETTINGS) {
            context.event(What::PoolSettings { settings: Box::new(settings.clone()) });
        }
    }

    pub(in crate::state::apply) fn add_pool(
        &mut self,
        workspace: WorkspaceId,
        settings: PoolSettings,
    ) -> PoolId {
        self.next_pool += 1;
        let id = PoolId(self.next_pool);
        self.pools.insert(id, Pool::new(workspace, settings));
        id
    }

    /// Gives the pool `id` new `settings`, and returns `id`. Its VM size, tier and region are fixed.
    fn change_pool(
        &mut self,
        id: PoolId,
        settings: &PoolSettings,
        context: &mut ApplyContext<'_>,
    ) -> Result<PoolId, Refusal> {
        let bad = |reason: &str| Err(Refusal::BadPool { pool: settings.name.clone(), reason: reason.into() });
        let Some(pool) = self.pools.get_mut(&id) else {
            return bad("it is gone");
        };
        if pool.deleting {
            return Err(Refusal::PoolDeleting(settings.name.clone()));
        }

        // Only the price of a VM size may change.
        let old = &pool.settings;
        let size = VmSize { hourly_price_micros: settings.size.hourly_price_micros, ..old.size.clone() };
        if (&size, old.tier, &old.region) != (&settings.size, settings.tier, &settings.region) {
            return bad(BrokenRule::SizeChanged.text());
        }

        // The account is the quota account that pays for the pool's nodes.
        let old_account = pool.account();
        let old_order = pool.settings.order;
        let old_preemption = pool.settings.policy.preemption;
        pool.settings = settings.clone();
        // The new settings may fix what made requests for nodes fail, so end the back-off.
        pool.retry_at = self.now;
        let new_account = pool.account();

        // Bring the ledgers and the queue in line with the new settings.
        if old_account != new_account && !mutants::is(Mutant::KeepAccount) {
            self.move_charges(id, &old_account, &new_account);

            // The previous account has free quota again.
            context.touch(IndexUpdate::Quota);
        }
        // Runs without a team count towards the run quotas of their pool's team.
        if old_account.team != new_account.team {
            self.run_quota = self.recount_quota();
        }
        // Usage per person is kept only while the queue is ordered by people.
        if old_order != settings.order {
            self.recount_personal_use(id);
        }
        if old_order != settings.order || old_preemption != settings.policy.preemption {
            context.touch(IndexUpdate::Order(id));
        }
        Ok(id)
    }

    pub(super) fn set_origin(&mut self, workspace: &str, name: &str, origin: &str) -> CommandReply {
        check_name("origin of a pool", origin)?;
        let id = self.workspace(workspace).and_then(|workspace| Some(self.find_pool(workspace, name)?.0));
        let pool = id.and_then(|id| self.pools.get_mut(&id));
        pool.ok_or_else(|| Refusal::UnknownPool(name.to_owned()))?.origin = Some(origin.to_owned());
        Ok(Outcome::Done)
    }

    /// Charges the nodes of a pool to another account.
    fn move_charges(&mut self, pool: PoolId, from: &Account, to: &Account) {
        let now = self.moment();
        let Some(found) = self.pools.get(&pool) else { return };
        for (_, node) in self.nodes.iter().filter(|(_, node)| node.pool == pool) {
            let vcpu = u64::from(node.capacity(found).vcpu);
            self.quota.refund(from, node.stage(), vcpu, now);
            self.quota.charge(to, node.stage(), vcpu, now);
        }
    }

    /// Starts to delete a pool, which disappears with its last node and run. A pool with open runs is refused, unless `force`
    /// is set, which cancels them.
    pub(super) fn delete_pool(
        &mut self,
        workspace: &str,
        name: &str,
        force: bool,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let unknown = || Refusal::UnknownPool(name.to_owned());
        let id = self
            .workspace(workspace)
            .and_then(|workspace| Some(self.find_pool(workspace, name)?.0))
            .ok_or_else(unknown)?;
        let pool = self.pools.get_mut(&id).ok_or_else(unknown)?;
        if pool.deleting {
            // The pool is already being deleted, and is waiting for its last run to end.
            return Ok(Outcome::Done);
        }
        if pool.open_runs > 0 && !force {
            return Err(Refusal::PoolInUse { pool: name.to_owned(), runs: pool.open_runs });
        }

        pool.deleting = true;
        let open: Vec<RunId> = self
            .runs
            .iter()
            .filter(|(_, run)| run.pool == id && run.ended.is_none())
            .map(|(run, _)| run)
            .collect();
        for run in open {
            let all_elements = None;
            self.cancel_elements(run, all_elements, context);
        }

        context.touch(IndexUpdate::Pool(id));
        self.drop_pool_if_empty(id, context);
        Ok(Outcome::Done)
    }
}
