//! Finds out what a refused command line was meant to do. Clap's own tips go by spelling alone, and name hidden commands.

use super::other_tools::{COMMANDS, LAUNCHERS, OPTIONS, PREFIXES};
use super::{TypedLine, short_forms};
use crate::help::{full_name, help_command, listed_commands, pages};
use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::path::Path;
use tidegate_console::printable;
use tidegate_os::search_path::find_program;
use tidegate_spec::{is_batch_script, nearest, read_file, read_keys};

/// Replaces clap's tips by our own.
pub fn with_tip(mut error: clap::Error, line: &TypedLine<'_>) -> clap::Error {
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::Suggested] {
        error.remove(kind);
    }
    // Replace the usage line, in which clap shows its suggested option as if it were required.
    if error.kind() == ErrorKind::UnknownArgument {
        error.insert(ContextKind::Usage, ContextValue::StyledStr(line.command.clone().render_usage()));
    }
    if let Some(tip) = tip(&error, line) {
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![printable::lines(&tip).into_owned().into()]),
        );
    }
    error
}

fn tip(error: &clap::Error, line: &TypedLine<'_>) -> Option<String> {
    if line.command.has_subcommands() && !line.rest.is_empty() && error.kind() != ErrorKind::InvalidValue {
        return Some(for_unknown_command(line));
    }
    if let Some(args) = line.with_separator(&line.path, &line.rest) {
        return Some(format!("put `--` before the command to run: `{}`", line.format_command(&args)));
    }
    let refused = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let refused = refused.split([' ', '=']).next().unwrap_or_default();
    let example = || first_example(line.command).map(|example| format!("for example: `{example}`"));
    match error.kind() {
        ErrorKind::UnknownArgument if refused.starts_with('-') => {
            Some(for_unknown_option(line.command, refused))
        }
        ErrorKind::UnknownArgument => line.guess_command(&line.args()).map(did_you_mean).or_else(example),
        ErrorKind::MissingRequiredArgument => example(),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => advice_for(line.command, refused),
        _ => None,
    }
}

fn first_example(command: &Command) -> Option<String> {
    let (examples, _) = pages::examples_and_notes(command);
    examples.first()?.split("  ").next().map(str::to_owned)
}

fn did_you_mean(command: impl std::fmt::Display) -> String {
    format!("did you mean `{command}`?")
}

fn shown_options(command: &Command) -> impl Iterator<Item = &str> {
    command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(clap::Arg::get_long)
}

fn advice_for(command: &Command, option: &str) -> Option<String> {
    let (.., advice) = OPTIONS.iter().find(|(theirs, ours, _)| {
        theirs.split(' ').any(|known| known == option)
            && shown_options(command).chain([full_name(command)]).any(|name| name == *ours)
    })?;
    Some((*advice).to_owned())
}

fn for_unknown_option(command: &Command, option: &str) -> String {
    advice_for(command, option)
        .or_else(|| {
            misspelt(option.strip_prefix("--")?, shown_options(command))
                .map(|long| did_you_mean(format!("--{long}")))
        })
        .unwrap_or_else(|| format!("`{}` lists the options", help_command(command)))
}

/// Returns the name in `known` of which `arg` is probably a misspelling. Short words are similar to many others, so the
/// first letter must be right.
fn misspelt<'a>(arg: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest(arg, known.filter(|name| name.chars().next() == arg.chars().next()))
}

pub(crate) fn for_unknown_command(line: &TypedLine<'_>) -> String {
    let unknown = line.rest.first().copied().unwrap_or_default();
    if let Some(tip) = line.rest.iter().find_map(|arg| for_skypilot_task(line, arg)) {
        return tip;
    }
    let similar = || {
        let short = short_forms(line.command).map(|(_, verb)| verb);
        // If the next argument is a known verb, the unknown command is a noun, so suggest only nouns that have that
        // verb.
        let has_verb = |noun: &Command, verb: &str| noun.find_subcommand(verb).is_some();
        let verb =
            line.rest.get(1).filter(|verb| listed_commands(line.command).any(|noun| has_verb(noun, verb)));
        let commands = listed_commands(line.command).chain(short);
        let commands = commands.filter(|command| verb.is_none_or(|verb| has_verb(command, verb)));
        let name = misspelt(unknown, commands.map(Command::get_name))?;
        Some(format!("{} {name}", full_name(line.command)))
    };
    let with_nouns = || {
        let verbs = listed_commands(line.command).filter_map(|noun| noun.find_subcommand(unknown));
        let names: Vec<String> = verbs.take(3).map(|verb| format!("`{}`", full_name(verb))).collect();
        (!names.is_empty()).then(|| format!("put the kind of resource first, as in {}", names.join(" or ")))
    };
    line.guess_command(&line.args())
        .or_else(|| line.with_arguments(&["run"], &line.args()).filter(|_| line.path.is_empty()))
        .map(did_you_mean)
        .or_else(with_nouns)
        .or_else(|| line.as_submission().or_else(similar).map(did_you_mean))
        .or_else(|| advice_for(line.command, unknown))
        .unwrap_or_else(|| match line.path[..] {
            ["run"] => "`tidegate submit -- COMMAND` starts a run, and `tidegate help run` lists what you can do with one".to_owned(),
            _ => format!("`{}` lists the commands", help_command(line.command)),
        })
}

