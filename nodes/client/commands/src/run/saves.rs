//! `tidegate run saves` lists the saves that a run can be downloaded, retried or forked from.

use super::tracked::format_rounded;
use clap::Args;
use std::collections::BTreeSet;
use tidegate_api::SaveView;
use tidegate_client::Client;
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::table::{between, size, wide_table};

/// The number of metrics that the table shows. JSON has the others too.
const MAX_METRICS: usize = 3;

#[derive(Debug, Args)]
pub(crate) struct RunSavesArgs {
    /// Name of the run
    pub(super) name: String,
    /// Index of one element of an array [default: the first]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
}

impl RunSavesArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let name = &self.name;
        let run = client.run(name, None)?;
        if run.summary.steps.is_some() {
            return Err(tidegate_console::checkpoint::none(&run));
        }
        if run.summary.count > 1 && run.gang.is_none() && self.element.is_none() {
            note("these are the saves of the first element; --element chooses another");
        }
        let saves = client.list_saves(name, resolve_element(client, name, self.element)?)?;
        saves.notes.iter().for_each(|text| note(one_line(text)));
        if saves.items.is_empty() {
            let why = if run.job["tidegate"]["home"] == true {
                "a session in a home has only its latest files, which `tidegate download --checkpoint` fetches"
            } else if self.element.is_none() && run.save_count.is_some_and(|count| count > 0) {
                "its command has saved, but no whole save has left files in $TIDEGATE_CHECKPOINT_DIR"
            } else {
                "logs, status files and databases in $TIDEGATE_CHECKPOINT_DIR make one only if the command calls \
                 `tidegate checkpoint`"
            };
            note(format_args!("run {name} keeps no save; {why}"));
            return format.print(&saves, |_| String::new());
        }
        format.print(&saves, |saves| format_table(&saves.items))
    }
}

fn format_table(saves: &[SaveView]) -> String {
    let names: BTreeSet<&str> =
        saves.iter().flat_map(|save| save.metrics.keys()).map(String::as_str).collect();
    let mut names = Vec::from_iter(names);
    let has_diverged = |name: &str| {
        saves.iter().any(|save| save.metrics.get(name).is_some_and(|value| !value.0.is_finite()))
    };
    names.sort_by_key(|name| (!name.to_lowercase().contains("loss"), !has_diverged(name)));
    names.truncate(MAX_METRICS);

    let headings = ["SAVE", "SAVED", "STEP", "SIZE", "FILES", "ATTEMPT"].map(str::to_owned);
    let headings = headings.into_iter().chain(names.iter().map(|name| one_line(name).into_owned()));
    wide_table(headings.collect(), saves.iter().map(|save| format_row(save, &names)))
}

fn format_row(save: &SaveView, metrics: &[&str]) -> Vec<String> {
    let mut row = vec![
        save.number.to_string(),
        format!("{} ago", between(Some(&save.saved_at), None)),
        save.step.map_or_else(|| "-".to_owned(), |step| step.to_string()),
        size(save.bytes),
        save.files.to_string(),
        save.attempt.to_string(),
    ];
    row.extend(
        metrics.iter().map(|name| {
            save.metrics.get(*name).map_or_else(|| "-".to_owned(), |value| format_rounded(*value))
        }),
    );
    row
}
