//! `tidegate run retry` queues ended elements again.

use crate::array_index::resolve_element;
use crate::commands::submit::warn_about_changed_code;
use crate::error::CliError;
use crate::follow::steps::kind_and_parts;
use crate::output::{OutputFormat, note};
use clap::Args;
use tidegate_api::Touched;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub(crate) struct RunRetryArgs {
    /// Names of the runs, with dependencies listed first
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Index of one element of an array [default: all elements]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
    /// The checkpoint to resume from
    #[arg(long, value_name = "WHICH", value_parser = ["latest", "previous", "none"])]
    checkpoint: Option<String>,
    /// Resume from this save, as `run saves` numbers them; later saves are then discarded
    #[arg(long, value_name = "N", conflicts_with = "checkpoint")]
    save: Option<u32>,
}

impl RunRetryArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut all = Touched::default();
        let save = self.save.map(|number| number.to_string());
        for name in &self.names {
            let touched = client.retry_run_from(
                name,
                resolve_element(client, name, self.element)?,
                self.checkpoint.as_deref().or(save.as_deref()),
            )?;
            match touched.elements {
                _ if let Some((kind, parts)) = kind_and_parts(client, name) => {
                    note_parent(client, name, kind, parts)?
                }
                1 => note(format_args!("run {name} is queued again")),
                many => note(format_args!("{many} elements of run {name} are queued again")),
            }
            // The retry has succeeded, so ignore errors: they only suppress the warning.
            if let Ok(run) = client.clone().without_retries().run(name, None) {
                warn_about_changed_code(client, name, &run.job);
            }
            all.elements += touched.elements;
            all.canceled_behind.retain(|run| run != name && !touched.canceled_behind.contains(run));
            all.canceled_behind.extend(touched.canceled_behind);
        }
        if !all.canceled_behind.is_empty() {
            note(format_args!(
                "runs that waited for it were cancelled, and stay so; queue them again with `tidegate run retry {}{}`",
                all.canceled_behind.join(" "),
                client.workspace_option()
            ));
        }
        format.print(&all, |_| String::new())
    }
}

fn note_parent(client: &Client, name: &str, kind: &str, parts: &str) -> Result<(), CliError> {
    let held = client.run(name, None)?.summary.held.then(|| {
        format!("is still held; after `tidegate run release {name}{}` it ", client.workspace_option())
    });
    note(format_args!(
        "{kind} {name} {}resumes the {parts} that have not completed, as they were submitted; to run changed code, \
         submit it again",
        held.unwrap_or_default()
    ));
    Ok(())
}
