//! Summarises a plan in sentences: its nodes and cost, whether it keeps up with the jobs, and which limit causes the
//! waits.

use std::collections::BTreeSet;

use serde::Serialize;
use tidegate_scheduler::resources::Tier;

use super::text::{number, span, value};
use crate::cluster::{CostWindow, Limit};
use crate::question::headline::waits::WaitReview;
use crate::scenario::{PlannedAccount, PlannedPool, PlannedQuota, Scenario};
use crate::summary::{Bands, Figure, Group, Unit, WaitProfile, rate};

/// The maximum number of node kinds that are listed. A plan with more is described only by a count.
const MAX_KINDS: usize = 3;

/// A summary of a plan in a few sentences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlanVerdict {
    /// A sentence that gives the nodes, their cost, and the wait or the overload.
    pub sentence: String,
    /// Sentences on who waits: all runs, the work, the largest runs, and each size that waits long.
    pub waits: Vec<String>,
    /// A description of how much the worst pool is overloaded, or `None` if all pools keep up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<String>,
    /// Sentences on what jobs mainly wait for, and what else would shorten that wait. Empty if jobs do not wait.
    pub binds: Vec<String>,
    /// A description of the nodes that the jobs need if they keep arriving at this rate, or `None` if their work fits
    /// into the cost window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes_needed: Option<String>,
}

struct JudgedPlan<'a> {
    scenario: &'a Scenario,
    bands: &'a Bands,
}

impl PlanVerdict {
    pub(super) fn of(
        scenario: &Scenario,
        bands: &Bands,
        window: CostWindow,
        seeds: &[WaitProfile],
    ) -> PlanVerdict {
        let plan = JudgedPlan { scenario, bands };
        let overloaded = plan.worst(|pool| plan.pool_figure(pool, Figure::Overload));
        let waits = |pool: &PlannedPool| {
            Figure::WAITS_BY_LIMIT.map(|wait| plan.pool_figure(pool, wait)).iter().sum::<f64>()
        };
        let slowest = overloaded.or_else(|| plan.worst(waits));
        let needed =
            rate::nodes_needed(scenario, window, |at| plan.pool_figure(&scenario.pools[at], Figure::VmHours));
        let profile = WaitProfile::find_median(seeds.iter());
        let review = profile.as_ref().map(|waits| WaitReview { waits, today: None, targets: &[] });
        PlanVerdict {
            waits: review.map(|review| review.describe("")).unwrap_or_default(),
            sentence: plan.sentence(overloaded.is_some(), window, needed.as_deref()),
            nodes_needed: needed,
            overload: overloaded.map(|pool| plan.overload(pool, window)),
            binds: slowest.and_then(|pool| plan.binds(pool)).into_iter().collect(),
        }
    }
}

impl<'a> JudgedPlan<'a> {
    fn pool_figure(&self, pool: &PlannedPool, figure: Figure) -> f64 {
        let figures = self.bands.get(&Group::Pool(pool.name.as_str().into()));
        figures.and_then(|figures| figures.get(&figure)).map_or(0.0, |band| band.p50)
    }

