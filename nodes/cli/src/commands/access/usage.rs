//! `tidegate usage` shows what the runs of each user and team have used.

mod storage;

use crate::error::CliError;
use crate::output::OutputFormat;
use crate::table::table;
use clap::Args;
use tidegate_api::UsageView;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    /// Only show this month
    #[arg(long = "period", alias = "month", value_name = "YYYY-MM")]
    month: Option<String>,
    /// Only runs of this user
    #[arg(long, value_name = "NAME", alias = "owner")]
    user: Option<String>,
    /// Show what each workspace stores, and what takes the most room
    #[arg(long, conflicts_with_all = ["month", "user"])]
    storage: bool,
}

impl UsageArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.storage {
            return storage::show(format, client);
        }
        let page = client.usage(self.month, self.user)?;
        format.print(&page, |page| {
            let headings =
                ["MONTH", "WORKSPACE", "TEAM", "USER", "ATTEMPTS", "HOURS", "VCPU HOURS", "GPU HOURS"];
            table(headings, page.items.iter().map(row))
        })
    }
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
