//! Renders the man page of one command.

use super::after_help;
use crate::help::{listed_commands, pages};
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::Roff;

/// Returns the name of the command's man page, such as `tidegate-run-logs`.
pub(super) fn name(command: &Command) -> &str {
    command.get_display_name().unwrap_or_else(|| command.get_name())
}

pub(super) fn render_page(command: &Command) -> anyhow::Result<String> {
    let (examples, notes) = pages::examples_and_notes(command);
    let usage = command.clone().render_usage().to_string();
    let usage = usage.strip_prefix("Usage: ").unwrap_or(&usage).to_owned();
    let man = Man::new(command.clone().override_usage(usage))
        // Use a space as the date. An empty date would be omitted, which shifts the source into its field.
        .date(" ")
        .source(concat!("Tidegate ", env!("CARGO_PKG_VERSION")));

    let mut page = Vec::new();
    man.render_title(&mut page)?;
    // Turn off hyphenation and justification, which would break commands or widen their spaces.
    Roff::new().control("nh", []).control("ad", ["l"]).to_writer(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    after_help::add(&mut Roff::new(), &notes).to_writer(&mut page)?;
    man.render_options_section(&mut page)?;
    if listed_commands(command).next().is_some() {
        man.render_subcommands_section(&mut page)?;
    }
    if !examples.is_empty() {
        let examples = format!("  {}", examples.join("\n  "));
        after_help::add(Roff::new().control("SH", ["EXAMPLES"]), &examples).to_writer(&mut page)?;
    }

    // Escape these characters, because some versions of `man` render them as typographic variants that a shell does not
    // understand.
    let exact = [('`', r"\(ga"), ('^', r"\(ha"), ('~', r"\(ti")];
    let page = String::from_utf8(page)?;
    Ok(exact.into_iter().fold(page, |page, (character, escape)| page.replace(character, escape)))
}
