//! `tidegate run retry` queues ended elements again.

use super::control::parse_time_limit;
use clap::Args;
use tidegate_api::{RunChange, Touched};
use tidegate_client::Client;
use tidegate_console::array_index::resolve_element;
use tidegate_console::checkpoint::split_save;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps::kind_and_parts;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_console::run_stop::{is_active, stop_and_wait};
use tidegate_submit::warn_about_changed_code;

#[derive(Debug, Args)]
pub(crate) struct RunRetryArgs {
    /// Names of the runs, with dependencies listed first; `NAME@N` resumes from save N
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Index of one element of an array [default: all elements]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
    /// The checkpoint to resume from
    #[arg(long, value_name = "WHICH", value_parser = ["latest", "previous", "none"])]
    checkpoint: Option<String>,
    /// Resume from this save, as `run saves` numbers them; later saves are then discarded
    #[arg(long, value_name = "N", conflicts_with = "checkpoint")]
    save: Option<u32>,
    /// New time limit per attempt, such as `90m`, or `none`
    #[arg(short, long, value_name = "TIME")]
    time: Option<String>,
    /// First stop a run that has not ended, and wait until it has
    #[arg(long)]
    stop: bool,
}

impl RunRetryArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut all = Touched::default();
        let timeout = self
            .time
            .as_deref()
            .map(|time| {
                parse_time_limit(time).map_err(|what| CliError::Usage(format!("--time {time}: {what}")))
            })
            .transpose()?;
        for (name, save) in &self.resolve_names(client)? {
            let touched = self.retry(client, name, *save, timeout)?;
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

    /// Returns the full name of each run, and the save that is chosen for it.
    fn resolve_names(&self, client: &Client) -> Result<Vec<(String, Option<u32>)>, CliError> {
        let mut runs = Vec::new();
        for typed in &self.names {
            let (name, save) = split_save(typed)?;
            if save.is_some() && (self.save.is_some() || self.checkpoint.is_some()) {
                return Err(CliError::Usage(format!(
                    "{typed} names a save, so leave out --save and --checkpoint"
                )));
            }
            let mut name = name.to_owned();
            resolve_name(client, &mut name, NameUse::Change)?;
            runs.push((name, save.or(self.save)));
        }
        Ok(runs)
    }

    fn retry(
        &self,
        client: &Client,
        name: &str,
        save: Option<u32>,
        timeout: Option<u64>,
    ) -> Result<Touched, CliError> {
        let element = resolve_element(client, name, self.element)?;
        let needs_stop = self.stop && is_active(client, name, element)?;
        if needs_stop {
            self.check_choice(client, name, element, save)?;
        }
        // A retry that will be refused must not change the limit of a run that goes on.
        if timeout.is_some() && (needs_stop || can_retry(client, name, element)?) {
            client.change_run(name, &RunChange { timeout, ..RunChange::default() })?;
        }
        if needs_stop {
            stop_and_wait(client, name, element)?;
        }

        let save = save.map(|number| number.to_string());
        let touched = client.retry_run_from(name, element, self.checkpoint.as_deref().or(save.as_deref()));
        touched.map_err(|error| explain_refusal(client, name, element, error.into()))
    }

    /// Fails if the server would refuse the chosen checkpoint after the stop.
    fn check_choice(
        &self,
        client: &Client,
        name: &str,
        element: Option<u32>,
        save: Option<u32>,
    ) -> Result<(), CliError> {
        if save.is_none() && self.checkpoint.is_none() {
            return Ok(());
        }
        let run = client.run(name, None)?;
        if run.summary.steps.is_some() || run.summary.count > 1 && run.gang.is_none() && element.is_none() {
            return Err(CliError::Usage(format!(
                "each step, trial or element of run {name} has its own checkpoints; retry one by its name, or with `--element`"
            )));
        }
        if save.is_some() {
            client.get_resume_point(name, element.unwrap_or(0), save, None, None)?;
        }
        if self.checkpoint.as_deref() == Some("previous") {
            return Err(CliError::Usage(format!(
                "the run may save when it is stopped, so `previous` could mean either of two saves; choose one with --save, \
                 as `tidegate run saves {name}{}` lists them",
                client.workspace_option()
            )));
        }
        Ok(())
    }
}

fn can_retry(client: &Client, name: &str, element: Option<u32>) -> Result<bool, CliError> {
    let counts = client.run_status(name)?.elements;
    Ok(counts.failed + counts.canceled > 0 && (element.is_none() || !is_active(client, name, element)?))
}

/// Adds the command that does what the user wants, if a run has nothing to retry.
fn explain_refusal(client: &Client, name: &str, element: Option<u32>, error: CliError) -> CliError {
    if error.refusal().is_none_or(|problem| problem.word() != "nothing-to-retry") {
        return error;
    }
    let target = format!("{name}{}", client.workspace_option());
    let has_saved =
        || client.run(name, element).is_ok_and(|run| run.save_count.is_some_and(|saves| saves > 0));
    let hint = match is_active(client, name, element) {
        Ok(true) => "it has not ended; add `--stop` to stop it first".to_owned(),
        Ok(false) if has_saved() => format!(
            "a completed run goes on only as a new one; see `tidegate run saves {target}` and `tidegate help continue`"
        ),
        _ => return error,
    };
    CliError::Explained(Box::new(error), hint)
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
