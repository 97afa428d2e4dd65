//! `tidegate run trials` lists the trials of a sweep, and `tidegate run best` fetches the best one.

use super::download::{RunDownloadArgs, list_remote_outputs};
use clap::Args;
use std::path::PathBuf;
use tidegate_api::{TrialState, TrialView, TrialsQuery};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::follow::trials::{best, exact, table};
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::table::pairs;
use tidegate_spec::short_number;

const PAGE: usize = 1000;

#[derive(Debug, Args)]
pub(crate) struct RunTrialsArgs {
    /// Name of the sweep or AutoML run
    pub(super) name: String,
}

impl RunTrialsArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut sweep = best(client, &self.name, PAGE)?;
        while let cursor @ Some(_) = sweep.next_cursor.take() {
            let page = client
                .trials(&self.name, &TrialsQuery { limit: Some(PAGE), cursor, ..TrialsQuery::default() })?;
            sweep.items.extend(page.items);
            sweep.next_cursor = page.next_cursor;
        }
        format.print(&sweep, table)
    }
}

#[derive(Debug, Args)]
pub(crate) struct RunBestArgs {
    /// Name of the sweep or AutoML run
    pub(super) name: String,
    /// Directory for the trial's outputs [default: a new directory with the name of the trial]
    #[arg(long = "out", short_alias = 'p', value_name = "DIR")]
    path: Option<PathBuf>,
    /// Only print the values
    #[arg(long, conflicts_with = "path")]
    no_download: bool,
}

impl RunBestArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let sweep = best(client, &self.name, 1)?;
        let name = &self.name;
        let Some(metric) = &sweep.metric else {
            let advice = "submit it with an `objective`, or with --minimize or --maximize";
            return Err(CliError::Usage(format!(
                "sweep {name} has no metric by which a trial could be best; {advice}"
            )));
        };
        let Some(trial) = &sweep.best else {
            note(format_args!(
                "no trial of {name}{} has a value of `{metric}`{}",
                if sweep.counts.failed > 0 { " that has not failed" } else { "" },
                if sweep.state.is_over() { "" } else { " yet" }
            ));
            sweep.notes.iter().for_each(note);
            return Err(CliError::RunFailed);
        };
        if !sweep.state.is_over() {
            note(format_args!("{name} has not ended; this is its best trial so far"));
        }
        format.print(trial, |trial| page(trial, metric))?;
        sweep.notes.iter().for_each(note);
        if self.no_download {
            return Ok(());
        }
        if matches!(trial.state, TrialState::Queued | TrialState::Running) {
            note(format_args!("{} has no outputs until it ends", trial.name));
            return Ok(());
        }
        let folder = self.path.clone().unwrap_or_else(|| trial.name.clone().into());
        let places = RunDownloadArgs::fetch_all(client, &trial.name, &folder)?;
        let remote = list_remote_outputs(client, &client.run(&trial.name, None)?)?;
        remote.values().for_each(note);
        if places.is_empty() && remote.is_empty() {
            note(format_args!("{} has no outputs, because it has written no files", trial.name));
        }
        places.iter().for_each(|place| note(format_args!("downloaded to {}", place.display())));
        Ok(())
    }
}

fn page(trial: &TrialView, metric: &str) -> String {
    let state = (trial.state != TrialState::Completed).then(|| trial.state.to_string());
    let value =
        trial.value.zip(trial.step).map(|(value, step)| format!("{} at step {step}", short_number(value)));
    let last = trial.last_step.filter(|_| trial.last_value != trial.value).map(|step| {
        let value = trial.last_value.map_or_else(|| "NaN or infinite".to_owned(), short_number);
        format!("{value} at step {step}")
    });
    let values =
        trial.values.iter().map(|(name, value)| (name.as_str(), Some(one_line(&exact(value)).into_owned())));
    pairs(
        [("trial", Some(trial.name.clone())), ("state", state), (metric, value), ("last", last)]
            .into_iter()
            .chain(values),
    )
}
