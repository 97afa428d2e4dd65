//! `tidegate run saves` lists the saves that a run can be downloaded, retried or forked from.

use crate::array_index::resolve_element;
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::printable::one_line;
use crate::table::{between, size, table};
use clap::Args;
use tidegate_api::SaveView;
use tidegate_client::Client;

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
            return Err(crate::checkpoint::none(&run));
        }
        if run.summary.count > 1 && run.gang.is_none() && self.element.is_none() {
            note("these are the saves of the first element; --element chooses another");
        }
        let saves = client.list_saves(name, resolve_element(client, name, self.element)?)?;
        saves.notes.iter().for_each(|text| note(one_line(text)));
        if saves.items.is_empty() {
            let why = if self.element.is_none() && run.save_count.is_some_and(|count| count > 0) {
                "its command has saved, but no whole save has left files in $TIDEGATE_CHECKPOINT_DIR"
            } else {
                "logs, status files and databases in $TIDEGATE_CHECKPOINT_DIR make one only if the command calls \
                 `tidegate checkpoint`"
            };
            note(format_args!("run {name} keeps no save; {why}"));
            return format.print(&saves, |_| String::new());
        }
        format.print(&saves, |saves| {
            table(["SAVE", "SAVED", "STEP", "SIZE", "FILES", "ATTEMPT"], saves.items.iter().map(format_row))
        })
    }
}

fn format_row(save: &SaveView) -> [String; 6] {
    [
        save.number.to_string(),
        format!("{} ago", between(Some(&save.saved_at), None)),
        save.step.map_or_else(|| "-".to_owned(), |step| step.to_string()),
        size(save.bytes),
        save.files.to_string(),
        save.attempt.to_string(),
    ]
}