fn for_skypilot_task(line: &TypedLine<'_>, file: &str) -> Option<String> {
    if !is_document(file) {
        return None;
    }
    let task = serde_json::Value::from(read_keys(Path::new(file)).ok()?);
    let run = task["run"].as_str().filter(|_| task["service"].is_null())?;
    let nodes = task["num_nodes"].as_u64().map(|nodes| nodes.to_string());
    let mut args = vec!["submit"];
    args.extend(task["resources"]["accelerators"].as_str().into_iter().flat_map(|gpus| ["--gpus", gpus]));
    args.extend(nodes.iter().flat_map(|nodes| ["--nodes", nodes.as_str()]));
    args.extend(["--", run.trim()]);
    Some(format!(
        "Tidegate cannot run SkyPilot's task files. Submit the command with `{}`, and give the other settings as options, \
         such as `--environment requirements.txt` for `setup`",
        line.format_command(&args)
    ))
}

/// Returns `true` if `arg`, an argument of another tool's command, means the same to the `tidegate` command and can be
/// passed on.
fn means_the_same(arg: &str) -> bool {
    // Only some short flags match Slurm's. For example, `-n` is the task count in Slurm but the name here.
    let is_other_short_flag = arg.starts_with('-')
        && !arg.starts_with("--")
        && !["-c", "-f", "-G", "-J", "-N", "-p", "-u"].contains(&arg);
    let is_slurm_setting = arg.starts_with(char::is_uppercase) && arg.contains('=');
    let is_other_file = is_document(arg) && read_file(Path::new(arg)).is_err();
    !is_other_short_flag && !is_slurm_setting && !is_other_file
}

fn is_document(arg: &str) -> bool {
    Path::new(arg).extension().is_some_and(|ending| ending == "yml" || ending == "yaml" || ending == "json")
}

