//! `tidegate team` lists teams, and changes their members.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::table::table;
use clap::{Args, Subcommand};
use tidegate_api::{TeamPut, TeamView};
use tidegate_client::Client;

#[derive(Debug, Subcommand)]
pub(crate) enum TeamCommand {
    /// Create a team, or change its members
    Set(TeamSetArgs),
    /// Choose the team that your runs belong to by default
    Default {
        /// Name of one of your teams
        name: String,
    },
    /// List teams with their members
    List,
    /// Delete teams, but keep their quota
    Delete(TeamDeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TeamSetArgs {
    /// Name of the team
    name: String,
    /// Users to add to the team
    #[arg(long, value_name = "USER", num_args = 1.., value_delimiter = ',')]
    add: Vec<String>,
    /// Users to remove from the team
    #[arg(long, value_name = "USER", num_args = 1.., value_delimiter = ',')]
    remove: Vec<String>,
    /// Members whose runs belong to this team by default
    #[arg(long, value_name = "USER", num_args = 1.., value_delimiter = ',')]
    default_for: Vec<String>,
    /// Let only members and operators submit runs for the team
    #[arg(long, conflicts_with = "open")]
    closed: bool,
    /// Also let users without a team submit runs for it
    #[arg(long)]
    open: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TeamDeleteArgs {
    /// Names of the teams
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl TeamCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            TeamCommand::Set(TeamSetArgs { name, add, remove, default_for, closed, open }) => {
                let team = client.set_team(
                    &name,
                    &TeamPut { add, remove, default_for, closed: (closed || open).then_some(closed) },
                )?;
                format.print(&team, |team| format_teams(std::slice::from_ref(team)))?;
                team.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
                Ok(())
            }
            TeamCommand::Default { name } => format.print(&client.choose_default_team(&name)?, |team| {
                format!("your runs now belong to team {}, unless they have `--team`", team.name)
            }),
            TeamCommand::List => format.print(&client.teams()?, |page| format_teams(&page.items)),
            TeamCommand::Delete(TeamDeleteArgs { names }) => {
                format.delete_each(&names, Some(client), |name| {
                    client.delete_team(name)?;
                    note(format_args!("team {name} is deleted; its quota stays until you set it to `none`"));
                    Ok(())
                })
            }
        }
    }
}

fn format_teams(teams: &[TeamView]) -> String {
    let row = |team: &TeamView| {
        let mark = |user: &String| {
            if team.default_for.contains(user) { format!("{user} (default)") } else { user.clone() }
        };
        let members = Vec::from_iter(team.members.iter().map(mark));
        let members = if members.is_empty() { "-".to_owned() } else { members.join(", ") };
        [team.name.clone(), if team.closed { "closed" } else { "open" }.to_owned(), members]
    };
    table(["NAME", "ACCESS", "MEMBERS"], teams.iter().map(row))
}
