//! The examples and notes of each command, which are kept in the text files beside this one.
//!
//! A page begins with `== tidegate COMMAND`. If a command has too many options for one screen, the next line is `Common:` and
//! those that `--help` describes. Then come `Examples:` with one in each line, a blank line, and the notes.

use super::full_name;
use clap::Command;

const FILES: [&str; 4] = [
    include_str!("runs.txt"),
    include_str!("assets.txt"),
    include_str!("capacity.txt"),
    include_str!("cluster.txt"),
];

/// Returns the help page of the command `name`, split into the names of its common options and the remaining text.
/// Returns `None` if the command has no page.
fn page(name: &str) -> Option<(Option<&'static str>, &'static str)> {
    let heading = format!("== {name}\n");
    let (_, rest) = FILES.iter().find_map(|file| file.split_once(&heading))?;
    let page = rest.split("\n== ").next()?.trim_end();
    Some(match page.strip_prefix("Common:").and_then(|page| page.split_once('\n')) {
        Some((common, text)) => (Some(common.trim()), text),
        None => (None, page),
    })
}

/// Attaches the help pages to `command` and its subcommands. Notes that a command computes itself come last, and
/// examples that it computes are shown only if it has no page.
pub(super) fn attach(mut command: Command, name: &str) -> Command {
    if let Some((_, text)) = page(name) {
        let (_, notes) = examples_and_notes(&command);
        let gap = if notes.is_empty() { "" } else { "\n\n" };
        command = command.after_help(format!("{text}{gap}{notes}"));
    }
    command.mut_subcommands(|below| {
        let name = format!("{name} {}", below.get_name());
        attach(below, &name)
    })
}

/// Returns the space-separated long names of the options that `--help` describes for `command`, or `None` if it
/// describes all of them.
pub fn common_options(command: &Command) -> Option<&'static str> {
    // A short form such as `tidegate logs` uses the help page of `tidegate run logs`.
    page(full_name(command)).or_else(|| page(&full_name(command).replacen(' ', " run ", 1)))?.0
}

pub fn examples_and_notes(command: &Command) -> (Vec<String>, String) {
    let page = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let Some(rest) = page.strip_prefix("Examples:\n") else { return (Vec::new(), page) };
    let (examples, notes) = rest.split_once("\n\n").unwrap_or((rest, ""));
    (examples.lines().map(|example| example.trim().to_owned()).collect(), notes.to_owned())
}
