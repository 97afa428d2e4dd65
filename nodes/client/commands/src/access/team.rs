//! `tidegate team` lists teams, and changes their members.

use clap::{Args, Subcommand};
use tidegate_api::{TeamPut, TeamView, format_dollars};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table_without_empty;
use tidegate_spec::HourlyPrice;

#[derive(Debug, Subcommand)]
pub(crate) enum TeamCommand {
    /// Create a team, or change its members or its bounds on VMs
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
    /// Most that one instance of a serverless run may cost, in US dollars an hour, or `none`
    #[arg(long, value_name = "DOLLARS", value_parser = parse_max_price)]
    max_price: Option<f64>,
    /// Only VM sizes that serverless runs may use, or `any`
    #[arg(long, value_name = "SIZE", num_args = 1.., value_delimiter = ',')]
    vm_sizes: Vec<String>,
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
            TeamCommand::Set(TeamSetArgs {
                name,
                add,
                remove,
                default_for,
                closed,
                open,
                max_price,
                vm_sizes,
            }) => {
                let vm_sizes = match &vm_sizes[..] {
                    [] => None,
                    [word] if word == "any" => Some(Vec::new()),
                    _ => Some(vm_sizes),
                };
                let team = client.set_team(
                    &name,
                    &TeamPut {
                        add,
                        remove,
                        default_for,
                        closed: (closed || open).then_some(closed),
                        max_price,
                        vm_sizes,
                    },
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

/// Parses a price, where 0 stands for none.
fn parse_max_price(text: &str) -> Result<f64, InvalidArgument> {
    let price = if text == "none" { Some(0.0) } else { HourlyPrice::parse(text).map(HourlyPrice::dollars) };
    price.ok_or(InvalidArgument::Expected("US dollars an hour above 0, such as 1.50, or `none`"))
}

fn format_teams(teams: &[TeamView]) -> String {
    let row = |team: &TeamView| {
        let mark = |user: &String| {
            if team.default_for.contains(user) { format!("{user} (default)") } else { user.clone() }
        };
        let members = Vec::from_iter(team.members.iter().map(mark));
        let members = if members.is_empty() { "-".to_owned() } else { members.join(", ") };
        let price = team.max_price.map_or_else(|| "-".to_owned(), format_dollars);
        let sizes = if team.vm_sizes.is_empty() { "-".to_owned() } else { team.vm_sizes.join(", ") };
        [team.name.clone(), if team.closed { "closed" } else { "open" }.to_owned(), price, sizes, members]
    };
    let headings = ["NAME", "ACCESS", "MAX PRICE", "VM SIZES", "MEMBERS"];
    table_without_empty(headings, teams.iter().map(row).collect(), &["MAX PRICE", "VM SIZES"])
}