    /// Returns the pool for which `of` is largest, or `None` if it is positive for no pool.
    fn worst(&self, of: impl Fn(&PlannedPool) -> f64) -> Option<&'a PlannedPool> {
        let pools = self.scenario.pools.iter().rev().filter(|pool| of(pool) > 0.0);
        pools.max_by(|one, other| of(one).total_cmp(&of(other)))
    }

    fn sentence(&self, is_overloaded: bool, window: CostWindow, needed: Option<&str>) -> String {
        let all = |figure: Figure| self.bands.get(&Group::All)?.get(&figure);
        let cost = match all(Figure::CostPerWeek).zip(all(Figure::Cost)) {
            _ if self.scenario.is_paid_for() => "paid for already".to_owned(),
            Some((cost, _)) if rate::has_rate(window, needed) => {
                format!("{}{} a week", rate::cost_prefix(cost), value(Unit::Dollars, cost.p50))
            }
            Some((_, cost)) => {
                format!("{}{}", rate::cost_prefix(cost), rate::format_total_cost(cost.p50, window))
            }
            None => format!("cost unknown (`--prices` can give that of {})", self.describe_unpriced()),
        };
        let cost = all(Figure::WorkThatNeverFits).and_then(|part| rate::no_price(part.p50)).unwrap_or(cost);
        let wait = match all(Figure::WaitP90) {
            None => "no wait was measured".to_owned(),
            Some(_) if is_overloaded => "overloaded: runs come faster than they can start".to_owned(),
            Some(wait) if wait.at_least => format!("one run of ten waits for {} or longer", span(wait.p50)),
            Some(wait) if wait.p50 < 1.0 => "nine of ten runs start at once".to_owned(),
            Some(wait) => format!("nine of ten runs start within {}", span(wait.p50)),
        };
        let never = all(Figure::NeverFit).filter(|never| never.p50 > 0.0);
        let never = never.map(|never| format!("; {} can never start", number(never.p50)));
        let missed = all(Figure::MissedDeadlines).filter(|missed| missed.p50 > 0.0);
        let missed = missed.map(|missed| format!("; {} miss their deadline", number(missed.p50)));
        format!(
            "{}, {cost}{}; {wait}{}{}.",
            self.nodes(),
            rate::if_they_go_on(needed),
            never.unwrap_or_default(),
            missed.unwrap_or_default()
        )
    }

    fn nodes(&self) -> String {
        let (offers, pools): (Vec<_>, Vec<_>) = self.scenario.pools.iter().partition(|pool| pool.is_offer);
        let rented = offers.iter().filter(|pool| self.pool_figure(pool, Figure::VmHours) > 0.0);
        let sizes =
            Vec::from_iter(BTreeSet::from_iter(rented.map(|pool| pool.size.trim_start_matches("Standard_"))));
        let serverless = match sizes.len() {
            0 => String::new(),
            1..=MAX_KINDS => format!(" of size {}", sizes.join(" and ")),
            count => format!(" of {count} sizes"),
        };
        match (offers.is_empty(), pools.is_empty()) {
            (true, _) => self.describe_pools(&pools),
            (false, true) => format!("Serverless VMs{serverless}"),
            (false, false) => format!("{} and serverless VMs{serverless}", self.describe_pools(&pools)),
        }
    }

    fn describe_pools(&self, pools: &[&PlannedPool]) -> String {
        let mut kinds: Vec<(String, u64)> = Vec::new();
        for pool in pools {
            let tier = if pool.tier == Tier::LowPriority { "low-priority " } else { "" };
            for (size, nodes) in self.scenario.limit_by_quota(pool).count_sizes() {
                let kind = format!("{tier}{}", size.trim_start_matches("Standard_"));
                match kinds.iter_mut().find(|(known, _)| *known == kind) {
                    Some((_, known)) => *known += u64::from(nodes),
                    None => kinds.push((kind, nodes.into())),
                }
            }
        }
        let up_to = if pools.iter().all(|pool| pool.min_nodes == pool.max_nodes) { "" } else { "Up to " };
        if kinds.len() > MAX_KINDS {
            let nodes: u64 = kinds.iter().map(|(_, nodes)| nodes).sum();
            return format!("{up_to}{} nodes of {} sizes", number(nodes as f64), kinds.len());
        }
        let kinds = kinds.iter().map(|(kind, nodes)| format!("{} x {kind}", number(*nodes as f64)));
        format!("{up_to}{}", kinds.collect::<Vec<_>>().join(" and "))
    }

    fn describe_unpriced(&self) -> String {
        let is_unpriced = |pool: &&PlannedPool| {
            self.scenario.size(&pool.size).and_then(|size| pool.hourly_price(size)).is_none()
                && (!pool.is_offer || self.pool_figure(pool, Figure::VmHours) > 0.0)
        };
        let mut sizes: Vec<&str> =
            self.scenario.pools.iter().filter(is_unpriced).map(|pool| &*pool.size).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes.join(", ")
    }

    fn overload(&self, pool: &PlannedPool, window: CostWindow) -> String {
        let [needed, had] =
            [Figure::NodesOfWork, Figure::MostVms].map(|figure| self.pool_figure(pool, figure));
        let why = if needed >= had {
            "so waits grow as long as jobs come like this"
        } else {
            "and loses the rest to lulls, gaps between jobs, or work done twice"
        };
        format!(
            "Pool {} is overloaded: {} of the work that came in {} still waits at the end of that time. The work would keep \
             {} nodes busy throughout; the pool had {}, {why}.",
            pool.name,
            value(Unit::Part, self.pool_figure(pool, Figure::Overload)),
            span(window.length().0 as f64 / 1000.0),
            value(Unit::Times, needed),
            number(had)
        )
    }

    fn binds(&self, pool: &PlannedPool) -> Option<String> {
        let hours = Figure::WAITS_BY_LIMIT.map(|wait| self.pool_figure(pool, wait));
        let (limit, max) =
            Limit::ALL.into_iter().zip(hours).max_by(|one, other| one.1.total_cmp(&other.1))?;
        // A mean wait of up to a second per job is only the scheduler's own latency.
        if max * 3600.0 <= self.pool_figure(pool, Figure::Jobs) {
            return None;
        }
        let nodes = format!("its limit of {} nodes (`max_instances`)", number(pool.max_nodes.into()));
        let nodes = nodes.replace(" 1 nodes", " 1 node");
        let nodes = if pool.is_paid { nodes.replace(" (`max_instances`)", "") } else { nodes };
        let nodes =
            if pool.is_offer { "the VMs that its quota and its limits allow".to_owned() } else { nodes };
        let what = match (limit, self.full_quota(pool)) {
            (Limit::Quota, None)
                if self.scenario.find_account(pool).is_some_and(PlannedAccount::has_limits) =>
            {
                "`max_vms` or a limit on cost, or else a quota that it shares with others".to_owned()
            }
            (Limit::Quota, None) if !self.scenario.run_quotas.is_empty() => "the quota of runs".to_owned(),
            (Limit::Quota, quota) => quota.unwrap_or_else(|| "a quota that it shares with others".to_owned()),
            (Limit::Capacity, None) => nodes,
            (Limit::Capacity, Some(quota)) => format!("{nodes}, and with it {quota}"),
            (Limit::Stock, _) => "the provider, which has no VM to give".to_owned(),
            (Limit::Boot, _) if pool.is_offer => {
                "the boot of its VMs, which a longer idle time would spare".to_owned()
            }
            (Limit::Boot, _) => {
                "the boot of its VMs, which `min_instances` or a longer idle time would spare".to_owned()
            }
            (Limit::Gang, _) => format!("{nodes}, of which too few are free at once for a distributed job"),
            (Limit::Fairness, _) => format!("{nodes}, of which the free ones are held for a larger job"),
        };
        let part = value(Unit::Part, max / hours.iter().sum::<f64>());
        Some(format!("In pool {}, {part} of the waiting is due to {what}.", pool.name))
    }

    /// Describes the lowest quota of `pool` that allows no further node when all the pools that it counts are at their
    /// peak. Returns `None` if there is no such quota.
    fn full_quota(&self, pool: &PlannedPool) -> Option<String> {
        let vcpu = |quota: &PlannedQuota, pool: &PlannedPool| {
            let size = self.scenario.size(&pool.size).filter(|size| quota.counts(pool, size));
            size.map_or(0.0, |size| f64::from(size.capacity.vcpu))
        };
        let is_full = |quota: &&PlannedQuota| {
            let used = self
                .scenario
                .pools
                .iter()
                .map(|pool| vcpu(quota, pool) * self.pool_figure(pool, Figure::MostVms));
            vcpu(quota, pool) > 0.0
                && used.sum::<f64>() + vcpu(quota, pool) > (quota.vcpu + quota.borrow) as f64
        };
        let quota =
            self.scenario.quotas.iter().filter(is_full).min_by_key(|quota| quota.vcpu + quota.borrow)?;
        let tier = if quota.tier == Tier::LowPriority { "low-priority " } else { "" };
        let team = quota.team.as_ref().map(|team| format!(" of team {team}")).unwrap_or_default();
        let family = quota.family.as_deref().unwrap_or("all families of the region");
        Some(format!("the quota{team} of {} {tier}vCPU for {family}", number(quota.limit() as f64)))
    }
}
