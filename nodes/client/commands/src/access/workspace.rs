//! `tidegate workspace` lists workspaces and limits their runs and storage.

use clap::{Args, Subcommand};
use std::str::FromStr;
use tidegate_api::{Page, StorageLimitPut, WorkspaceLimits, WorkspaceView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{size, table};
use tidegate_spec::MemorySize;

#[derive(Debug, Subcommand)]
pub(crate) enum WorkspaceCommand {
    /// List workspaces with their runs and limits
    List,
    /// Limit a workspace's runs and storage
    Set(WorkspaceSetArgs),
}

impl WorkspaceCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            WorkspaceCommand::List => list(format, client),
            WorkspaceCommand::Set(set) => set.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct WorkspaceSetArgs {
    /// Name of the workspace; it is created if it does not exist
    name: String,
    /// Maximum number of active runs, counting each array element; `none` for no limit
    #[arg(long, value_name = "N|none", required_unless_present_any = ["max_open", "max_storage"])]
    max_running: Option<RunLimitArg>,
    /// Maximum number of runs that have not ended, where an array counts once; `none` for no limit
    #[arg(long, value_name = "N|none")]
    max_open: Option<RunLimitArg>,
    /// Stored size at which new runs and uploads are refused, such as 500Gi; `none` for no limit
    #[arg(long, value_name = "SIZE|none", value_parser = parse_storage_limit)]
    max_storage: Option<StorageLimitPut>,
}

fn parse_storage_limit(text: &str) -> Result<StorageLimitPut, InvalidArgument> {
    let size = (text != "none").then(|| text.parse::<MemorySize>()).transpose();
    let size =
        size.map_err(|_| InvalidArgument::Expected("a size with a unit, such as 500Gi or 2TB, or `none`"))?;
    Ok(StorageLimitPut { max_bytes: size.map(MemorySize::bytes) })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunLimitArg(Option<u32>);

impl FromStr for RunLimitArg {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<RunLimitArg, InvalidArgument> {
        match text {
            "none" => Ok(RunLimitArg(None)),
            number => match number.parse() {
                Ok(number) => Ok(RunLimitArg(Some(number))),
                Err(_) => Err(InvalidArgument::Expected("a number, or `none`")),
            },
        }
    }
}

impl WorkspaceSetArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let known = all(client)?.items.into_iter().find(|workspace| workspace.name == self.name);
        let limited =
            self.max_storage.map(|limit| client.set_storage_limit(&self.name, &limit)).transpose()?;
        let set = match limited {
            Some(workspace) if self.max_running.is_none() && self.max_open.is_none() => workspace,
            Some(_) | None => self.limit_runs(client, known.as_ref())?,
        };
        if known.is_none() {
            note(format_args!("created workspace {}, which did not exist", set.name));
        }
        if set.max_storage_bytes.is_some() && set.storage_bytes >= set.max_storage_bytes {
            note(format_args!(
                "warning: workspace {} has reached its storage limit, and takes no new runs or uploads",
                set.name
            ));
        }
        format.print(&set, |workspace| workspaces(std::slice::from_ref(workspace)))
    }

    fn limit_runs(&self, client: &Client, known: Option<&WorkspaceView>) -> Result<WorkspaceView, CliError> {
        let (max_running, max_open) = known.map_or((None, None), |known| (known.max_running, known.max_open));
        let limits = WorkspaceLimits {
            max_running: self.max_running.map_or(max_running, |limit| limit.0),
            max_open: self.max_open.map_or(max_open, |limit| limit.0),
        };
        Ok(client.set_workspace_limits(&self.name, &limits)?)
    }
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(&all(client)?, |page| workspaces(&page.items))
}

fn all(client: &Client) -> Result<Page<WorkspaceView>, CliError> {
    Ok(client.workspaces()?)
}

fn workspaces(workspaces: &[WorkspaceView]) -> String {
    let format_limit =
        |limit: Option<u32>| limit.map_or_else(|| "none".to_owned(), |limit| limit.to_string());
    let row = |workspace: &WorkspaceView| {
        [
            workspace.name.clone(),
            workspace.running.to_string(),
            format_limit(workspace.max_running),
            workspace.open.to_string(),
            format_limit(workspace.max_open),
            workspace.storage_bytes.map_or_else(|| "-".to_owned(), size),
            workspace.max_storage_bytes.map_or_else(|| "none".to_owned(), size),
        ]
    };
    table(
        ["NAME", "RUNNING", "MAX RUNNING", "OPEN", "MAX OPEN", "STORED", "MAX STORAGE"],
        workspaces.iter().map(row),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_list_renders_as_a_table() {
        let view = |name: &str, max_running, max_open| WorkspaceView {
            name: name.to_owned(),
            running: 3,
            open: 12,
            max_running,
            max_open,
            max_storage_bytes: (name == "lab").then_some(2 << 40),
            storage_bytes: (name == "lab").then_some(3 << 30),
        };
        insta::assert_snapshot!(workspaces(&[view("default", None, None), view("lab", Some(3), Some(5000))]));
    }
}
