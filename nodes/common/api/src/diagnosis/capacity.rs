//! Finds pools that get no nodes, providers that fail, and limits that are reached.

use super::Severity::{Failed, Warning};
use super::checks::Examination;
use super::{CLUSTER, ConditionView};
use crate::{CostView, PoolView, QuotaView, SpendingView, format_count, format_dollars, format_size};

/// The share of a month's cost, and the amount in US dollars, from which money spent without work is reported.
const WASTED_SHARE: f64 = 0.25;
const WASTED_DOLLARS: f64 = 1.0;

/// Returns the end of a sentence about a pool or a provider, if it has reached its monthly spending limit.
pub fn describe_spent_budget(spending: &SpendingView) -> Option<String> {
    let limit = spending.max_monthly_cost.filter(|limit| spending.monthly_cost >= *limit)?;
    Some(format!("has spent its {} of this month, so no run starts there", format_dollars(limit)))
}

/// Returns a condition if the workspace `name` stores as many bytes as its `limit`.
pub fn report_full_workspace(name: &str, stored: u64, limit: u64) -> Option<ConditionView> {
    if stored < limit {
        return None;
    }
    let text = format!(
        "workspace {name} stores {} with a limit of {}, so it takes no new runs",
        format_size(stored),
        format_size(limit)
    );
    let remedy =
        format!("see `tidegate usage --storage`, or run `tidegate workspace set {name} --max-storage SIZE`");
    Some(ConditionView::new("workspaces.full", name, Warning, text, remedy))
}

impl Examination<'_> {
    pub(super) fn check_capacity(&mut self) {
        self.check_providers();
        if self.cluster.standby {
            let mend = "`tidegate backup restore --take-over`";
            return self.add(
                "pools.standby",
                CLUSTER,
                Warning,
                "the cluster was restored, so no run starts",
                mend,
            );
        }
        if self.cluster.draining {
            self.add(
                "pools.drained",
                CLUSTER,
                Warning,
                "the cluster is drained, so no run starts",
                "`tidegate resume`",
            );
        }
        self.cluster.pools.iter().for_each(|pool| self.check_pool(pool));
    }

    fn check_providers(&mut self) {
        for provider in &self.cluster.providers {
            let name = &provider.name;
            if let Some(problem) = &provider.problem {
                self.add(
                    "providers.failing",
                    name,
                    Failed,
                    format!("{name}: {problem}"),
                    format!("`tidegate provider check {name}`"),
                );
            }
            if let Some(spent) = describe_spent_budget(&provider.spending) {
                self.add(
                    "providers.spent",
                    name,
                    Failed,
                    format!("{name} {spent}"),
                    "raise `max_monthly_cost` in the controllers' files, and restart them",
                );
            }
            if provider.lacks_limit {
                self.add(
                    "providers.no-limit",
                    name,
                    Failed,
                    format!("{name} has no spending limit"),
                    "set `max_monthly_cost` in the controllers' files to an amount, or to \"none\", and restart them",
                );
            }
            let is_wasteful =
                |cost: &CostView| cost.without_work >= WASTED_DOLLARS.max(WASTED_SHARE * cost.total);
            if let Some(waste) = provider.cost.filter(is_wasteful).and_then(|cost| cost.describe_waste()) {
                self.add(
                    "providers.waste",
                    name,
                    Warning,
                    format!("this month, {name} has spent {waste}"),
                    "`tidegate cost` shows the pools; shorten their idle time, repair their boots, or let runs save more often",
                );
            }
        }
    }

    fn check_pool(&mut self, pool: &PoolView) {
        let (option, of) = match pool.workspace.as_str() {
            "default" => Default::default(),
            other => (format!(" --workspace {other}"), format!(" of workspace {other}")),
        };
        let name = pool.name.clone() + &option;
        let subject = format!("pool {}{of}", pool.name);
        let found = self.findings.len();
        let explain = format!("`tidegate run explain RUN{option}` says what would start a run of it");
        if let Some(why) =
            pool.last_failure.as_ref().filter(|_| pool.boot_failures > 0 && pool.queued_elements > 0)
        {
            self.add("pools.no-boot", &subject, Failed, format!("{subject} gets no node: {why}"), &explain);
        }
        let binds = |quota: &&QuotaView| {
            (&quota.region, &quota.tier, &quota.team) == (&pool.location, &pool.tier, &None)
                && quota.family.as_ref().is_none_or(|family| *family == pool.family)
                && quota.workspace.as_ref().is_none_or(|workspace| *workspace == pool.workspace)
        };
        let limit = self.cluster.quotas.iter().filter(binds).filter_map(|quota| quota.limit).min();
        if let Some(limit) = limit.filter(|limit| *limit < pool.vcpu.into() && pool.provider != "static") {
            let text =
                format!("{subject} can have no node: each has {} vCPU, and its quota is {limit}", pool.vcpu);
            let result = if pool.queued_elements > 0 { Failed } else { Warning };
            self.add("pools.no-quota", &subject, result, text, "see `tidegate quota list`; `tidegate quota set` raises a quota, and a cloud its own on request");
        }
        if pool.drained.is_some() && pool.open_runs > 0 {
            let text = format!(
                "{subject} is drained, and has {}",
                format_count(pool.open_runs as usize, "open run")
            );
            self.add("pools.drained", &subject, Warning, text, format!("`tidegate pool resume {name}`"));
        }
        if let Some(spent) = pool.rental.as_ref().and_then(|rental| describe_spent_budget(&rental.spending)) {
            self.add(
                "pools.spent",
                &subject,
                Failed,
                format!("{subject} {spent}"),
                "raise `max_monthly_cost` in its file, and `tidegate pool apply` it",
            );
        }
        let has_nodes = pool.nodes.coming + pool.nodes.idle + pool.nodes.running > 0;
        if self.findings.len() == found && pool.queued_elements > 0 && !has_nodes && !self.cluster.draining {
            self.add(
                "pools.no-node",
                &subject,
                Failed,
                format!("{subject} has waiting runs, and no usable node is there or coming"),
                explain,
            );
        }
    }
}
