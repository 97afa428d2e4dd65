//! Gives each kind in the core's table a command. Clap cannot derive commands from a table.

use super::{KINDS, kind_named, standard};
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, FromArgMatches, Subcommand};
use std::fmt::Debug;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::OutputFormat;

/// A parsed subcommand for one kind of asset, with its arguments.
pub(crate) trait AssetAction: Debug {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError>;
}

pub(crate) type ParsedAction = Result<Box<dyn AssetAction>, clap::Error>;

/// Parses the chosen subcommand as an `Own`. Returns `None` if `Own` has no such subcommand.
pub(super) fn parse_as<Own: Subcommand + AssetAction + 'static>(
    matches: &ArgMatches,
) -> Option<ParsedAction> {
    if !Own::has_subcommand(matches.subcommand_name()?) {
        return None;
    }
    Some(parse_action::<Own>(matches))
}

pub(super) fn parse_action<Own: FromArgMatches + AssetAction + 'static>(
    matches: &ArgMatches,
) -> ParsedAction {
    Ok(Box::new(Own::from_arg_matches(matches)?))
}

#[derive(Debug)]
pub(crate) struct AssetSubcommand(Box<dyn AssetAction>);

impl AssetSubcommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        self.0.run(format, global)
    }
}

impl Subcommand for AssetSubcommand {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(
            KINDS.iter().map(|kind| kind.command().subcommand_required(true).arg_required_else_help(true)),
        )
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        AssetSubcommand::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        kind_named(name).is_some()
    }
}

impl FromArgMatches for AssetSubcommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<AssetSubcommand, clap::Error> {
        let unknown = || clap::Error::new(ErrorKind::InvalidSubcommand);
        let (name, below) = matches.subcommand().ok_or_else(unknown)?;
        let commands = kind_named(name).ok_or_else(unknown)?;
        let action = commands.parse_own(below).unwrap_or_else(|| standard::parse(commands.kind(), below))?;
        Ok(AssetSubcommand(action))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = AssetSubcommand::from_arg_matches(matches)?;
        Ok(())
    }
}
