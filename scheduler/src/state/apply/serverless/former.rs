//! Replays the submissions of machine versions up to 7, which gave a serverless run a few pools that were each other's
//! fallbacks, and turns those pools into offers.

use super::{ChosenPool, build_pool_settings, may_need_dedicated};
use crate::command::{PoolSettings, QuotaKey, Submit};
use crate::ids::{PoolId, RunId, WorkspaceId};
use crate::limits::agreed;
use crate::policy::Serverless;
use crate::refusal::{Refusal, check_limit};
use crate::resources::{Tier, VmSize};
use crate::sorting::CompactSort;
use crate::state::apply::{ApplyContext, IndexUpdate};
use crate::state::pools;
use crate::state::rentals::offers::HeldOffer;
use crate::state::{State, migration};

/// The maximum number of one account's VM sizes that are fallbacks for each other.
const FALLBACK_GROUP_SIZE: usize = 3;

/// The obstacles to using a VM size for a run, by which sizes are ranked. The lowest value is the best, and the most
/// serious obstacle is the first field.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SizeObstacles {
    /// Whether the run would not fit even if all quota were free.
    exceeds_quota: bool,
    is_drained: bool,
    is_out_of_quota: bool,
}

impl State {
    /// Chooses the pools of a run that names none, and creates those that do not exist.
    /// `serverless` lists the VM sizes of the job's provider account, and `other_accounts` those of further accounts. Returns
    /// the best pool, with the pools that the run may move to.
    pub(in crate::state::apply) fn ensure_serverless_pools(
        &mut self,
        workspace: WorkspaceId,
        submit: &Submit,
        serverless: &Serverless,
        other_accounts: &[Serverless],
        context: &mut ApplyContext<'_>,
    ) -> Result<ChosenPool, Refusal> {
        // Only a run on rented VMs may use further accounts, and not in the oldest logs. The accounts share the limited number
        // of fallbacks equally.
        let is_rented = self.rentals.account(&serverless.region).is_some();
        let spans_accounts = is_rented && self.has_reached(migration::SERVERLESS_ACCOUNTS);
        let mut accounts = vec![serverless];
        let is_usable = |other: &&Serverless| spans_accounts && self.rentals.account(&other.region).is_some();
        accounts.extend(other_accounts.iter().filter(is_usable).take(agreed::FALLBACKS - 1));
        let sizes_each = FALLBACK_GROUP_SIZE.min(agreed::FALLBACKS / accounts.len());

        // Validate all choices before creating the first pool.
        let mut choices = Vec::new();
        for account in &accounts {
            let ranked = self.rank_sizes(workspace, submit, account, is_rented)?;
            choices.extend(ranked.into_iter().take(sizes_each));
        }
        // Each account's sizes are ranked already. Across accounts, prefer the fewest obstacles, then a known price, then the
        // lowest.
        if accounts.len() > 1 {
            let rank = |choice: &PoolSettings| {
                let price = choice.size.hourly_price_micros;
                (self.obstacles(workspace, choice, submit), price == 0, price)
            };
            choices.compact_sort_by(|one, other| rank(one).cmp(&rank(other)));
        }

        // Each chosen pool has all the others as its fallbacks.
        let names: Vec<String> = choices.iter().map(|choice| choice.name.clone()).collect();
        let mut pools = Vec::new();
        for mut choice in choices {
            choice.policy.fallbacks = names.iter().filter(|name| **name != choice.name).cloned().collect();
            let known = self.find_pool(workspace, &choice.name).map(|(id, _)| id);
            let id = known.unwrap_or_else(|| self.add_pool_for_runs(workspace, &choice, context));
            // A pool that existed already lacks the fallbacks of this run.
            if spans_accounts {
                self.add_fallbacks(id, choice.policy.fallbacks, context);
            }
            pools.push(id);
        }
        let refusal = || Refusal::NoSize { need: submit.need.to_string(), tier: serverless.tier };
        let first = *pools.first().ok_or_else(refusal)?;

        // A cloud account's sizes are priced for one tier only, so no dedicated pool can be derived from them.
        if serverless.tier == Tier::LowPriority && may_need_dedicated(submit) && !is_rented {
            // The run may later move to this dedicated pool. If no size fits, the run stays where it is.
            let dedicated = serverless.clone().with_tier(Tier::Dedicated);
            self.ensure_serverless_pools(workspace, submit, &dedicated, &[], context).ok();
        }

        // An empty list does not restrict the run's moves.
        let suitable_pools = if spans_accounts { pools } else { Vec::new() };
        Ok(ChosenPool { pool: first, offers: Vec::new(), suitable_pools })
    }

