//! Reads the command line. It accepts the usual synonyms of verbs, and a verb without its noun.

use super::frequent::parse_frequent;
use super::{Cli, ClientLine, tips};
use crate::edition::Edition;
use crate::help::{self, HelpDetail};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, CommandFactory};
use std::ffi::OsString;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_slurm::SlurmToolArgs;
use tidegate_submit::SbatchArgs;

/// Hidden aliases of subcommands such as `list`. An alias is added only where no subcommand already has its name.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("list", &["ls"]),
    ("show", &["describe"]),
    ("delete", &["rm", "remove"]),
    ("apply", &["create", "update"]),
];

/// Builds the clap definition of all commands.
pub fn program(edition: &dyn Edition) -> Command {
    edition.add_commands(ClientLine::command().version(edition.version())).mut_subcommands(add_conventions)
}

/// Adds the conventions that all commands share: the aliases of verbs, and `--yes`.
pub(super) fn add_conventions(noun: Command) -> Command {
    let is_free = |alias: &&str| noun.find_subcommand(alias).is_none();
    let synonyms =
        SYNONYMS.map(|(verb, aliases)| (verb, aliases.iter().copied().filter(is_free).collect::<Vec<_>>()));
    noun.mut_subcommands(|verb| {
        let own = synonyms.iter().find(|(name, _)| *name == verb.get_name());
        add_yes_flag(verb.aliases(own.map(|(_, aliases)| aliases.clone()).unwrap_or_default()))
    })
}

/// Adds a hidden `--yes` flag to `verb` if it deletes something and has none. A script may pass `--yes` to every
/// command that deletes, even to those that never prompt.
fn add_yes_flag(verb: Command) -> Command {
    let deletes = ["delete", "delete-vms", "remove", "revoke", "rm"].contains(&verb.get_name());
    if !deletes || verb.get_arguments().any(|arg| arg.get_id() == "yes") {
        return verb;
    }
    verb.arg(Arg::new("yes").short('y').long("yes").action(ArgAction::SetTrue).hide(true))
}

/// Returns the verbs that work without their noun, each with that noun.
pub(crate) fn short_forms(program: &Command) -> impl Iterator<Item = (&str, &Command)> {
    let all =
        program.get_subcommands().flat_map(|noun| noun.get_subcommands().map(|verb| (noun.get_name(), verb)));
    all.filter(|(noun, verb)| match (*noun, verb.get_name()) {
        // These verbs have no short form, because `tidegate delete pool small` must not delete the run `small`.
        ("run", "delete" | "set" | "move") => false,
        ("run", _) | ("user", "whoami") => true,
        _ => false,
    })
}

/// A command line, split at the last argument that names a subcommand.
pub struct TypedLine<'a> {
    pub(crate) program: &'a Command,
    pub(crate) command: &'a Command,
    /// The global options that precede the last subcommand, with their values.
    pub(crate) globals: Vec<&'a str>,
    pub(crate) path: Vec<&'a str>,
    pub(crate) rest: Vec<&'a str>,
}

impl<'a> TypedLine<'a> {
    /// Splits `args` into global options, the command's path and the rest. `args` must not include the name of the
    /// program.
    pub fn read(program: &'a Command, args: &'a [String]) -> TypedLine<'a> {
        let mut command = program;
        let mut globals = Vec::new();
        let mut path = Vec::new();
        let mut args = args.iter().map(String::as_str).peekable();
        while let Some(&subcommand) = args.peek().filter(|_| command.has_subcommands()) {
            let length = program
                .get_arguments()
                .filter(|arg| arg.is_global_set())
                .find_map(|arg| count_option_args(arg, subcommand));
            if let Some(length) = length {
                globals.extend(args.by_ref().take(length));
            } else if let Some(below) = command.find_subcommand(subcommand) {
                command = below;
                path.extend(args.next());
            } else {
                break;
            }
        }
        TypedLine { program, command, globals, path, rest: args.collect() }
    }
}

