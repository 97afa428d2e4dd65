//! `tidegate share` shows how many GPUs each team and user holds, each user's share and limits, and the free capacity.

use super::quota::quota_table::format_budget;
use clap::Args;
use tidegate_api::{GpuModelView, PoolShareView, RunQuotaView, ShareView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::{table, table_without_empty};

const HEADINGS: [&str; 12] = [
    "TEAM",
    "USER",
    "GPUS",
    "GUARANTEED",
    "LIMIT",
    "RUNNING",
    "QUEUED",
    "WEIGHT",
    "SHARE",
    "NOW",
    "RECENT",
    "OTHER LIMITS",
];
const OPTIONAL: [&str; 9] =
    ["TEAM", "GPUS", "GUARANTEED", "LIMIT", "WEIGHT", "SHARE", "NOW", "RECENT", "OTHER LIMITS"];

#[derive(Debug, Args)]
pub(crate) struct ShareArgs {
    /// Only show this pool
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
}

impl ShareArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let shows_unused = self.pool.is_some();
        format.print(&client.shares(self.pool)?, |page| {
            let is_shown =
                |pool: &&PoolShareView| shows_unused || !pool.gpu_models.is_empty() || !pool.teams.is_empty();
            let pools: Vec<String> = page.items.iter().filter(is_shown).map(format_pool).collect();
            if pools.is_empty() { "no pool has GPUs or runs".to_owned() } else { pools.join("\n\n") }
        })
    }
}

fn format_pool(pool: &PoolShareView) -> String {
    let mut parts = vec![format!("pool {}, order {}", pool.pool, pool.order)];
    if !pool.gpu_models.is_empty() {
        let row = |GpuModelView { model, total, used, free }: &GpuModelView| {
            [model.clone(), total.to_string(), used.to_string(), free.to_string()]
        };
        parts.push(table(["MODEL", "GPUS", "USED", "FREE"], pool.gpu_models.iter().map(row)));
    }
    let has_teams = pool.teams.iter().any(|team| team.team.is_some());
    let mut rows = Vec::new();
    for team in &pool.teams {
        let name = team.team.as_deref().unwrap_or("-");
        rows.extend(has_teams.then(|| format_row(pool, name, "(all)", &team.share)));
        rows.extend(team.people.iter().map(|person| format_row(pool, name, &person.user, &person.share)));
    }
    if !rows.is_empty() {
        parts.push(table_without_empty(HEADINGS, rows, &OPTIONAL));
    }
    parts.join("\n\n")
}

fn format_row(pool: &PoolShareView, team: &str, user: &str, share: &ShareView) -> [String; 12] {
    let is_of_gpus =
        |quota: &RunQuotaView| quota.unit == "gpus" && quota.class.is_none() && quota.partition.is_none();
    let guarantees = share.quotas.iter().filter_map(|quota| {
        let nominal = quota.allowance.map(|allowance| allowance.nominal).filter(|nominal| *nominal > 0)?;
        Some(if is_of_gpus(quota) { nominal.to_string() } else { format!("{nominal} {}", quota.unit) })
    });
    let limit = share.quotas.iter().filter(|quota| is_of_gpus(quota)).filter_map(|quota| quota.limit).min();
    let others = share.quotas.iter().flat_map(|quota| {
        let class =
            String::from_iter(quota.partition.iter().chain(&quota.class).map(|name| format!(" in {name}")));
        let limit = quota.limit.filter(|_| !is_of_gpus(quota)).map(|limit| format!("{}/{limit}", quota.used));
        limit
            .into_iter()
            .chain(format_budget(quota))
            .map(move |amount| format!("{}{class} {amount}", quota.unit))
    });
    let percent = |fraction: f64| format!("{:.0}%", fraction * 100.0);
    let fair = share.fair_share;
    [
        Some(team.to_owned()),
        Some(user.to_owned()),
        (!pool.gpu_models.is_empty()).then(|| share.gpus.to_string()),
        Some(guarantees.collect::<Vec<_>>().join(", ")),
        limit.map(|limit| limit.to_string()),
        Some(share.running.to_string()),
        Some(share.queued.to_string()),
        fair.filter(|fair| fair.weight != 1).map(|fair| fair.weight.to_string()),
        // Show the entitlement only for those with running or queued runs, since only their shares add up to the whole
        // pool.
        fair.filter(|_| share.running + share.queued > 0).map(|fair| percent(fair.entitled)),
        fair.map(|fair| percent(fair.present)),
        fair.map(|fair| percent(fair.recent)),
        Some(others.collect::<Vec<_>>().join(", ")),
    ]
    .map(|cell| cell.filter(|cell| !cell.is_empty()).unwrap_or_else(|| "-".to_owned()))
}
