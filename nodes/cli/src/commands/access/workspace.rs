//! `tidegate workspace` lists workspaces and limits their runs.

use crate::error::CliError;
use crate::invalid_argument::InvalidArgument;
use crate::output::OutputFormat;
use crate::table::table;
use clap::{Args, Subcommand};
use std::str::FromStr;
use tidegate_api::{Page, WorkspaceLimits, WorkspaceView};
use tidegate_client::Client;

#[derive(Debug, Subcommand)]
pub(crate) enum WorkspaceCommand {
    /// List workspaces with their runs and limits
    List,
    /// Limit how many runs a workspace can have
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
    /// Maximum number of array elements and single runs on nodes; `none` for no limit
    #[arg(long, value_name = "N|none", required_unless_present = "max_open")]
    max_running: Option<RunLimitArg>,
    /// Maximum number of runs that have not ended, where an array counts once; `none` for no limit
    #[arg(long, value_name = "N|none")]
    max_open: Option<RunLimitArg>,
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
        let (max_running, max_open) = known.map_or((None, None), |known| (known.max_running, known.max_open));
        let limits = WorkspaceLimits {
            max_running: self.max_running.map_or(max_running, |most| most.0),
            max_open: self.max_open.map_or(max_open, |most| most.0),
        };
        let set = client.set_workspace_limits(&self.name, &limits)?;
        format.print(&set, |workspace| workspaces(std::slice::from_ref(workspace)))
    }
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(&all(client)?, |page| workspaces(&page.items))
}

fn all(client: &Client) -> Result<Page<WorkspaceView>, CliError> {
    Ok(client.workspaces()?)
}

fn workspaces(workspaces: &[WorkspaceView]) -> String {
    let most = |limit: Option<u32>| limit.map_or_else(|| "none".to_owned(), |limit| limit.to_string());
    let row = |workspace: &WorkspaceView| {
        [
            workspace.name.clone(),
            workspace.running.to_string(),
            most(workspace.max_running),
            workspace.open.to_string(),
            most(workspace.max_open),
        ]
    };
    table(["NAME", "RUNNING", "MAX RUNNING", "OPEN", "MAX OPEN"], workspaces.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_table() {
        let view = |name: &str, max_running, max_open| WorkspaceView {
            name: name.to_owned(),
            running: 3,
            open: 12,
            max_running,
            max_open,
        };
        insta::assert_snapshot!(workspaces(&[view("default", None, None), view("lab", Some(3), Some(5000))]));
    }
}
