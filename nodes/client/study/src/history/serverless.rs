//! Turns a cluster's serverless pools back into offers, and reads the limits of its provider accounts.

use super::{estimate_evictions, is_serverless};
use crate::error::PlanError;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::{PoolView, RunDetails};
use tidegate_client::{Client, ClientError};
use tidegate_planner::scenario::{PlannedAccount, RentalWish, Scenario};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::resources::Tier;

/// Makes offers of the serverless pools of `scenario`. The pools that teams have of the same VMs become one offer, because
/// the simulation creates those again.
pub(super) fn add_offers(
    scenario: &mut Scenario,
    workload: &mut Workload,
    runs: &[RunDetails],
) -> Option<String> {
    // A run may have had VMs of several offers, and history names only the last, so all have one rate.
    let on_spot = |run: &&RunDetails| {
        let pool = scenario.pools.iter().find(|pool| pool.name == run.summary.pool);
        let has_asked = run.job["queue_settings"]["job_tier"] == "spot";
        pool.is_some_and(|pool| is_serverless(&pool.name) && (has_asked || pool.tier == Tier::LowPriority))
    };
    let evictions = Vec::from_iter(estimate_evictions(runs.iter().filter(on_spot)));

    let mut offers = BTreeMap::new();
    let mut renamed: BTreeMap<String, Arc<str>> = BTreeMap::new();
    let mut pools = std::mem::take(&mut scenario.pools);
    pools.retain_mut(|pool| {
        if !is_serverless(&pool.name) || pool.is_paid {
            return true;
        }
        (pool.is_offer, pool.team) = (true, None);
        pool.evictions = if pool.tier == Tier::LowPriority { evictions.clone() } else { Vec::new() };
        let offer = (pool.size.clone(), pool.tier, pool.region.clone());
        let first: &Arc<str> = offers.entry(offer).or_insert_with(|| pool.name.as_str().into());
        renamed.insert(pool.name.clone(), Arc::clone(first));
        **first == pool.name
    });
    for pool in &mut pools {
        pool.policy.fallbacks.retain(|name| renamed.get(name).is_none_or(|first| **first == **name));
    }
    scenario.pools = pools;
    if offers.is_empty() {
        return None;
    }

    for job in &mut workload.jobs {
        if let Some(first) = job.pool.as_deref().and_then(|name| renamed.get(name)) {
            job.pool = Some(Arc::clone(first));
        }
    }
    scenario.serverless = Some(RentalWish::default());
    Some("Serverless runs choose among the VM sizes that have a serverless pool today.".to_owned())
}

/// Adds the accounts from which `pools` rent. Returns notes on the limits that are not simulated.
pub(super) fn add_accounts(
    client: &Client,
    pools: &[PoolView],
    scenario: &mut Scenario,
) -> Result<Vec<String>, PlanError> {
    let rented = Vec::from_iter(pools.iter().filter_map(|pool| Some((pool, pool.rental.as_ref()?))));
    if rented.is_empty() {
        return Ok(Vec::new());
    }

    let mut notes = Vec::new();
    for (pool, rental) in &rented {
        if rental.spending.max_hourly_cost.or(rental.spending.max_monthly_cost).is_some() {
            notes.push(format!("The limits on cost of pool {} itself are not simulated.", pool.name));
        }
    }
    let providers = match client.providers() {
        Err(ClientError::Refused(problem)) if problem.status == 403 => {
            notes.push(
                "You may not list the provider accounts, so their limits are not simulated.".to_owned(),
            );
            Vec::new()
        }
        listed => listed?.items,
    };

    let to_micros = |dollars: f64| (dollars * 1e6).round() as u64;
    for provider in
        providers.into_iter().filter(|provider| rented.iter().any(|(pool, _)| pool.location == provider.name))
    {
        scenario.accounts.push(PlannedAccount {
            max_vms: provider.max_vms,
            max_hourly_cost: provider.spending.max_hourly_cost.map(to_micros),
            max_monthly_cost: provider.spending.max_monthly_cost.map(to_micros),
            region: provider.name,
        });
    }
    Ok(notes)
}
