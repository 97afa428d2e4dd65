//! Reads the command line. It accepts the usual synonyms of verbs, and a verb without its noun.

use super::{Cli, tips};
use crate::commands::plan::mark_questions;
use crate::commands::slurm_tools::SlurmToolArgs;
use crate::commands::submit::SbatchArgs;
use crate::error::CliError;
use crate::help::{self, HelpDetail};
use crate::output::note;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches};
use std::ffi::OsString;

/// Hidden aliases of a verb, for each noun that has no other use for them.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("list", &["ls"]),
    ("show", &["describe"]),
    ("delete", &["rm", "remove"]),
    ("apply", &["create", "update"]),
];

/// All commands, with the conventions that they share.
pub(crate) fn program() -> Command {
    Cli::command().mut_subcommands(|noun| {
        let is_free = |word: &&str| noun.find_subcommand(word).is_none();
        let synonyms =
            SYNONYMS.map(|(verb, words)| (verb, words.iter().copied().filter(is_free).collect::<Vec<_>>()));
        noun.mut_subcommands(|verb| {
            let own = synonyms.iter().find(|(name, _)| *name == verb.get_name());
            accepting_yes(verb.aliases(own.map(|(_, words)| words.clone()).unwrap_or_default()))
        })
    })
}

/// A script may give `--yes` to every command that deletes, also to those that never ask.
fn accepting_yes(verb: Command) -> Command {
    let deletes = ["delete", "delete-vms", "remove", "revoke", "rm"].contains(&verb.get_name());
    if !deletes || verb.get_arguments().any(|arg| arg.get_id() == "yes") {
        return verb;
    }
    verb.arg(Arg::new("yes").short('y').long("yes").action(ArgAction::SetTrue).hide(true))
}

/// The verbs that work without their noun, each with that noun.
pub(crate) fn short_forms(program: &Command) -> impl Iterator<Item = (&str, &Command)> {
    let all =
        program.get_subcommands().flat_map(|noun| noun.get_subcommands().map(|verb| (noun.get_name(), verb)));
    all.filter(|(noun, verb)| match (*noun, verb.get_name()) {
        // `tidegate delete pool small` must not delete the run `small`.
        ("run", "delete" | "set" | "move") => false,
        ("run", _) | ("user", "whoami") => true,
        _ => false,
    })
}

/// A command line, split at the last word that names a command.
pub(crate) struct TypedLine<'a> {
    pub(crate) program: &'a Command,
    pub(crate) command: &'a Command,
    /// The global options before that word, with their values.
    pub(crate) globals: Vec<&'a str>,
    pub(crate) path: Vec<&'a str>,
    pub(crate) rest: Vec<&'a str>,
}

impl<'a> TypedLine<'a> {
    /// `words` are those after the name of the program.
    pub(crate) fn read(program: &'a Command, words: &'a [String]) -> TypedLine<'a> {
        let mut command = program;
        let mut globals = Vec::new();
        let mut path = Vec::new();
        let mut words = words.iter().map(String::as_str).peekable();
        while let Some(&word) = words.peek().filter(|_| command.has_subcommands()) {
            let length = program
                .get_arguments()
                .filter(|arg| arg.is_global_set())
                .find_map(|arg| length_of(arg, word));
            if let Some(length) = length {
                globals.extend(words.by_ref().take(length));
            } else if let Some(below) = command.find_subcommand(word) {
                command = below;
                path.extend(words.next());
            } else {
                break;
            }
        }
        TypedLine { program, command, globals, path, rest: words.collect() }
    }
}

/// If `word` begins this option, the number of words that the option takes with its value.
fn length_of(option: &Arg, word: &str) -> Option<usize> {
    let after_long = || word.strip_prefix("--")?.strip_prefix(option.get_long()?);
    let after_short = || word.strip_prefix('-')?.strip_prefix(option.get_short()?);
    let value =
        after_long().filter(|value| value.is_empty() || value.starts_with('=')).or_else(after_short)?;
    Some(if value.is_empty() { 2 } else { 1 })
}

/// The index of the command among the arguments of the process. Global options may come before it, each with a value.
pub(crate) fn command_position(words: &[OsString]) -> usize {
    let mut at = 1;
    while let Some(option) = words.get(at).and_then(|word| word.to_str()).filter(|word| word.starts_with('-'))
    {
        let value_follows = option.len() == 2 || (option.starts_with("--") && !option.contains('='));
        at += if value_follows { 2 } else { 1 };
    }
    at
}

fn after_program(words: &[OsString]) -> Vec<String> {
    words.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect()
}

/// Adds the noun of a short form, and turns `NOUN help` into `help NOUN`.
pub(crate) fn completed(program: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let typed = after_program(&words);
    let line = TypedLine::read(program, &typed);
    let Some(&unknown) = line.rest.first().filter(|_| line.command.has_subcommands()) else { return words };
    let at = words.len() - line.rest.len();
    let is_meant =
        |verb: &Command| verb.get_name() == unknown || verb.get_all_aliases().any(|alias| alias == unknown);
    if unknown == "help" {
        words[1..=at].rotate_right(1);
    } else if line.path.is_empty()
        && let Some((noun, _)) = short_forms(program).find(|(_, verb)| is_meant(verb))
    {
        words.insert(at, noun.into());
    }
    words
}

/// Reads the arguments of this process. `None` if they asked for the help, which is then printed.
pub(crate) fn read() -> Result<Option<Cli>, CliError> {
    let words = mark_questions(SbatchArgs::mark(SlurmToolArgs::mark(std::env::args_os())));
    let mut parser = program();
    let parsed = parser.try_get_matches_from_mut(completed(&parser, words.clone())).and_then(|mut found| {
        Cli::from_arg_matches_mut(&mut found).map_err(|error| error.format(&mut parser))
    });
    let error = match parsed {
        Ok(cli) => return Ok(Some(cli)),
        Err(error) if error.kind() == ErrorKind::DisplayVersion => error.exit(),
        Err(error) => error,
    };
    let documented = help::documented();
    let typed = after_program(&words);
    let line = TypedLine::read(&documented, &typed);
    match error.kind() {
        ErrorKind::DisplayHelp => help::print(&help::text(line.command, HelpDetail::Brief)).map(|()| None),
        // Clap's own list of the missing commands would have the hidden ones.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            note(help::text(line.command, HelpDetail::Brief).to_string().trim_end());
            Err(CliError::Reported(2))
        }
        _ => tips::with_tip(error, &line).exit(),
    }
}
