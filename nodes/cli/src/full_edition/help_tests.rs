//! Tests the help of all commands.

use super::FullEdition;
use clap::Command;
use tidegate_commands::args;
use tidegate_commands::help::{HelpDetail, build_documented, listed_commands, pages, text};
use tidegate_console::error::CliError;

/// A command and all that the help lists below it.
fn with_descendants(command: &Command) -> Vec<&Command> {
    [command].into_iter().chain(listed_commands(command).flat_map(with_descendants)).collect()
}

fn in_80_columns(command: &Command, detail: HelpDetail) -> String {
    text(&command.clone().term_width(80), detail).to_string()
}

#[test]
fn brief_help_fits_one_screen_and_has_an_example() {
    for command in with_descendants(&build_documented(&FullEdition)) {
        let help = in_80_columns(command, HelpDetail::Brief);
        assert!(help.lines().count() <= 40 && help.lines().all(|line| line.chars().count() <= 80), "{help}");
        assert!(command.has_subcommands() || help.contains("\nExamples:\n"), "{help}");
        assert_eq!(help.contains("--server"), command.get_name() == "tidegate", "{help}");
        for common in pages::common_options(command).unwrap_or_default().split_whitespace() {
            let mut shown = command.get_arguments().filter(|arg| !arg.is_hide_set() && !arg.is_global_set());
            assert!(shown.any(|arg| arg.get_long() == Some(common)), "--{common}: {help}");
        }
    }
}

/// Splits a simple command as a shell does, up to a comment or a redirection.
fn split_shell_words(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let tokens = line.split(|c| {
        is_quoted ^= c == '\'';
        c == ' ' && !is_quoted
    });
    let tokens =
        tokens.filter(|token| !token.is_empty()).take_while(|token| !["#", "<", ">"].contains(token));
    tokens.map(|token| token.replace('\'', "")).collect()
}

#[test]
fn all_help_examples_parse() {
    let mut parser = args::program(&FullEdition);
    for command in with_descendants(&build_documented(&FullEdition)) {
        let (examples, _) = pages::examples_and_notes(command);
        for example in examples.iter().filter(|example| example.starts_with("tidegate ")) {
            let tokens =
                args::expand_args(&parser, split_shell_words(example).into_iter().map(Into::into).collect());
            let frequent = args::parse_frequent(&tokens, &FullEdition);
            let found =
                parser.try_get_matches_from_mut(tokens).unwrap_or_else(|error| panic!("{example}: {error}"));
            if let Some(frequent) = frequent {
                let whole = args::Cli::from_matches(found, &FullEdition).unwrap();
                assert_eq!(format!("{frequent:?}"), format!("{whole:?}"), "{example}");
            }
        }
    }
}

#[test]
fn full_help_describes_options_that_brief_help_only_lists() {
    let program = build_documented(&FullEdition);
    let submit = program.find_subcommand("submit").unwrap();
    let [brief, full] = [HelpDetail::Brief, HelpDetail::Full].map(|detail| in_80_columns(submit, detail));
    assert!(brief.contains("--retries,") && brief.contains("`tidegate help submit`"), "{brief}");
    assert!(full.contains("--retries <N>") && !full.contains("--detach"), "{full}");
}

#[test]
fn help_names_every_slurm_command_and_exit_code() {
    let program = build_documented(&FullEdition);
    let sbatch = in_80_columns(program.find_subcommand("sbatch").unwrap(), HelpDetail::Full);
    for (name, _) in tidegate_slurm::TOOLS {
        assert!(sbatch.contains(&format!("`{name}`")), "{name}: {sbatch}");
    }

    let in_doubt = CliError::InDoubt { text: String::new(), run: None }.code();
    assert!(in_80_columns(&program, HelpDetail::Full).contains(&format!("\n  {in_doubt}  ")));
}
