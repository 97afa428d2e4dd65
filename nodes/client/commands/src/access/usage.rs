//! `tidegate usage` shows what the runs of each user and team have used.

mod storage;
mod totals;
mod waste;

use clap::Args;
use tidegate_api::{BookingUsageView, GroupGoodput, UsageView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::table;

/// The options that exclude `--waste` and its own options.
const OTHER_REPORTS: [&str; 4] = ["storage", "goodput", "totals", "bookings"];

#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    /// Only show this month
    #[arg(long = "period", value_name = "YYYY-MM")]
    month: Option<String>,
    /// Only count this user's runs
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show each workspace's storage, and what uses the most space
    #[arg(long, conflicts_with_all = ["month", "user"])]
    storage: bool,
    /// Show the share of time spent on useful work, by pool and team
    #[arg(long, conflicts_with = "storage")]
    goodput: bool,
    /// Add totals by team, user and GPU model
    #[arg(long, conflicts_with_all = ["storage", "goodput"])]
    totals: bool,
    /// Only show bookings, and how much of each was used
    #[arg(long, conflicts_with_all = ["user", "storage", "goodput", "totals"])]
    bookings: bool,
    /// Compare reserved with used resources, by team, user and run
    #[arg(long, conflicts_with_all = OTHER_REPORTS)]
    waste: bool,
    /// With --waste, only count this team's runs
    #[arg(long, value_name = "NAME", requires = "waste", conflicts_with_all = OTHER_REPORTS)]
    team: Option<String>,
    /// With --waste, how many runs to name [default: 10]
    #[arg(long, value_name = "N", requires = "waste", conflicts_with_all = OTHER_REPORTS)]
    limit: Option<u32>,
    /// With --waste, print CSV
    #[arg(long, requires = "waste", conflicts_with_all = OTHER_REPORTS)]
    csv: bool,
}

impl UsageArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.storage {
            return storage::show(format, client);
        }
        if self.waste {
            let report = client.report_waste(self.month, self.user, self.team, self.limit)?;
            if self.csv {
                return tidegate_console::csv::print_csv(format, waste::list_csv_rows(&report));
            }
            return format.print(&report, waste::format_tables);
        }
        if self.goodput {
            return format.print(&client.goodput(self.month, self.user)?, |report| {
                format!(
                    "{}\n\n{}",
                    goodput_table("POOL", &report.pools),
                    goodput_table("TEAM", &report.teams)
                )
            });
        }
        if self.totals {
            return totals::show(format, client.usage_by_model(self.month, self.user)?.items);
        }
        if self.bookings {
            return format
                .print(&client.list_booking_usage(self.month)?, |page| format_bookings(&page.items));
        }
        let shows_bookings = format == OutputFormat::Table && self.user.is_none();
        let bookings =
            if shows_bookings { client.list_booking_usage(self.month.clone())?.items } else { Vec::new() };
        format.print(&client.usage(self.month, self.user)?, |page| match bookings.as_slice() {
            [] => format_items(&page.items),
            bookings => format!("{}\n\n{}", format_items(&page.items), format_bookings(bookings)),
        })
    }
}

fn format_bookings(items: &[BookingUsageView]) -> String {
    let rows = items.iter().map(|item| {
        [
            item.month.clone(),
            item.workspace.clone(),
            item.booking.clone(),
            item.holder.clone(),
            format!("{:.2}", item.booked_gpu_hours),
            format!("{:.2}", item.used_gpu_hours),
            format!("{:.2}", item.booked_vcpu_hours),
            format!("{:.2}", item.used_vcpu_hours),
        ]
    });
    table(
        ["MONTH", "WORKSPACE", "BOOKING", "FOR", "GPU HOURS BOOKED", "USED", "VCPU HOURS BOOKED", "USED"],
        rows,
    )
}

fn format_items(items: &[UsageView]) -> String {
    let headings = ["MONTH", "WORKSPACE", "TEAM", "USER", "ATTEMPTS", "HOURS", "VCPU HOURS", "GPU HOURS"];
    table(headings, items.iter().map(row))
}

fn goodput_table(kind: &'static str, groups: &[GroupGoodput]) -> String {
    let rows = groups.iter().map(|GroupGoodput { workspace, name, time }| {
        let share = |seconds: f64| format!("{:.1}%", seconds / time.total_seconds * 100.0);
        [
            workspace.clone(),
            if name.is_empty() { "-".to_owned() } else { name.clone() },
            format!("{:.2}", time.total_seconds / 3600.0),
            share(time.kept_seconds),
            share(time.queue_seconds),
            share(time.start_seconds),
            share(time.lost_seconds),
            share(time.stalled_seconds),
            share(time.storing_seconds),
        ]
    });
    table(["WORKSPACE", kind, "HOURS", "GOODPUT", "QUEUED", "STARTING", "LOST", "STALLED", "STORING"], rows)
}

fn row(item: &UsageView) -> [String; 8] {
    [
        item.month.clone(),
        item.workspace.clone(),
        item.team.clone().unwrap_or_else(|| "-".to_owned()),
        item.user.clone(),
        item.attempts.to_string(),
        format!("{:.2}", item.seconds / 3600.0),
        format!("{:.2}", item.vcpu_hours),
        format!("{:.2}", item.gpu_hours),
    ]
}
