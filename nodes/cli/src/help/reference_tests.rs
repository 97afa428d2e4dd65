//! Generates the manual's reference of commands from the help.

use super::tests::with_descendants;
use super::{about, build_documented, full_name, groups, own_arguments, pages};
use clap::{Arg, Command};

const INTRODUCTION: &str = "\
# Commands

This page lists every command with its options and examples. `tidegate help COMMAND` prints the same text, and
`make reference` generates the page from it.
";

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut meaning = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() {
        let values: Vec<String> =
            arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            meaning += &format!(" [values: {}]", values.join(", "));
        }
        meaning.extend(
            arg.get_default_values().iter().map(|value| format!(" [default: `{}`]", value.to_string_lossy())),
        );
    }
    meaning.extend(arg.get_env().map(|name| format!(" [variable: `{}`]", name.to_string_lossy())));
    let cells = [format!("`{short}{arg}`"), meaning].map(|cell| cell.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

fn block(lines: &str) -> String {
    format!("\n```text\n{lines}\n```\n")
}

fn section(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let mut text = format!("\n{}.\n\nUsage: `{}`\n", about(command), usage.trim_start_matches("Usage: "));
    let rows: String = own_arguments(command).map(row).collect();
    if !rows.is_empty() {
        text += &format!("\n| Argument | Description |\n|---|---|\n{rows}");
    }
    let (examples, notes) = pages::examples_and_notes(command);
    if !examples.is_empty() {
        text += &block(&examples.join("\n"));
    }
    for paragraph in notes.split("\n\n") {
        let lines: Vec<&str> = paragraph.lines().collect();
        for part in lines.chunk_by(|line, next| line.starts_with("  ") == next.starts_with("  ")) {
            let indented: Option<Vec<&str>> = part.iter().map(|line| line.strip_prefix("  ")).collect();
            text += &indented
                .map_or_else(|| format!("\n{}\n", part.join("\n")), |lines| block(&lines.join("\n")));
        }
    }
    text
}

#[test]
fn the_reference_documents_every_command() {
    let program = build_documented();
    let without_short_forms = crate::args::program();
    let mut index = "\n| Topic | Commands |\n|---|---|\n".to_owned();
    let mut sections = format!("\n## Global options\n{}", section(&program));
    for (heading, mut commands) in groups(&program) {
        commands.retain(|command| without_short_forms.find_subcommand(command.get_name()).is_some());
        let links: Vec<String> =
            commands.iter().map(|command| format!("[{0}](#tidegate-{0})", command.get_name())).collect();
        index += &format!("| {heading} | {} |\n", links.join(", "));
        sections += &format!("\n## {heading}\n");
        for command in commands.into_iter().flat_map(with_descendants) {
            let name = full_name(command);
            sections += &format!("\n#{} {name}\n{}", "#".repeat(name.split(' ').count()), section(command));
        }
    }
    let page = format!("{INTRODUCTION}{index}{sections}");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
    if std::env::var_os("WRITE_REFERENCE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "{path} is outdated; run `make reference`");
}