impl<'a> TypedLine<'a> {
    fn args(&self) -> Vec<&'a str> {
        [&self.path[..], &self.rest].concat()
    }

    fn accepts(&self, args: &[&str]) -> bool {
        self.program.clone().try_get_matches_from(["tidegate"].iter().chain(args)).is_ok()
    }

    /// Formats `args` as a command line to paste into a shell, with the global options that were typed. A token is
    /// replaced with a placeholder.
    fn format_command(&self, args: &[&str]) -> String {
        let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,+@%".contains(c);
        let mut line = "tidegate".to_owned();
        for arg in self.globals.iter().chain(args) {
            line += &if line.ends_with(" --token") {
                " TOKEN".to_owned()
            } else if arg.starts_with("--token=") {
                " --token=TOKEN".to_owned()
            } else if !arg.is_empty() && arg.chars().all(is_plain) {
                format!(" {arg}")
            } else {
                format!(" {}", tidegate_spec::shell::quoted(arg))
            };
        }
        line
    }

    /// Returns the arguments of `submit` or `sweep` with `--` inserted before the submitted command, or `None` unless a
    /// missing `--` is their only fault.
    fn with_separator(&self, command: &[&'a str], rest: &[&'a str]) -> Option<Vec<&'a str>> {
        if !matches!(command.first(), Some(&("submit" | "sweep"))) || rest.contains(&"--") {
            return None;
        }
        let split_at = |at: usize| [command, &rest[..at], &["--"], &rest[at..]].concat();
        let is_positional = |at: &usize| rest.get(*at).is_some_and(|arg| !arg.starts_with('-'));
        let first = (0..rest.len()).filter(is_positional).find(|at| self.accepts(&split_at(*at)))?;
        if is_document(rest[first]) {
            return None;
        }
        // A Slurm batch script is a job file, so the separator goes after it, before the script's arguments.
        Some(first + usize::from(is_batch_script(Path::new(rest[first])))).filter(is_positional).map(split_at)
    }

    /// Returns the command line for `command` with the typed arguments `rest`, or `None` if the command does not accept
    /// them.
    fn with_arguments(&self, command: &[&'a str], rest: &[&'a str]) -> Option<String> {
        let args = self.with_separator(command, rest).unwrap_or_else(|| [command, rest].concat());
        self.accepts(&args).then(|| self.format_command(&args))
    }

    /// Returns the `tidegate submit` line for a typed line that looks like a submission, such as
    /// `tidegate run python3 train.py`, `tidegate run --gpus 1 -- make` or `tidegate train.py`.
    fn as_submission(&self) -> Option<String> {
        let first = *self.rest.first().filter(|_| matches!(self.path[..], [] | ["run"]))?;
        let is_command_like = |arg: &str| arg.starts_with('-') || arg.contains(['.', '/', ' ']);
        // Many verbs, such as `diff` and `install`, are also programs, so a match on `PATH` alone does not suggest a
        // submission.
        let has_arguments = self.rest[1..].iter().any(|arg| is_command_like(arg));
        let can_run = is_command_like(first)
            || LAUNCHERS.contains(&first)
            || (has_arguments && find_program(&[first]).is_some());
        self.with_arguments(&["submit"], &self.rest).filter(|_| can_run)
    }

    fn guess_command(&self, args: &[&'a str]) -> Option<String> {
        self.translate(args, 2)
            .or_else(|| self.without_prefix(args))
            .or_else(|| self.reorder(args))
            .or_else(|| self.translate(args, 1))
    }

    /// Returns the `tidegate` line for `args` that begin with one of the `PREFIXES`, such as `jobs logs NAME`,
    /// `scontrol hold NAME` or `sky launch`.
    fn without_prefix(&self, args: &[&'a str]) -> Option<String> {
        let [prefix, verb, rest @ ..] = args else { return None };
        if !PREFIXES.contains(prefix) {
            return None;
        }
        let without_arguments = || {
            let command = self.program.find_subcommand("run")?.find_subcommand(verb)?;
            Some(format!("{}{}", full_name(command), if command.get_name() == "list" { "" } else { " NAME" }))
        };
        let is_listed = listed_commands(self.program).any(|command| command.get_name() == *verb);
        self.guess_command(&args[1..])
            .or_else(|| self.with_arguments(&["run", *verb], rest))
            .or_else(|| self.with_arguments(&[*verb], rest).filter(|_| is_listed))
            .or_else(without_arguments)
    }

    /// Returns the `tidegate` counterpart of another tool's command, which consists of the first `length` of `args`.
    /// Returns `None` if that command is unknown.
    fn translate(&self, args: &[&'a str], length: usize) -> Option<String> {
        let (typed, rest) = args.split_at_checked(length)?;
        let typed = typed.join(" ");
        let (_, ours, default_args) =
            COMMANDS.iter().find(|(theirs, ..)| theirs.split(", ").any(|known| known == typed))?;
        let ours: Vec<&str> = ours.split(' ').collect();
        let keeps_arguments = rest.iter().all(|arg| means_the_same(arg)) && !ours.contains(&"--");
        let exact = self.with_arguments(&ours, rest).filter(|_| keeps_arguments);
        Some(exact.unwrap_or_else(|| {
            format!("{} {default_args}", self.format_command(&ours)).trim_end().to_owned()
        }))
    }

    /// Returns the correct command line for `args` that have a noun in the plural, or after its verb: `pools`,
    /// `list pools`, `delete pool small`.
    fn reorder(&self, args: &[&'a str]) -> Option<String> {
        let noun = |arg: &str| {
            let mut names =
                listed_commands(self.program).filter(|noun| noun.has_subcommands()).map(Command::get_name);
            names.find(|name| *name == arg || arg.strip_suffix('s') == Some(name))
        };
        let (noun, verb, rest) = match args {
            [first] => (noun(first)?, "list", &[][..]),
            [first, second, rest @ ..] => match noun(first) {
                Some(noun) => (noun, *second, rest),
                None => (noun(second)?, *first, rest),
            },
            [] => return None,
        };
        let verb = match verb {
            "get" | "show" | "status" | "info" if rest.is_empty() => "list",
            "get" | "status" | "info" => "show",
            verb => verb,
        };
        self.with_arguments(&[noun, verb], rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edition::Edition;
    use crate::help::build_documented;
    use crate::server_only;

    struct BareEdition;

    impl Edition for BareEdition {
        fn version(&self) -> &'static str {
            "1"
        }
    }

    #[test]
    fn commands_suggested_for_other_tools_commands_exist() {
        let program = build_documented(&BareEdition);
        for (_, ours, default_args) in COMMANDS {
            let args: Vec<String> =
                format!("{ours} {default_args}").split_whitespace().map(str::to_owned).collect();
            if server_only::reject(&TypedLine::read(&program, &args)).is_err() {
                continue;
            }
            let error = program.clone().no_binary_name(true).try_get_matches_from(&args).err();
            assert!(error.is_none_or(|error| error.kind() == ErrorKind::DisplayVersion), "{args:?}");
        }
    }
}
