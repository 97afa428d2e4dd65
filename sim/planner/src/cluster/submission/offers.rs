//! Lists the offers of a serverless job as a server does when it admits one. The core chooses among them.

use std::collections::BTreeSet;

use tidegate_scheduler::command::Submit;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::rentals::sizes::{FAMILIES, list_suitable_sizes};

use super::PoolChoice;
use crate::cluster::outcome::Misfit;
use crate::cluster::set_up::region_name;
use crate::scenario::RentalWish;
use crate::workload::WorkloadJob;

impl PoolChoice<'_> {
    /// Returns the indices of the offers of `tier` that `job` may use, the cheapest first, or the reason why there is none.
    pub(super) fn list_offers(
        &self,
        job: &WorkloadJob,
        wish: &RentalWish,
        tier: Tier,
    ) -> Result<Vec<usize>, Misfit> {
        let mut offers = Vec::from_iter(0..self.pools.len());
        offers.retain(|number| self.pools[*number].plan.is_offer);
        let recorded =
            offers.iter().copied().find(|number| job.pool.as_deref() == Some(&self.pools[*number].plan.name));
        offers.retain(|number| match recorded.filter(|_| wish.names_pool) {
            Some(named) => *number == named && tier == wish.tier(),
            None => self.pools[*number].plan.tier == tier && wish.allows(&self.pools[*number].plan.size),
        });
        let suits = |number: &usize| self.pools[*number].size.suits(job);
        let best = offers.iter().filter_map(suits).max().ok_or(Misfit::TooLarge)?;
        offers.retain(|number| suits(number) == Some(best));

        let mut misfit = Misfit::TooLarge;
        offers.retain(|number| {
            let checked = self.check_pool(job, *number).and_then(|()| self.check_offer(job, wish, *number));
            checked.inspect_err(|why| misfit = misfit.max(*why)).is_ok()
        });

        // A job that takes a whole node needs as much as it had, if that is known.
        let needs = if job.whole_node {
            recorded.map(|number| self.pools[number].size.capacity)
        } else {
            Some(job.needs)
        };
        if let Some(needs) = needs.filter(|_| wish.sizes.is_empty() && !wish.names_pool) {
            let regions = BTreeSet::from_iter(offers.iter().map(|number| &self.pools[*number].plan.region));
            for region in regions {
                let is_local = |number: &usize| self.pools[*number].plan.region == *region;
                let sizes = offers.iter().copied().filter(is_local).map(|number| &self.pools[number].vm_size);
                let suitable = list_suitable_sizes(sizes.cloned().collect(), &needs, FAMILIES);
                offers.retain(|number| !is_local(number) || suitable.contains(&self.pools[*number].vm_size));
            }
        }

        let price = |number: &usize| self.pools[*number].vm_size.hourly_price_micros;
        offers.compact_sort_by_key(|number| (price(number) == 0, price(number)));
        if offers.is_empty() { Err(misfit) } else { Ok(offers) }
    }

    /// Checks that the quota of the job's team and the job's bound on the price allow the offer `number`.
    fn check_offer(&self, job: &WorkloadJob, wish: &RentalWish, number: usize) -> Result<(), Misfit> {
        let pool = &self.pools[number];
        let capacity = &pool.size.capacity;
        let per_vm = if job.whole_node { 1 } else { capacity.times(&job.needs).max(1) };
        let instances = u64::from(job.instances.max(1));
        let vms = instances.div_ceil(per_vm);

        let of_team = self.scenario.quotas.iter().filter(|quota| {
            quota.team.is_some()
                && quota.team.as_deref() == job.team.as_deref()
                && quota.covers(pool.plan, pool.size)
        });
        if of_team.map(|quota| quota.vcpu + quota.borrow).any(|limit| vms * u64::from(capacity.vcpu) > limit)
        {
            return Err(Misfit::BeyondQuota);
        }

        // On a VM that is full of such jobs, each pays the least.
        if wish.max_price.is_some_and(|max| pool.vm_size.hourly_price_micros / per_vm > max) {
            return Err(Misfit::BeyondSpending);
        }
        Ok(())
    }

    /// Turns `submit` into that of a serverless run.
    pub(super) fn add_offers(&self, submit: &mut Submit, job: &WorkloadJob, wish: &RentalWish) {
        let tiers: &[Tier] =
            if wish.is_low_priority { &[Tier::LowPriority, Tier::Dedicated] } else { &[Tier::Dedicated] };
        let mut lists: Vec<Serverless> = Vec::new();
        for number in tiers.iter().flat_map(|tier| self.list_offers(job, wish, *tier).unwrap_or_default()) {
            let pool = &self.pools[number];
            let (tier, region) = (pool.plan.tier, region_name(&pool.plan.region));
            let size = pool.vm_size.clone();
            match lists.iter_mut().find(|list| list.tier == tier && list.region == region) {
                Some(list) => list.sizes.push(size),
                None => lists.push(Serverless::new(tier, region, vec![size])),
            }
        }
        lists.iter_mut().for_each(|list| list.sizes.truncate(agreed::SIZES));

        let mut lists = lists.into_iter();
        submit.pool = None;
        submit.scheduling.serverless = lists.next().map(Box::new);
        submit.settings.other_accounts = lists.collect();
        submit.settings.class = None;
        submit.settings.price_bound.max = wish.max_price;
        submit.settings.price_bound.is_stated = wish.max_price.is_some() || !wish.sizes.is_empty();
    }
}
