//! `tidegate usage` shows what the runs of each user and team have used.

use crate::error::CliError;
use crate::output::OutputFormat;
use crate::table::table;
use clap::Args;
use tidegate_api::UsageView;
use tidegate_client::Client;

const EXAMPLES: &str = "\
Examples:
  tidegate usage                        all months that are remembered, in all workspaces that you may see
  tidegate usage --month 2027-03 --workspace vision
  tidegate usage --user ann -o json

An attempt counts from when it was placed on its node until it ended, with the vCPU and GPUs that it
reserved: those of the whole node if it asked for no part. Months are in UTC.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UsageArgs {
    /// Only this month
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<String>,
    /// Only runs of this user
    #[arg(long, value_name = "NAME", alias = "owner")]
    user: Option<String>,
}

impl UsageArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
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
