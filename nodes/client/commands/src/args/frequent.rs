//! Parses the commands that scripts and nodes start most often, without defining all the others.
//!
//! Building clap's definition of the whole program takes longer than a submission does.

use super::reading::{add_conventions, expand_args};
use super::{Cli, CliCommand};
use crate::edition::Edition;
use crate::{metric, progress, run};
use clap::{Args, Command, Subcommand};
use std::ffi::OsString;
use tidegate_console::global_options::{GlobalOptions, command_position};

/// Defines the only command that can match `word`, or returns `None` if that is not a frequent one.
fn define(word: &str) -> Option<Command> {
    Some(match word {
        "submit" => tidegate_submit::SubmitArgs::augment_args(Command::new("submit")),
        "sbatch" => tidegate_submit::SbatchArgs::augment_args(Command::new("sbatch")),
        "as-slurm" => tidegate_slurm::SlurmToolArgs::augment_args(Command::new("as-slurm")),
        "metric" => metric::MetricArgs::augment_args(Command::new("metric")),
        "progress" => progress::ProgressArgs::augment_args(Command::new("progress")),
        "checkpoint" => Command::new("checkpoint"),
        "status" => Command::new("status"),
        // An unknown first argument may be a subcommand of `run` with the `run` omitted.
        _ if word == "run" || !CliCommand::has_subcommand(word) => {
            run::RunCommand::augment_subcommands(Command::new("run"))
        }
        _ => return None,
    })
}

/// Returns what the parser of the whole program would, or `None` to leave the line to it: for other commands, for help and for
/// all mistakes.
pub fn parse_frequent(args: &[OsString], edition: &dyn Edition) -> Option<Cli> {
    let word = args.get(command_position(args))?.to_str()?;
    let command = edition.define_frequent(word).or_else(|| define(word))?;
    let program = Command::new("tidegate").version(edition.version()).propagate_version(true);
    let program = GlobalOptions::augment_args(program).disable_help_subcommand(true);
    let mut parser = program.subcommand(add_conventions(command));
    let found = parser.try_get_matches_from_mut(expand_args(&parser, args.to_vec())).ok()?;
    Cli::from_matches(found, edition).ok()
}
