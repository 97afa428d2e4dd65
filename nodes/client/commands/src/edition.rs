//! What differs between the programs that are built from these commands: the client, and the full program.

use crate::cluster::backup::{BackupReport, BackupRestoreArgs};
use crate::server_only;
use clap::{ArgMatches, Command};
use std::ffi::OsString;
use std::fmt::Debug;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_spec::RemotePath;
use tidegate_store::BackupMedium;

/// The part of a program that needs the code of servers and agents. The default methods add nothing.
pub trait Edition {
    /// Returns what `--version` prints after the name.
    fn version(&self) -> &'static str;

    /// Replaces this process with the full program, if this is the client and one is installed behind it. Call it before
    /// anything is read or printed, because the full program starts the command again.
    fn hand_over(&self) -> Result<(), CliError> {
        Ok(())
    }

    /// Adds the edition's own commands to the definition of the program.
    fn add_commands(&self, program: Command) -> Command {
        program
    }

    /// Defines the added command `word` alone, if it is started often.
    fn define_frequent(&self, _word: &str) -> Option<Command> {
        None
    }

    /// Rewrites the arguments of the process before they are parsed.
    fn prepare_args(&self, args: Vec<OsString>) -> Vec<OsString> {
        args
    }

    /// Returns the command that `found` names, if it is an added one.
    fn parse_added(&self, _found: &ArgMatches) -> Result<Option<Box<dyn AddedCommand>>, clap::Error> {
        Ok(None)
    }

    /// Writes the directory `data` of a new controller from the backup `source`.
    fn restore(
        &self,
        _args: &BackupRestoreArgs,
        _source: &Path,
        _data: &Path,
    ) -> Result<BackupReport, CliError> {
        Err(server_only::to_error("backup restore SOURCE"))
    }

    /// Opens a backup in a datastore, with the values of the datastore's secrets by name.
    fn open_datastore(
        &self,
        _path: RemotePath,
        _secrets: Vec<(String, String)>,
    ) -> Result<Box<dyn BackupMedium>, CliError> {
        Err(server_only::to_error("backup inspect --datastore"))
    }
}

/// A parsed command that an [`Edition`] has added.
pub trait AddedCommand: Debug {
    fn run(self: Box<Self>, global: &GlobalOptions) -> Result<(), CliError>;
}