    /// Returns the settings of a pool for each of one account's VM sizes that could hold the run, the best first.
    fn rank_sizes(
        &self,
        workspace: WorkspaceId,
        submit: &Submit,
        serverless: &Serverless,
        is_rented: bool,
    ) -> Result<Vec<PoolSettings>, Refusal> {
        let count = serverless.sizes.len() as u64;
        check_limit("the number of VM sizes to choose from", count, agreed::SIZES as u64)?;

        let order = self.default_order();
        let settings = |size: &VmSize| {
            let market = (serverless.region.as_str(), serverless.tier);
            build_pool_settings(&submit.workspace, market, size, is_rented)
                .with_provider(serverless.provider.clone())
                .with_order(order)
        };

        let mut choices: Vec<PoolSettings> = serverless.sizes.iter().map(settings).collect();
        choices.retain(|choice| {
            let known = self.find_pool(workspace, &choice.name);
            choice.size.capacity.fits(&submit.need.on(&choice.size.capacity))
                && pools::check(choice).is_ok()
                && known.is_none_or(|(_, pool)| !pool.deleting && pool.can_hold(&submit.need))
        });

        // The sort is stable, so the cheapest of otherwise equal choices stays first.
        choices.sort_by_cached_key(|choice| self.obstacles(workspace, choice, submit));
        Ok(choices)
    }

    /// Adds `wanted` to the fallbacks of the serverless pool `id`.
    ///
    /// Runs with different needs share a pool, so it collects the fallbacks of all of them. At the limit, the oldest
    /// fallbacks are dropped. A pool that an operator has changed is left as it is.
    fn add_fallbacks(
        &mut self,
        id: PoolId,
        mut wanted: Vec<String>,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let pool = self.pools.get(&id)?;
        let known = &pool.settings.policy.fallbacks;
        if wanted.iter().all(|name| known.contains(name)) || !self.is_as_created_for_runs(id, pool) {
            return None;
        }

        let earlier: Vec<String> = known.iter().filter(|name| !wanted.contains(name)).cloned().collect();
        wanted.extend(earlier);
        wanted.truncate(agreed::FALLBACKS);
        self.pools.get_mut(&id)?.settings.policy.fallbacks = wanted;
        context.touch(IndexUpdate::Pool(id));
        self.record_pool(&self.pools.get(&id)?.settings, context);
        Some(())
    }

    /// Returns the obstacles to running `submit` in a pool with the settings `choice`.
    fn obstacles(&self, workspace: WorkspaceId, choice: &PoolSettings, submit: &Submit) -> SizeObstacles {
        let account = choice.account();
        let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
        let vcpu = u64::from(choice.size.capacity.vcpu) * u64::from(members);
        let is_out_of_quota = self.quota.room(&account, vcpu, self.moment()) == 0;
        let known = self.find_pool(workspace, &choice.name);
        let is_drained = known.is_some_and(|(id, _)| self.pool_drain(id).is_some());
        let is_too_low = |key: &QuotaKey| {
            self.quota.allowance(key).and_then(|allowance| allowance.most()).is_some_and(|max| max < vcpu)
        };
        SizeObstacles {
            exceeds_quota: is_out_of_quota && account.keys().iter().any(is_too_low),
            is_drained,
            is_out_of_quota,
        }
    }
}

impl State {
    /// Gives each serverless pool that nobody has changed its offer, and each of its runs the offers of its pools.
    pub(in crate::state::apply) fn turn_fallbacks_into_offers(&mut self, context: &mut ApplyContext<'_>) {
        let unchanged = self.pools().filter(|(id, pool)| self.is_as_created_for_runs(*id, pool));
        let pools = Vec::from_iter(unchanged.map(|(id, pool)| (id, pool.settings.clone())));
        for (id, PoolSettings { region, tier, size, provider, .. }) in &pools {
            let sizes = Serverless::new(*tier, region, Vec::new()).with_provider(provider.clone());
            let offer = self.store_offer(&sizes, size);
            if let Some(pool) = self.pools.get_mut(id) {
                pool.offer = Some(HeldOffer { id: offer, team: None });
            }
        }

        for run in Vec::from_iter(self.runs.iter().map(|(id, _)| id)) {
            self.give_former_offers(run);
        }

        for (id, _) in pools {
            if let Some(pool) = self.pools.get_mut(&id) {
                pool.settings.policy.fallbacks.clear();
            }
            context.touch(IndexUpdate::Order(id));
        }
    }

    fn give_former_offers(&mut self, id: RunId) -> Option<()> {
        let run = self.run(id)?;
        let home = self.pool(self.home_pool(id).unwrap_or(run.pool)).filter(|pool| pool.offer.is_some())?;
        let present = self.pool(run.pool)?;

        let suitable = self.settings(id).map_or(&[][..], |settings| &settings.suitable_pools);
        let mut pools = vec![home, present];
        pools.extend(suitable.iter().filter_map(|pool| self.pool(*pool)));
        if suitable.is_empty() {
            let names = home.settings.policy.fallbacks.iter();
            pools.extend(names.filter_map(|name| Some(self.find_pool(run.workspace, name)?.1)));
        }

        let mut offers = Vec::new();
        for held in pools.into_iter().filter_map(|pool| pool.offer.as_ref()) {
            if !offers.contains(&held.id) {
                offers.push(held.id);
            }
        }

        // Unchanged pools have no team and no rules, so a guest among them has nothing to give back.
        if present.offer.is_some() {
            self.guests.remove(&id);
        }
        self.settings.change(id, |settings| {
            settings.offers = offers;
            settings.suitable_pools.clear();
        });
        Some(())
    }
}
