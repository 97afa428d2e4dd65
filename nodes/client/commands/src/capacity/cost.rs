//! `tidegate cost` shows what rented VMs have cost.

use clap::Args;
use tidegate_api::{CostReport, CostRow, CostView, SpendingView};
pub(crate) use tidegate_api::{describe_spent_budget, format_dollars as dollars};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_cost::has_no_price;
use tidegate_console::table::table;
use tidegate_types::ids::DEFAULT_WORKSPACE;

#[derive(Debug, Args)]
pub(crate) struct CostArgs {
    /// How to group the costs
    #[arg(long, default_value = "pool", value_parser = ["pool", "provider", "team", "user", "run", "day", "experiment"])]
    by: String,
    /// A year, month or day, such as 2027-03; days such as 2027-03-01..2027-03-07; or `all` [default: this month]
    #[arg(long)]
    period: Option<String>,
    /// Maximum number of rows, most expensive first
    #[arg(long, default_value_t = 100, value_name = "N")]
    limit: usize,
}

impl CostArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let report = client.costs(&self.by, self.period, self.limit)?;
        if report.omitted > 0 {
            note(format_args!("{} more rows count in the total; --limit shows them", report.omitted));
        }
        if report.items.is_empty() {
            note(
                "no VM was rented from a cloud in that time; imitated VMs and joined machines cost nothing here",
            );
        }
        if report.items.iter().any(|row| has_no_price(&row.cost)) {
            note(
                "warning: VMs without a price count as $0 in the total; give their provider a `prices` file",
            );
        }
        format.print(&report, |report| cost_table(&self.by, report))
    }
}

fn cost_table(by: &str, report: &CostReport) -> String {
    let row = |name: String, cost: &CostView| {
        let digits = if report.total.total < 10.0 { 4 } else { 2 };
        let amount = |amount: f64| {
            if has_no_price(cost) { "no price".to_owned() } else { format!("${amount:.digits$}") }
        };
        let [work, lost, boot, idle, total] =
            [cost.work, cost.lost, cost.boot, cost.idle, cost.total].map(amount);
        [name, format!("{:.2}", cost.vm_seconds / 3600.0), work, lost, boot, idle, total]
    };
    let name = |CostRow { workspace, name, .. }: &CostRow| {
        let of = workspace.as_ref().filter(|of| *of != DEFAULT_WORKSPACE).map(|of| format!("{of}/"));
        format!("{}{}", of.unwrap_or_default(), if name.is_empty() { "(none)" } else { name })
    };
    let rows = report.items.iter().map(|item| row(name(item), &item.cost));
    let total = row(format!("total ({})", report.period), &report.total);
    let mut text =
        table([&by.to_uppercase(), "VM HOURS", "WORK", "LOST", "BOOT", "IDLE", "TOTAL"], rows.chain([total]));

    let waste = report.total.describe_waste().map(|waste| format!("Spent {waste}."));
    let savings = report.total.describe_savings().map(|savings| format!("Saved {savings}."));
    let summary: String = waste.into_iter().chain(savings).map(|line| line + "\n").collect();
    if !summary.is_empty() {
        text = format!("{}\n\n{summary}", text.trim_end());
    }
    text
}

/// Formats the spending per hour and the spending of this month, each with its limit.
pub(super) fn format_spending(view: &SpendingView) -> [String; 2] {
    let of = |(spent, limit): (f64, Option<f64>)| {
        dollars(spent) + &limit.map(|limit| format!(" of {}", dollars(limit))).unwrap_or_default()
    };
    [of((view.hourly_cost, view.max_hourly_cost)), of((view.monthly_cost, view.max_monthly_cost))]
}
