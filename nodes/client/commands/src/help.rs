//! Builds the help text. `--help` fits on one screen, and `tidegate help` leaves nothing out.

pub mod pages;

use crate::args::{self, TypedLine};
use crate::assets::kind_named;
use crate::edition::Edition;
use clap::builder::StyledStr;
use clap::{Arg, Args, Command};
use std::io::{self, IsTerminal};
use tidegate_console::error::CliError;
use tidegate_console::output;
use tidegate_os::env_vars;

/// The commands that a new user needs first. `tidegate --help` describes these commands, and only names the others.
const FIRST: &str = "up submit list show logs download cancel sweep deploy ui";
const ASSETS: &str = "Assets";
const GROUPS: [(&str, &str); 8] = [
    ("Start", "up down status ui login logout whoami context notify"),
    ("Submit", "submit sbatch sweep automl schedule apply convert"),
    (
        "Runs",
        "run list show logs download cancel continue explain top tensorboard ssh-config metric progress checkpoint",
    ),
    (ASSETS, "environment data datastore component model secret home"),
    ("Serving", "deploy endpoint deployment batch-endpoint batch-deployment"),
    ("Capacity", "pool node gpu size quota booking policy share provider cost usage plan"),
    ("Access", "user team workspace audit sign-in"),
    ("Cluster", "controller worker token config doctor webhook backup drain resume drill"),
];
const BRIEF_EXAMPLES: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct HelpArgs {
    /// Command to describe, such as `submit` or `run logs`
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
}

impl HelpArgs {
    pub(crate) fn run(&self, edition: &dyn Edition) -> Result<(), CliError> {
        let program = build_documented(edition);
        let line = TypedLine::read(&program, &self.words);
        crate::server_only::reject(&line)?;
        if line.command.has_subcommands() && !line.rest.is_empty() {
            let typed = self.words.join(" ");
            let tip = args::tips::for_unknown_command(&line);
            return Err(CliError::Usage(format!("there is no command `{typed}`; {tip}")));
        }
        print(&text(line.command, HelpDetail::Full))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HelpDetail {
    Brief,
    Full,
}

/// Builds the `Command` of the program as the help, the man pages and the completions show it: with examples, and with
/// the short forms of commands.
pub fn build_documented(edition: &dyn Edition) -> Command {
    let program = pages::attach(args::program(edition), "tidegate");
    let short_forms: Vec<Command> =
        args::short_forms(&program).map(|(_, verb)| verb.clone().hide(!is_grouped(verb))).collect();
    let mut program = program.subcommands(short_forms);
    program.build();
    program
}

/// Returns the name of a command from [`build_documented`] as it is typed, such as `tidegate run logs`.
pub(crate) fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

pub fn listed_commands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set())
}

/// Returns the visible arguments of `command`. Arguments that all commands share are returned only for the program
/// itself.
fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_everywhere = |arg: &Arg| arg.is_global_set() || matches!(arg.get_short(), Some('h' | 'V'));
    command
        .get_arguments()
        .filter(move |arg| !arg.is_hide_set() && (is_program(command) || !is_everywhere(arg)))
}

fn is_program(command: &Command) -> bool {
    command.get_name() == "tidegate"
}

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

fn is_grouped(command: &Command) -> bool {
    GROUPS.iter().any(|(_, names)| is_among(names, command.get_name()))
}

fn named<'a>(program: &'a Command, names: &str) -> Vec<&'a Command> {
    names.split(' ').filter_map(|name| program.find_subcommand(name)).collect()
}

/// Groups the visible commands by heading. A command that is in no group comes last, or with the assets if it is a kind
/// of asset.
fn groups(program: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let ungrouped = listed_commands(program).filter(|command| !is_grouped(command));
    let (mut kinds, others): (Vec<&Command>, Vec<&Command>) =
        ungrouped.partition(|command| kind_named(command.get_name()).is_some());
    let mut groups = Vec::new();
    for (heading, names) in GROUPS {
        let mut commands = named(program, names);
        if heading == ASSETS {
            commands.append(&mut kinds);
        }
        groups.push((heading, commands));
    }
    groups.push(("Other", others));
    groups
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Formats `items` after `label` as a comma-separated list, in indented lines that fit a terminal of 80 columns.
fn wrap_list(label: &str, items: &[String]) -> String {
    let mut lines = vec![format!(" {label}")];
    for token in items.join(", ").split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + token.len() < 80 => *line += &format!(" {token}"),
            _ => lines.push(format!(" {} {token}", " ".repeat(label.len()))),
        }
    }
    lines.join("\n") + "\n"
}

