//! Adds the commands of servers and agents to those of the client.

#[cfg(test)]
mod help_tests;
#[cfg(test)]
mod tests;

use crate::commands::controller::LocalControllerCommand;
use crate::commands::internal::{contained, inside, ranks, transfer};
use crate::commands::{ServerCommand, plan, restore};
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use std::ffi::OsString;
use std::path::Path;
use tidegate_commands::cluster::backup::{BackupReport, BackupRestoreArgs};
use tidegate_commands::edition::{AddedCommand, Edition};
use tidegate_console::error::CliError;
use tidegate_server::DatastoreMedium;
use tidegate_spec::RemotePath;
use tidegate_store::BackupMedium;

/// The command that has subcommands in both editions.
const CONTROLLER: &str = "controller";

pub(crate) struct FullEdition;

impl Edition for FullEdition {
    fn version(&self) -> &'static str {
        tidegate_front::VERSION
    }

    fn add_commands(&self, program: Command) -> Command {
        ServerCommand::augment_subcommands(program)
            .mut_subcommand(CONTROLLER, LocalControllerCommand::augment_subcommands)
    }

    fn define_frequent(&self, word: &str) -> Option<Command> {
        Some(match word {
            "contained" => contained::ContainedArgs::augment_args(Command::new("contained")),
            "transfer" => transfer::TransferArgs::augment_args(Command::new("transfer")),
            "ranks" => ranks::RanksCommand::augment_subcommands(Command::new("ranks")),
            "inside" => inside::InsideCommand::augment_subcommands(Command::new("inside")),
            _ => return None,
        })
    }

    fn prepare_args(&self, args: Vec<OsString>) -> Vec<OsString> {
        plan::escape_questions(args.into_iter())
    }

    fn parse_added(&self, found: &ArgMatches) -> Result<Option<Box<dyn AddedCommand>>, clap::Error> {
        let command = match found.subcommand() {
            Some((CONTROLLER, below)) => {
                if !below.subcommand_name().is_some_and(LocalControllerCommand::has_subcommand) {
                    return Ok(None);
                }
                ServerCommand::Controller(LocalControllerCommand::from_arg_matches(below)?)
            }
            Some((name, _)) if ServerCommand::has_subcommand(name) => ServerCommand::from_arg_matches(found)?,
            _ => return Ok(None),
        };
        Ok(Some(Box::new(command)))
    }

    fn restore(
        &self,
        args: &BackupRestoreArgs,
        source: &Path,
        data: &Path,
    ) -> Result<BackupReport, CliError> {
        restore::restore(args, source, data, self)
    }

    fn open_datastore(
        &self,
        path: RemotePath,
        secrets: Vec<(String, String)>,
    ) -> Result<Box<dyn BackupMedium>, CliError> {
        Ok(Box::new(DatastoreMedium::open_directly(path, secrets, &std::env::temp_dir())?))
    }
}
