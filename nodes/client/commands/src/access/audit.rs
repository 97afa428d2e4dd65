//! `tidegate audit` lists changes, sign-ins and refused requests.

use clap::Args;
use tidegate_api::AuditEntry;
use tidegate_client::{AuditSelection, Client};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::paging::note_next_page;
use tidegate_console::table::table;

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// Only list this action, or those with this prefix, such as `run` or `pool`
    #[arg(long)]
    action: Option<String>,
    /// Only list changes by this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Maximum number of entries to list
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,
    /// Continue from the `next_cursor` of the previous page
    #[arg(long)]
    cursor: Option<String>,
}

impl AuditArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let AuditArgs { action, user, limit, cursor } = self;
        let has_action = action.is_some();
        let page = client.audit(AuditSelection { action, user, limit, cursor })?;
        format.print(&page, |page| {
            table(["TIME", "USER", "FROM", "ACTION", "WORKSPACE", "TARGET"], page.items.iter().map(row))
        })?;
        if format == OutputFormat::Table {
            if has_action && page.items.is_empty() {
                note(
                    "no entry matches; `--action` takes a whole action, such as `user.sign-in`, or its first part, such as `user`",
                );
            }
            note_next_page(&page.next_cursor);
        }
        Ok(())
    }
}

fn row(entry: &AuditEntry) -> [String; 6] {
    [
        entry.at.as_ref().map(|at| at.0.clone()).unwrap_or_default(),
        if entry.user.is_empty() { "-".to_owned() } else { entry.user.clone() },
        entry.from.clone(),
        entry.action.clone(),
        entry.workspace.clone().unwrap_or_else(|| "-".to_owned()),
        entry.target.clone(),
    ]
}
