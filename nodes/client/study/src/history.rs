//! Builds a workload and a scenario from a cluster's own history: its runs, and its current pools, quotas and prices.

mod bookings;
mod boots;
mod machines;
mod node_time;
mod serverless;
pub(crate) mod sharing;
mod turnaround;

use crate::error::PlanError;
use crate::sizes::Sizes;
use boots::boots;
use node_time::NodeTimeSources;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_api::{AttemptView, PoolView, QuotaView, RunDetails, RunState, Timestamp};
use tidegate_client::{Client, RunSelection};
use tidegate_planner::back_test::RecordedNodes;
use tidegate_planner::report::text::span;
use tidegate_planner::scenario::{Evictions, PlannedPool, PlannedQuota, PricedSize, Scenario, Spread};
use tidegate_planner::workload::{TraceFormat, TraceOptions, Workload, read};
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::event::requeue_reason;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::{Backfill, PoolPolicy, Preemption};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_scheduler::state::pools::{SERVERLESS, THIS_MACHINE};
use tidegate_scheduler::time::{Millis, WallMicros};
use turnaround::Turnaround;

/// The number of runs to request per page.
const PAGE: usize = 1000;
/// The boot time that is assumed for a pool without recorded boots.
const DEFAULT_BOOT: Millis = Millis::seconds(60);

/// The workload and the scenario that were read from a cluster, with the assumptions made about them.
pub(crate) struct History {
    pub(crate) workload: Workload,
    pub(crate) scenario: Scenario,
    pub(crate) assumptions: Vec<String>,
    pub(crate) recorded: Option<RecordedNodes>,
}

impl History {
    /// Reads the cluster's pools and quotas, the runs that were submitted within the last `span`, and earlier runs that
    /// have not ended.
    pub(crate) fn read(client: &Client, span: Duration, sizes: &Sizes) -> Result<History, PlanError> {
        let details = fetch_runs(client, span)?;
        if details.is_empty() {
            return Err(PlanError::EmptyHistory);
        }
        let mut workload = build_workload(&details, span, server_now(client))?;
        let runs: Vec<RunDetails> =
            details.into_iter().map(serde_json::from_value).collect::<Result<_, _>>()?;
        let turnaround = Turnaround::of(&runs);
        turnaround.add_to(&mut workload.jobs);
        let pools = client.pools()?;
        let quotas = client.quotas()?;
        check_one_workspace(&pools.items)?;
        // A run without a team is charged to its pool's team, as in `tidegate usage` and `tidegate cost`.
        for job in workload.jobs.iter_mut().filter(|job| job.team.is_none()) {
            let pool = pools.items.iter().find(|pool| job.pool.as_deref() == Some(&pool.name));
            job.team = pool.and_then(|pool| pool.team.as_deref()).map(Into::into);
        }
        let mut assumptions = Vec::from_iter(turnaround.note());
        let planned = pools.items.iter().map(|pool| build_planned_pool(pool, &runs, &mut assumptions));
        let mut scenario = Scenario {
            sizes: collect_priced_sizes(&pools.items, sizes),
            pools: planned.collect::<Result<_, _>>()?,
            quotas: build_planned_quotas(&quotas.items),
            // Tidegate does not stop a run at its expected time.
            stops_at_requested: false,
            ..Scenario::default()
        };
        let bookings = bookings::fetch_bookings(
            client,
            workload.begins.unwrap_or_default(),
            WallMicros(micros(server_now(client))),
        )?;
        machines::add_machines(client, &pools.items, &bookings, &mut scenario)?;
        assumptions.extend(bookings::add_bookings(&bookings, &mut scenario));
        assumptions.extend(sharing::add_sharing(client, &pools.items, &quotas.items, &mut scenario)?);
        assumptions.extend(serverless::add_offers(&mut scenario, &mut workload, &runs));
        assumptions.extend(serverless::add_accounts(client, &pools.items, &mut scenario)?);
        assumptions.push("Pools, quotas and policies are those of today.".to_owned());
        let sources = NodeTimeSources {
            client,
            span,
            workload: &workload,
            runs: &runs,
            pools: &pools.items,
            pause: turnaround.pause,
        };
        let recorded = sources.fetch_recorded(&mut assumptions)?;
        Ok(History { workload, scenario, assumptions, recorded })
    }
}