/// Formats the commands of the program in groups, because clap would print them as one long list.
fn command_list(program: &Command, detail: HelpDetail) -> String {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let described = |heading: &str, commands: &[&Command], width: usize| {
        let line = |command: &&Command| {
            format!("  {literal}{:width$}{literal:#}  {}\n", command.get_name(), about(command))
        };
        format!("{header}{heading}:{header:#}\n{}\n", commands.iter().map(line).collect::<String>())
    };
    if detail == HelpDetail::Full {
        return groups(program).iter().map(|(heading, commands)| described(heading, commands, 16)).collect();
    }
    let mut list = described("Commands", &named(program, FIRST), 8);
    list += &format!("{header}More commands:{header:#}\n");
    for (heading, commands) in groups(program) {
        let names = commands.iter().map(|command| command.get_name().to_owned());
        let names: Vec<String> = names.filter(|name| !is_among(FIRST, name)).collect();
        list += &wrap_list(&format!(" {:9}", format!("{heading}:")), &names);
    }
    list + "\n"
}

/// Renders the help of a command from [`build_documented`].
pub fn text(command: &Command, detail: HelpDetail) -> StyledStr {
    let header = command.get_styles().get_header();
    let common = pages::common_options(command).filter(|_| detail == HelpDetail::Brief);
    let (described, others): (Vec<&Arg>, Vec<&Arg>) = own_arguments(command)
        .partition(|arg| common.zip(arg.get_long()).is_none_or(|(common, long)| is_among(common, long)));
    let body = match (is_program(command), detail) {
        (true, HelpDetail::Brief) => command_list(command, detail),
        (true, HelpDetail::Full) => {
            format!("{}{header}Global options:{header:#}\n{{options}}", command_list(command, detail))
        }
        (false, _) => "{all-args}".to_owned(),
    };
    let template = format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{body}");
    let mut shown = command.clone().help_template(template).mut_args(|arg| {
        let is_described = described.contains(&&arg);
        arg.hide(!is_described)
    });
    // Append the remaining sections manually, because clap would wrap the examples.
    let mut text = shown.render_help().ansi().to_string();
    if !others.is_empty() {
        let names: Vec<String> =
            others.iter().filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
        let heading = if is_program(command) { "Global options" } else { "More options" };
        text += &format!("\n{header}{heading}:{header:#}\n{}", wrap_list("", &names));
    }
    let (examples, notes) = pages::examples_and_notes(command);
    let max = if detail == HelpDetail::Brief { BRIEF_EXAMPLES } else { usize::MAX };
    if !examples.is_empty() {
        text += &format!("\n{header}Examples:{header:#}\n");
        text.extend(examples.iter().take(max).map(|example| format!("  {example}\n")));
    }
    let has_more = !others.is_empty() || !notes.is_empty() || examples.len() > max;
    match detail {
        HelpDetail::Brief if is_program(command) => {
            text += "\nUse `tidegate help` for all commands, and `tidegate help COMMAND` for details.\n";
        }
        HelpDetail::Brief if has_more => {
            text += &format!("\nUse `{}` for more details.\n", help_command(command))
        }
        HelpDetail::Full if !notes.is_empty() => text += &format!("\n{notes}\n"),
        _ => {}
    }
    text.into()
}

/// Returns the command line that prints the full help of `command`, such as `tidegate help run logs`.
pub(crate) fn help_command(command: &Command) -> String {
    full_name(command).replacen("tidegate", "tidegate help", 1)
}

pub(crate) fn print(help: &StyledStr) -> Result<(), CliError> {
    let is_styled = io::stdout().is_terminal() && std::env::var_os(env_vars::NO_COLOR).is_none();
    let text = if is_styled { help.ansi().to_string() } else { help.to_string() };
    match output::print_line(text.trim_end()) {
        // A closed pipe, as in `--help | head`, is not an error.
        Err(CliError::OutputClosed) => Ok(()),
        printed => printed,
    }
}
