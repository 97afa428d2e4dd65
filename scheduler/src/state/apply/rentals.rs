//! Applies the commands and events that concern provider accounts, their pools and their VMs.

use super::client::CommandReply;
use super::machines::check_labels;
use super::{ApplyContext, IndexUpdate, State};
use crate::allowance::Allowance;
use crate::build_tools::BuildTools;
use crate::command::{AccountTerms, CloudLimit, Outcome, PoolSettings, QuotaKey, RentalCommand, RentalTerms};
use crate::ids::{ContentId, NodeId, PoolId};
use crate::limits::agreed;
use crate::machine::Labels;
use crate::refusal::Refusal;
use crate::resources::Tier;
use crate::state::costs::SpendingMeter;
use crate::state::machines::MachineNode;
use crate::state::migration;
use crate::state::nodes::NodePhase;
use crate::state::quota;
use crate::state::rentals::{RentedPool, RentedVm};
use crate::time::Millis;
use std::sync::Arc;
use tidegate_types::names::check_name;

/// The number of consecutive rounds in which VMs were billed but did not join, after which a pool backs off for longer.
const FAILED_BOOTS: u32 = 3;
/// The maximum back-off after VMs were billed but did not join.
const LONGEST_PAUSE: Millis = Millis::seconds(3600);

impl State {
    /// Applies a command about a provider account, or about the pools and VMs that are rented from it.
    pub(super) fn apply_rental(
        &mut self,
        command: &RentalCommand,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        match command {
            RentalCommand::SetAccount { account, terms, cluster, key } => {
                check_name("provider", account)?;
                check_name("id of the cluster", cluster)?;
                // `key` is the encrypted key of all secrets. It is stored if there is none yet, and must match otherwise.
                self.secrets.set_key(key)?;
                self.set_account(account, terms, cluster, context);
            }
            RentalCommand::SetProblem { account, problem } => {
                if let Some(account) = self.rentals.accounts.get_mut(account) {
                    // A problem that continues keeps the time at which it began, even if its text changes.
                    let since = account.problem.as_ref().map_or(self.wall, |(since, _)| *since);
                    account.problem =
                        problem.as_ref().map(|text| (since, text.chars().take(agreed::REASON).collect()));
                }
            }
            RentalCommand::ImportQuota { account, limits, is_refresh } => {
                self.import_quota(account, limits, *is_refresh, context)?;
            }
            RentalCommand::ApplyPool { settings, terms } => {
                self.apply_rented_pool(settings, terms, context)?
            }
            RentalCommand::SetPrice { pool, price } => self.set_price(*pool, *price, context),
            RentalCommand::SetDedicatedPrice { pool, price } => self.set_dedicated_price(*pool, Some(*price)),
            RentalCommand::Join { node, key, labels } => return self.join_vm(*node, *key, labels, context),
            RentalCommand::RenewImage { pool, withdrawn, image } => {
                self.renew_image(*pool, withdrawn, image, context)
            }
            RentalCommand::Forget { node } => {
                // Give up on a released VM whose deletion the cloud has not confirmed.
                let is_released = self.nodes.get(node).is_some_and(|node| node.phase == NodePhase::Leaving);
                if !is_released || self.rentals.vm(*node).is_none() {
                    return Err(Refusal::UnknownNode(*node));
                }
                self.on_node_gone(*node, context);
            }
        }
        Ok(Outcome::Done)
    }

    fn set_price(&mut self, id: PoolId, price: u64, context: &mut ApplyContext<'_>) {
        let Some(pool) = self.pools.get_mut(&id) else { return };
        if self.rentals.pools.get(&id).is_none() {
            return;
        }

        pool.settings.size.hourly_price_micros = price;
        if let Some(offer) = pool.offer.as_ref().and_then(|held| self.offers.get_mut(&held.id)) {
            offer.size.hourly_price_micros = price;
        }
        context.touch(IndexUpdate::Pool(id));
        self.reprice_vms(id, context);
    }

    /// Gives the pool `id` a new `image`, if it still uses the one that the cloud has `withdrawn`.
    fn renew_image(&mut self, id: PoolId, withdrawn: &str, image: &str, context: &mut ApplyContext<'_>) {
        let Some(pool) = self.rentals.pools.get_mut(&id).filter(|pool| pool.image() == withdrawn) else {
            return;
        };
        image.clone_into(&mut pool.terms.image);

        // There is no older image to return to, and the failures were those of the withdrawn one.
        pool.proven_image = None;
        pool.image_failure = None;
        pool.failed_boots = 0;
        context.touch(IndexUpdate::Pool(id));
        self.set_missing_tools(id, BuildTools::NONE, context);
    }

