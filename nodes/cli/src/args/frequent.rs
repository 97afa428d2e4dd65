//! Parses the commands that scripts and nodes start most often, without defining all the others.
//!
//! Building clap's definition of the whole program takes longer than a submission does.

use super::reading::{add_conventions, command_position, expand_args};
use super::{Cli, CliCommand};
#[cfg(feature = "server")]
use crate::commands::internal::{contained, inside, ranks, transfer};
use crate::commands::{metric, progress, run, slurm_tools, submit};
use crate::global_options::GlobalOptions;
use clap::{Args, Command, FromArgMatches, Subcommand};
use std::ffi::OsString;

/// Defines the only command that can match `word`, or returns `None` if that is not a frequent one.
fn define(word: &str) -> Option<Command> {
    Some(match word {
        "submit" => submit::SubmitArgs::augment_args(Command::new("submit")),
        "sbatch" => submit::SbatchArgs::augment_args(Command::new("sbatch")),
        "as-slurm" => slurm_tools::SlurmToolArgs::augment_args(Command::new("as-slurm")),
        "metric" => metric::MetricArgs::augment_args(Command::new("metric")),
        "progress" => progress::ProgressArgs::augment_args(Command::new("progress")),
        "checkpoint" => Command::new("checkpoint"),
        "status" => Command::new("status"),
        #[cfg(feature = "server")]
        "contained" => contained::ContainedArgs::augment_args(Command::new("contained")),
        #[cfg(feature = "server")]
        "transfer" => transfer::TransferArgs::augment_args(Command::new("transfer")),
        #[cfg(feature = "server")]
        "ranks" => ranks::RanksCommand::augment_subcommands(Command::new("ranks")),
        #[cfg(feature = "server")]
        "inside" => inside::InsideCommand::augment_subcommands(Command::new("inside")),
        // An unknown first argument may be a subcommand of `run` with the `run` omitted.
        _ if word == "run" || !CliCommand::has_subcommand(word) => {
            run::RunCommand::augment_subcommands(Command::new("run"))
        }
        _ => return None,
    })
}

/// Returns what the parser of the whole program would, or `None` to leave the line to it: for other commands, for help and for
/// all mistakes.
pub(crate) fn parse_frequent(args: &[OsString]) -> Option<Cli> {
    let command = define(args.get(command_position(args))?.to_str()?)?;
    let program = Command::new("tidegate").version(env!("BUILD_VERSION")).propagate_version(true);
    let program = GlobalOptions::augment_args(program).disable_help_subcommand(true);
    let mut parser = program.subcommand(add_conventions(command));
    let mut found = parser.try_get_matches_from_mut(expand_args(&parser, args.to_vec())).ok()?;
    Cli::from_arg_matches_mut(&mut found).ok()
}