/// Returns the number of arguments that `option` occupies together with its value, or `None` if `arg` does not start
/// that option.
fn count_option_args(option: &Arg, arg: &str) -> Option<usize> {
    let after_long = || arg.strip_prefix("--")?.strip_prefix(option.get_long()?);
    let after_short = || arg.strip_prefix('-')?.strip_prefix(option.get_short()?);
    let value =
        after_long().filter(|value| value.is_empty() || value.starts_with('=')).or_else(after_short)?;
    Some(if value.is_empty() { 2 } else { 1 })
}

fn after_program(args: &[OsString]) -> Vec<String> {
    args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect()
}

/// Rewrites the abbreviations in `args` that clap cannot express.
pub fn expand_args(program: &Command, args: Vec<OsString>) -> Vec<OsString> {
    expand_ls(program, expand_noun(program, args))
}

/// Adds the noun of a short form, and turns `NOUN help` into `help NOUN`.
fn expand_noun(program: &Command, mut args: Vec<OsString>) -> Vec<OsString> {
    let typed = after_program(&args);
    let line = TypedLine::read(program, &typed);
    let Some(&unknown) = line.rest.first().filter(|_| line.command.has_subcommands()) else { return args };
    let at = args.len() - line.rest.len();
    let is_meant =
        |verb: &Command| verb.get_name() == unknown || verb.get_all_aliases().any(|alias| alias == unknown);
    if unknown == "help" {
        args[1..=at].rotate_right(1);
    } else if line.path.is_empty()
        && let Some((noun, _)) = short_forms(program).find(|(_, verb)| is_meant(verb))
    {
        args.insert(at, noun.into());
    }
    args
}

/// Turns `run ls` into `run list` if it names no run, since `ls` lists the resources of every other noun.
fn expand_ls(program: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let typed = after_program(&args);
    let line = TypedLine::read(program, &typed);
    if line.path != ["run", "ls"] {
        return args;
    }
    let mut as_list = args.clone();
    as_list[args.len() - line.rest.len() - 1] = "list".into();
    match program.clone().try_get_matches_from(&as_list) {
        // A name is an unknown argument for `list`. Any other error is about one of its options.
        Err(error) if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::DisplayHelp) => args,
        _ => as_list,
    }
}

/// Parses the arguments of this process. Returns `None` if they requested the help, which is then printed.
pub(crate) fn read(edition: &dyn Edition) -> Result<Option<Cli>, CliError> {
    let args = SbatchArgs::prepare_args(SlurmToolArgs::prepare_args(std::env::args_os()));
    let args = edition.prepare_args(args.collect());
    if let Some(cli) = parse_frequent(&args, edition) {
        return Ok(Some(cli));
    }
    let mut parser = program(edition);
    let parsed = parser
        .try_get_matches_from_mut(expand_args(&parser, args.clone()))
        .and_then(|found| Cli::from_matches(found, edition).map_err(|error| error.format(&mut parser)));
    let error = match parsed {
        Ok(cli) => return Ok(Some(cli)),
        Err(error) => error,
    };
    // The full program knows more commands, and lists them in its help and its tips.
    edition.hand_over()?;
    if error.kind() == ErrorKind::DisplayVersion {
        error.exit();
    }
    let documented = help::build_documented(edition);
    let typed = after_program(&args);
    let line = TypedLine::read(&documented, &typed);
    crate::server_only::reject(&line)?;
    match error.kind() {
        ErrorKind::DisplayHelp => help::print(&help::text(line.command, HelpDetail::Brief)).map(|()| None),
        // Print our own help, because clap's list of subcommands would include the hidden ones.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            note(help::text(line.command, HelpDetail::Brief).to_string().trim_end());
            Err(CliError::Reported(2))
        }
        _ if tidegate_console::error::json::is_requested() => {
            let text = tips::with_tip(error, &line).to_string();
            Err(CliError::Usage(text.trim_start_matches("error: ").trim_end().to_owned()))
        }
        _ => tips::with_tip(error, &line).exit(),
    }
}