    fn set_account(
        &mut self,
        name: &str,
        terms: &AccountTerms,
        cluster: &str,
        context: &mut ApplyContext<'_>,
    ) {
        if self.rentals.cluster.is_empty() {
            self.rentals.cluster = cluster.to_owned();
        }
        self.change_idle_times(name, terms.serverless, context);

        // An account keeps its location while it has VMs there.
        let account = self.rentals.accounts.entry(name.to_owned()).or_default();
        let location = if account.meter.vms > 0 { &account.terms.location } else { &terms.location }.clone();
        account.terms = AccountTerms { location, ..terms.clone() };

        for pool in Vec::from_iter(self.rentals.pools.iter().map(|(pool, _)| pool)) {
            context.touch(IndexUpdate::Pool(pool));

            // The account's settings choose the image of serverless pools.
            self.set_missing_tools(pool, BuildTools::NONE, context);
        }
    }

    fn resolve_account(&self, name: &str) -> Result<&AccountTerms, Refusal> {
        let unknown =
            || Refusal::Unavailable(format!("the leader has not read provider {name} from its file"));
        self.rentals.account(name).map(|account| &account.terms).ok_or_else(unknown)
    }

    /// Sets each quota of the account `name` to the cloud's limit, unless an operator has set a lower one.
    /// A refresh touches only the `limits` that have changed since the last import.
    fn import_quota(
        &mut self,
        name: &str,
        limits: &[CloudLimit],
        is_refresh: bool,
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Refusal> {
        self.resolve_account(name)?;
        let mut account = self.rentals.account(name).cloned().unwrap_or_default();
        let last_import = std::mem::replace(&mut account.imported, Arc::new(limits.to_vec()));

        // Check all quotas before setting the first.
        let mut wanted = Vec::new();
        let changed = limits.iter().filter(|limit| !is_refresh || !last_import.contains(limit));
        for CloudLimit { family, tier, vcpu } in changed {
            let key = QuotaKey::new(name.to_owned(), *tier).with_family(family.clone());
            let known = self.quota.allowance(&key);

            // Find the quota that the operator has set. If the present one is the last imported one, that is the quota which
            // the import replaced. `most()` is the most vCPUs that a quota allows.
            let last = last_import.iter().find(|last| last.family == *family && last.tier == *tier);
            let is_imported = known.is_some_and(|known| known.most() == last.map(|last| last.vcpu));
            let replaced = account.replaced.remove(&key);
            let of_operator = if is_imported { replaced } else { known };

            // The lower limit applies. An overridden one of the operator's is kept, in case the cloud raises its own.
            let of_cloud =
                Allowance { budget: known.and_then(|known| known.budget), ..Allowance::limited(*vcpu) };
            let allowance = of_operator
                .filter(|of_operator| of_operator.most().is_some_and(|max| max < *vcpu))
                .unwrap_or(of_cloud);
            if let Some(of_operator) = of_operator
                && of_operator.most() >= Some(*vcpu)
            {
                account.replaced.insert(key.clone(), of_operator);
            }

            quota::check(&key, Some(&allowance))?;
            wanted.push((key, allowance));
        }

        for (key, allowance) in wanted {
            self.set_quota(&key, Some(allowance), context)?;
        }
        self.rentals.accounts.insert(name.to_owned(), account);
        Ok(())
    }

    /// Creates or changes a pool whose VMs are rented from a provider account. Prices are in millionths of a dollar an hour.
    fn apply_rented_pool(
        &mut self,
        settings: &PoolSettings,
        terms: &RentalTerms,
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Refusal> {
        let bad = |reason: String| Err(Refusal::BadPool { pool: settings.name.clone(), reason });
        let find =
            |state: &State| Some(state.find_pool(state.workspace(&settings.workspace)?, &settings.name)?.0);
        if find(self).is_some_and(|id| self.rentals.pool(id).is_none()) {
            return bad("it exists with another provider; choose another name".into());
        }

        // The spending limits of the pool and of its account must allow one VM. They cannot be enforced at an unknown price,
        // which is stored as 0. The pool's region is the name of its account.
        let size = &settings.size.name;
        let price = settings.size.hourly_price_micros;
        let limits = [terms.limits, self.resolve_account(&settings.region)?.limits];
        if price == 0 && limits.iter().any(|limits| limits.any()) {
            return bad(format!(
                "a limit in money applies, but {size} has no {} price; add one to the provider's `prices` file",
                settings.tier
            ));
        }
        if limits.iter().any(|limits| limits.hourly.is_some_and(|limit| limit < price)) {
            let price = price as f64 / 1e6;
            return bad(format!(
                "one {size} costs ${price:.4} an hour, which is more than `max_hourly_cost` allows"
            ));
        }

        let has_same_vms = find(self).and_then(|id| self.pool(id)).is_some_and(|known| {
            known.settings.size.name == settings.size.name && known.settings.tier == settings.tier
        });
        self.apply_pool(settings, context)?;
        let Some(id) = find(self) else { return Ok(()) };

        // Users apply a pool again after fixing a problem, so forget its failures. A new pool takes over this month's spending
        // of a deleted one of its name, so that it does not escape the limit.
        let known = match self.rentals.pool(id) {
            Some(known) => known.clone(),
            None => RentedPool { meter: self.previous_meter(settings), ..RentedPool::default() },
        };
        let pool = RentedPool { terms: terms.clone(), image_failure: None, failed_boots: 0, ..known };
        self.rentals.pools.insert(id, pool);

        // Running low-priority VMs follow the new price. The dedicated price, from which savings are computed, holds for one
        // size and tier only.
        self.reprice_vms(id, context);
        if !has_same_vms {
            self.set_dedicated_price(id, None);
        }
        Ok(())
    }

    fn list_vms(&self, pool: PoolId) -> Vec<NodeId> {
        let all = self.rentals.vms.iter().map(|(id, _)| id);
        all.filter(|id| self.node(*id).is_some_and(|node| node.pool == pool)).collect()
    }

    /// Counts the VMs of a low-priority `pool` at its present price from now on, as the cloud does.
    fn reprice_vms(&mut self, pool: PoolId, context: &mut ApplyContext<'_>) -> Option<()> {
        let settings = &self.pool(pool)?.settings;
        let new = settings.size.hourly_price_micros;
        if settings.tier != Tier::LowPriority || new == 0 || !self.has_reached(migration::FIRM_LIMITS) {
            return None;
        }

        let wall = self.wall;
        for id in self.list_vms(pool) {
            if self.rentals.vm(id)?.price == new {
                continue;
            }
            self.bill(id);
            let vm = self.rentals.vms.get_mut(&id)?;
            let old = std::mem::replace(&mut vm.price, new);
            let is_billed = vm.is_billed();
            self.meter(pool, |meter| meter.reprice([old, new], is_billed, wall));

            // Other pools of the account may have room under its hourly limit now.
            context.touch(IndexUpdate::Quota);
        }
        Some(())
    }

    fn set_dedicated_price(&mut self, pool: PoolId, price: Option<u64>) {
        if self.rentals.pool(pool).is_none_or(|known| known.dedicated_price == price) {
            return;
        }
        for id in self.list_vms(pool) {
            self.bill(id);
        }
        if let Some(known) = self.rentals.pools.get_mut(&pool) {
            known.dedicated_price = price;
        }
    }

    /// Admits the VM of the node `id` as a machine. A VM's token works only once, but a repeated request with the same
    /// `key` gets the same response, since the first response may have been lost.
    fn join_vm(
        &mut self,
        id: NodeId,
        key: ContentId,
        labels: &Labels,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        check_labels(labels)?;
        let is_awaited =
            self.rentals.vm(id).is_some() && self.nodes.get(&id).is_some_and(|node| node.is_coming());
        match self.machines.node(id) {
            Some(known) if known.key == key && !known.is_revoked => {}
            None if is_awaited && self.machines.nodes_with_key(key).is_empty() => {
                let name = format!("vm-{id}").into();
                let labels = Arc::new(labels.clone());
                self.machines.add_node(
                    id,
                    MachineNode { name, key, labels, drained: None, is_revoked: false, problem: None },
                );
                self.begin_billing(id, Millis::NEVER, context);
            }
            Some(_) | None => return Err(Refusal::BadJoinToken),
        }
        Ok(Outcome::Machine { nodes: vec![id] })
    }

    /// Applies `change` to the spending meters of `pool` and of its account.
    fn meter(&mut self, pool: PoolId, change: impl Fn(&mut SpendingMeter)) -> Option<()> {
        change(&mut self.rentals.pools.get_mut(&pool)?.meter);
        change(&mut self.rentals.accounts.get_mut(&self.pools.get(&pool)?.settings.region)?.meter);
        Some(())
    }

    /// Records the image and the price of a node that was just requested, if its pool rents VMs.
    pub(super) fn rent(&mut self, id: NodeId, pool: PoolId) -> Option<()> {
        let image = self.rentals.pool(pool)?.image().to_owned();
        let price = self.pools.get(&pool)?.settings.size.hourly_price_micros;
        self.rentals.vms.insert(id, RentedVm { image, price, requested: self.wall, ..RentedVm::default() });
        self.meter(pool, |meter| meter.request(price))
    }

    pub(super) fn on_vm_created(
        &mut self,
        id: NodeId,
        vm: &str,
        ago: Millis,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        self.rentals.vms.get_mut(&id)?.id = vm.chars().take(agreed::REASON).collect();
        self.begin_billing(id, ago, context)
    }

    fn begin_billing(&mut self, id: NodeId, ago: Millis, context: &mut ApplyContext<'_>) -> Option<()> {
        let node = self.nodes.get(&id)?;
        let pool = node.pool;
        let wall = self.wall;
        let bills_elapsed_time = self.has_reached(migration::BILLED_TIME);
        let vm = self.rentals.vms.get_mut(&id).filter(|vm| vm.billed_until.is_none())?;

        let from = if bills_elapsed_time {
            wall.before(ago.min(self.now.since(node.requested)))
        } else {
            wall.before(ago).max(vm.requested)
        };
        vm.billed_until = Some(from);
        let price = vm.price;

        // A monthly limit is now reached sooner than the last pass expected, or even at once.
        context.touch(IndexUpdate::Pool(pool));
        self.meter(pool, |meter| meter.begin(price, from, wall))
    }

    /// Ends the cost of the VM of the node `id` at the time `ago`. What the ledger has already stays in it.
    pub(super) fn end_billing(&mut self, id: NodeId, ago: Millis) -> Option<()> {
        let pool = self.nodes.get(&id)?.pool;
        let wall = self.wall;
        self.bill_until(id, wall.before(ago));
        let vm = self.rentals.vms.get_mut(&id).filter(|vm| vm.is_billed())?;
        vm.notes.has_ended = true;
        let price = vm.price;
        let until = vm.billed_until?;
        self.meter(pool, |meter| meter.stop(price, until, wall))
    }

    pub(super) fn on_vm_ready(&mut self, id: NodeId, pool: PoolId) -> Option<()> {
        self.bill(id);
        let vm = self.rentals.vms.get_mut(&id)?;
        vm.was_ready = true;
        let pool = self.rentals.pools.get_mut(&pool)?;
        pool.failed_boots = 0;
        if vm.image == pool.image() {
            pool.proven_image = Some(vm.image.clone());
        }
        Some(())
    }

    /// Records that a VM that was billed did not become ready, and backs off its pool after repeated failures. Unlike
    /// after a stock-out, each retry costs money.
    pub(super) fn on_vm_failed(&mut self, id: NodeId, reason: &str) -> Option<()> {
        let vm = self.rentals.vms.get(&id).filter(|vm| vm.billed_until.is_some())?;
        let node = self.nodes.get(&id)?;
        let pool = self.rentals.pools.get_mut(&node.pool)?;

        // A new image that is on trial gets the blame. Otherwise all VMs that were requested together count as one
        // round.
        if pool.tries_image() && vm.image == pool.terms.image {
            pool.image_failure = Some(reason.to_owned());
        } else if node.requested >= pool.failed_at {
            pool.failed_boots += 1;
            pool.failed_at = self.now;
        }

        let doublings = pool.failed_boots.checked_sub(FAILED_BOOTS)?.min(16);
        let pause = Millis(agreed::BOOT_RETRY_MAX.0 << doublings).min(LONGEST_PAUSE);
        self.pools.get_mut(&node.pool)?.retry_at = self.now.after(pause);
        Some(())
    }

    pub(super) fn on_vm_gone(&mut self, id: NodeId, pool: PoolId) -> Option<()> {
        self.bill(id);
        self.mark_cost_in_vain(id, pool);
        let vm = self.rentals.vms.remove(&id)?;
        let wall = self.wall;
        self.meter(pool, |meter| meter.end(vm.price, vm.is_billed(), wall))
    }
}