/// Returns the current time since 1970, by the server's clock if it is known.
fn server_now(client: &Client) -> Duration {
    client.server_time().unwrap_or_else(SystemTime::now).duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Converts an optional timestamp of a run to microseconds since 1970.
fn moment(at: &Option<Timestamp>) -> Option<u64> {
    at.as_ref()?.micros()
}

/// Builds a workload from the runs' JSON `details`, by parsing them like a trace that a user has exported.
fn build_workload(details: &[Value], span: Duration, now: Duration) -> Result<Workload, PlanError> {
    let from = WallMicros(micros(now.saturating_sub(span)));
    let until = WallMicros(micros(now));
    let options = TraceOptions {
        format: Some(TraceFormat::Json),
        watched: Some((from, until)),
        ..TraceOptions::default()
    };
    let json = serde_json::to_vec(details)?;
    let mut workload =
        read(json.as_slice(), &options).map_err(|error| PlanError::History(Box::new(error)))?;
    workload.is_history = true;
    // Drop the line numbers, because these rows do not come from a file.
    for rows in workload.rows.repaired.values_mut().chain(workload.rows.left_out.values_mut()) {
        rows.first_lines.clear();
    }
    Ok(workload)
}

/// Fetches the details of all runs of the last `span` and of all runs that have not ended. Each run is fetched
/// separately, because lists omit its resource needs.
fn fetch_runs(client: &Client, span: Duration) -> Result<Vec<Value>, PlanError> {
    let all = RunSelection { children: true, ..RunSelection::default() };
    let recent = RunSelection { since: Some(format!("{}s", span.as_secs())), ..all.clone() };
    let states = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect();
    let mut details = Vec::new();
    let mut known = BTreeSet::new();
    for selection in [recent, RunSelection { states, ..all }] {
        let mut cursor = None;
        loop {
            let page = client.runs(&selection, PAGE, cursor)?;
            for run in &page.items {
                // Skip pipelines and reused steps, which have no pool and use no node.
                if !run.pool.is_empty() && known.insert(run.name.clone()) {
                    details.push(client.run_json(&run.name)?);
                }
            }
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
    }
    Ok(details)
}

/// Returns the VM sizes of `pools` with their prices, without duplicates. The capacities are those that the server
/// reports.
fn collect_priced_sizes(pools: &[PoolView], sizes: &Sizes) -> Vec<PricedSize> {
    let mut priced: Vec<PricedSize> = Vec::new();
    for pool in pools {
        if priced.iter().any(|size| size.name == size_name(pool)) {
            continue;
        }
        let listed = sizes.find_by_name(&pool.size).ok();
        let gpu_model = listed.as_ref().and_then(|size| size.gpu_model.clone());
        // Use the pool's rental price for EC2, whose account knows the regional prices, and for other clouds, whose
        // sizes are not in the catalogues.
        let listed = listed.filter(|size| !Sizes::is_of_ec2(&size.name));
        let rented = |tier: Tier| {
            // A pool knows only its own tier's price, so search all pools of this size.
            let alike = pools.iter().filter(|other| size_name(other) == size_name(pool));
            let dollars = alike
                .filter(|other| tier_named(&other.tier) == tier)
                .find_map(|other| other.rental.as_ref()?.hourly_price)?;
            Some((dollars * 1e6).round() as u64)
        };
        priced.push(PricedSize {
            gpu_model,
            name: size_name(pool),
            family: pool.family.clone(),
            capacity: Resources {
                // A pool reports 0 vCPU until its first machine joins.
                vcpu: pool.vcpu.max(1),
                memory_mib: pool.memory_mib,
                gpu_milli: (pool.gpus * 1000.0).round() as u32,
            },
            dedicated: listed.as_ref().and_then(|size| size.dedicated).or_else(|| rented(Tier::Dedicated)),
            low_priority: listed.and_then(|size| size.low_priority).or_else(|| rented(Tier::LowPriority)),
        });
    }
    priced.into_iter().map(|size| sizes.with_given_price(size)).collect()
}

fn tier_named(name: &str) -> Tier {
    if name == "low_priority" { Tier::LowPriority } else { Tier::Dedicated }
}

/// Returns the name of the pool's VM size, or `node of POOL` for a pool of joined machines, which has no named size.
fn size_name(pool: &PoolView) -> String {
    if pool.size.is_empty() { format!("node of {}", pool.name) } else { pool.size.clone() }
}

fn build_planned_pool(
    pool: &PoolView,
    runs: &[RunDetails],
    assumptions: &mut Vec<String>,
) -> Result<PlannedPool, PlanError> {
    let has_machines = pool.provider == "static";
    let seconds = |seconds: f64| Millis((seconds * 1000.0).max(0.0) as u64);
    let usual_boot = || Some(Spread(vec![seconds(pool.boot_seconds?)]));
    // History does not say which offer each node of a serverless run had.
    let boot = if is_serverless(&pool.name) { usual_boot() } else { None };
    let boot = boot.or_else(|| boots(pool, runs)).or_else(usual_boot);
    let own_runs = runs.iter().filter(|run| run.summary.pool == pool.name);
    if boot.is_none() && !has_machines {
        let time = span(DEFAULT_BOOT.0 as f64 / 1000.0);
        assumptions
            .push(format!("Pool {} has booted no node lately; a boot is assumed to take {time}.", pool.name));
    }
    let nodes = pool.max_instances.max(1);
    Ok(PlannedPool {
        tier: tier_named(&pool.tier),
        region: pool.location.clone(),
        team: pool.team.clone(),
        min_nodes: if has_machines { nodes } else { pool.min_instances },
        // The server's own machine is already paid for, but its node still starts and stops, and uses quota only while
        // it is up.
        is_paid: has_machines || pool.size == THIS_MACHINE || pool.family == THIS_MACHINE,
        idle: seconds(pool.idle_time_before_scale_down),
        order: match pool.order.as_str() {
            "strict" => QueueOrder::Strict,
            "people" => QueueOrder::People,
            _ => QueueOrder::Fair,
        },
        policy: PoolPolicy::default()
            .with_backfill(match pool.backfill.as_str() {
                "conservative" => Backfill::Conservative,
                "predicted" => Backfill::Predicted,
                "none" => Backfill::None,
                _ => Backfill::Easy,
            })
            .with_preemption(match pool.preemption.as_str() {
                "bands" => Preemption::Bands,
                "shares" => Preemption::Shares,
                _ => Preemption::None,
            })
            .with_min_run_time(seconds(pool.min_run_time))
            .with_headroom(pool.headroom)
            .with_fallbacks(pool.fallbacks.clone()),
        options: sharing::read_options(pool)?,
        boot: boot.unwrap_or_else(|| Spread(vec![DEFAULT_BOOT])),
        evictions: estimate_evictions(own_runs).filter(|_| !has_machines).into_iter().collect(),
        ..PlannedPool::new(pool.name.clone(), size_name(pool), nodes)
    })
}

fn is_serverless(pool: &str) -> bool {
    pool.starts_with(SERVERLESS)
}

/// Estimates the rate at which nodes were evicted while they had `runs`. Returns `None` if no attempt was evicted.
fn estimate_evictions<'a>(runs: impl Iterator<Item = &'a RunDetails> + Clone) -> Option<Evictions> {
    let attempts = || runs.clone().flat_map(|run| &run.attempts);
    let is_evicted = |result: &String| requeue_reason::cause(result) == Some(StopCause::Evicted);
    let evicted = attempts().filter(|attempt| attempt.result.as_ref().is_some_and(is_evicted)).count() as u64;
    let time = |attempt: &AttemptView| {
        Some(moment(&attempt.ended_at)?.saturating_sub(moment(&attempt.started_at)?) / 1000)
    };
    let held: u64 = attempts().filter_map(time).sum();
    (evicted > 0).then(|| Evictions::Exponential { mean: Millis((held / evicted).max(1000)) })
}

/// Fails if two `pools` have the same name. Names must be unique, because runs name their pools without the workspace.
fn check_one_workspace(pools: &[PoolView]) -> Result<(), PlanError> {
    let mut known = BTreeMap::new();
    for pool in pools {
        if let Some(other) = known.insert(&pool.name, &pool.workspace) {
            return Err(PlanError::AmbiguousPool {
                pool: pool.name.clone(),
                first: other.clone(),
                second: pool.workspace.clone(),
            });
        }
    }
    Ok(())
}

/// Converts the quotas of regions, workspaces and teams. Where a region and its workspace limit the same vCPUs, the
/// lower limit applies.
fn build_planned_quotas(views: &[QuotaView]) -> Vec<PlannedQuota> {
    let mut quotas: Vec<PlannedQuota> = Vec::new();
    for quota in views.iter().filter_map(build_planned_quota) {
        let counts = |quota: &PlannedQuota| {
            (quota.region.clone(), quota.family.clone(), quota.tier, quota.team.clone())
        };
        match quotas.iter_mut().find(|known| counts(known) == counts(&quota)) {
            Some(known) => known.vcpu = known.vcpu.min(quota.vcpu),
            None => quotas.push(quota),
        }
    }
    quotas
}

/// Converts a quota that limits VMs. Returns `None` for a quota without an allowance or for static pools, which have no
/// VMs. A workspace's quota is treated like that of its region.
fn build_planned_quota(quota: &QuotaView) -> Option<PlannedQuota> {
    let allowance = quota.allowance.filter(|_| quota.region != MACHINES_REGION)?;
    let is_team = quota.team.is_some();
    let limit = quota.limit.unwrap_or(PlannedQuota::UNLIMITED);
    Some(PlannedQuota {
        region: quota.region.clone(),
        family: quota.family.clone(),
        tier: tier_named(&quota.tier),
        team: quota.team.clone(),
        vcpu: if is_team { allowance.nominal } else { limit.min(PlannedQuota::UNLIMITED) },
        borrow: if is_team { allowance.borrowing_limit.unwrap_or(PlannedQuota::UNLIMITED) } else { 0 },
        lend: allowance.lending_limit.filter(|_| is_team),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    pub(super) fn make_rented_pool(tier: &str, price: f64) -> PoolView {
        let nodes = json!({ "coming": 0, "idle": 0, "running": 0, "unusable": 0, "leaving": 0 });
        let spending = json!({ "hourly_cost": 0, "monthly_cost": 0 });
        let rental = json!({ "hourly_price": price, "image": "ubuntu", "spending": spending });
        let pool = json!({
            "name": tier, "workspace": "default", "order": "fair", "location": "aws",
            "size": "m5.large", "family": "m5", "tier": tier, "vcpu": 2, "memory_mib": 8192, "gpus": 0,
            "min_instances": 0, "max_instances": 1, "idle_time_before_scale_down": 60, "nodes": nodes,
            "open_runs": 0, "queued_elements": 0, "deleting": false, "boot_failures": 0, "rental": rental,
        });
        serde_json::from_value(pool).unwrap()
    }

    #[test]
    fn size_rented_in_both_tiers_has_both_prices() {
        let pools = [make_rented_pool("dedicated", 0.1), make_rented_pool("low_priority", 0.03)];
        let sizes = collect_priced_sizes(&pools, &Sizes::new(None).unwrap());
        assert_eq!(sizes.len(), 1);
        assert_eq!(sizes[0].dedicated, Some(100_000));
        assert_eq!(sizes[0].low_priority, Some(30_000));
    }
}
