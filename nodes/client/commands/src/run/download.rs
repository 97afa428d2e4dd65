//! `tidegate run download` downloads outputs.

mod local_files;
mod outputs;
mod replacement;
mod stored;
mod workdir;
mod write;

pub(crate) use self::outputs::list_blob;
use self::outputs::{DownloadOutput, DownloadPlan, OutputSelection};
pub(super) use self::stored::StoredFiles;
use self::workdir::ElementOutputs;
pub(crate) use self::write::download_stored_directory;
use super::show::find_tracked;
use super::tracked::fetch_logged_runs;
use anyhow::Context as _;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tidegate_api::{OutputList, RunDetails, RunState, TrackedRun};
use tidegate_client::{Client, ClientError};
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::follow::trials::resolve_to_one_run;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_files::fetch_best_trial;
use tidegate_console::run_names::{is_own, is_unknown_run};
use tidegate_console::table::size;
use tidegate_console::upload::count_progress;
use tidegate_spec::{ArrayIndices, PipelineDocument, SHARDS};
use tidegate_store::DOWNLOAD_MARKER;

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RunDownloadArgs {
    /// Name of the run, `NAME@N` for its save N, or name or ID of an MLflow run
    pub(super) name: String,
    /// Only download this named output of the job
    #[arg(long, value_name = "OUTPUT", conflicts_with = "all")]
    output_name: Option<String>,
    /// Also download named outputs, and those of pipeline steps
    #[arg(long)]
    all: bool,
    /// With a save or `--checkpoint-dir`, download the rest of the run's directory too; otherwise that is the default
    #[arg(long, conflicts_with_all = ["output_name", "attempt", "file", "refresh"])]
    workdir: bool,
    /// Only download the last stored checkpoint
    #[arg(long, conflicts_with = "output_name")]
    checkpoint: bool,
    /// Download the checkpoint to this relative path [default: the run's `--checkpoint-dir`, or `checkpoint`]
    #[arg(long, value_name = "DIR", conflicts_with_all = ["output_name", "attempt"], value_parser = workdir::parse_checkpoint_dir)]
    checkpoint_dir: Option<String>,
    /// Download this save of the checkpoint, as `run saves` numbers them
    #[arg(long, value_name = "N", conflicts_with_all = ["output_name", "all", "attempt"])]
    save: Option<u32>,
    /// Only download this file or directory of the checkpoint
    #[arg(long, value_name = "PATH", conflicts_with_all = ["output_name", "all", "attempt"])]
    file: Option<String>,
    /// Replace the files of an earlier download of the checkpoint, without keeping copies
    #[arg(long, conflicts_with_all = ["output_name", "all", "attempt", "update"])]
    refresh: bool,
    /// Directory to write to [default: a new directory with the name of the run]
    #[arg(long = "out", alias = "path", short_alias = 'p', value_name = "DIR")]
    path: Option<PathBuf>,
    /// Write into the current directory, or that of `--out`, and replace and remove files as the run did; what exists only
    /// on your disk is kept as `PATH.~N~`
    #[arg(long)]
    update: bool,
    /// List what would be written, replaced and removed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only download the files of this array element or instance
    #[arg(long, value_name = "N", aliases = ["rank", "instance"])]
    element: Option<u32>,
    /// Download the outputs of this attempt, to ./NAME-attempt-N
    #[arg(long, value_name = "N", conflicts_with = "checkpoint")]
    attempt: Option<u32>,
}

impl RunDownloadArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if !self.checkpoint && (self.save.is_some() || self.checkpoint_dir.is_some() && !self.workdir) {
            return RunDownloadArgs { checkpoint: true, ..self.clone() }.run(format, client);
        }
        if !self.checkpoint && (self.file.is_some() || self.refresh) {
            return Err(CliError::Usage("--file and --refresh need --checkpoint or --save".to_owned()));
        }
        let run = match client.run(&self.name, None) {
            Err(error) if is_unknown_run(&error) => return self.run_tracked(format, client, error),
            run => run?,
        };
        if self.output_name.as_deref() == Some("workdir") && run.job["outputs"]["workdir"].is_null() {
            return RunDownloadArgs { output_name: None, ..self.clone() }.run(format, client);
        }
        let is_part_named = self.checkpoint || self.attempt.or(self.element).is_some();
        if self.update && !is_part_named && run.summary.state != RunState::Completed {
            return Err(CliError::Usage(format!(
                "run {} has not completed, so its files may be incomplete; download them without `--update`, and copy \
                 those that you want",
                run.summary.name
            )));
        }
        let attempt = self.attempt.map(|attempt| format!("-attempt-{attempt}")).unwrap_or_default();
        let folder = self.choose_folder(&format!("{}{attempt}", run.summary.name));
        let trial = self.find_trial(client, &run)?;
        let mut plan = DownloadPlan::default();
        match &trial {
            Some(trial) if self.checkpoint || self.workdir => {
                note(format_args!("the best trial is {}", trial.summary.name));
                let of_trial = RunDownloadArgs { name: trial.summary.name.clone(), ..self.clone() };
                of_trial.find(client, trial, &folder, &mut plan)?;
            }
            _ => self.find(client, &run, &folder, &mut plan)?,
        }
        self.write(client, &mut plan, &folder, Some(trial.as_ref().unwrap_or(&run)))?;
        self.report(&run, &plan.outputs, &list_remote_outputs(client, &run)?);
        note_caveats(client, &run)?;
        format.print(&plan.outputs, |found| {
            if found.is_empty() { String::new() } else { folder.display().to_string() }
        })
    }

    /// Takes the number of a save that was given as `NAME@N`.
    pub(super) fn choose_save(&mut self, number: u32) -> Result<(), CliError> {
        if self.save.is_some() || self.all || self.output_name.is_some() || self.attempt.is_some() {
            return Err(CliError::Usage(format!(
                "{}@{number} names a save, so it cannot be used with --save, --all, --output-name or --attempt",
                self.name
            )));
        }
        self.save = Some(number);
        Ok(())
    }

    /// Returns the best trial if `run` is a sweep. Until that has completed, only a request for a checkpoint gets one.
    fn find_trial(&self, client: &Client, run: &RunDetails) -> Result<Option<RunDetails>, ClientError> {
        if !self.checkpoint || !PipelineDocument::is_sweep(&run.job) {
            return fetch_best_trial(client, run);
        }
        resolve_to_one_run(client, run)?.map(|trial| client.run(&trial, None)).transpose()
    }

    /// Downloads all outputs of a run, and returns their folders.
    pub(super) fn fetch_all(client: &Client, name: &str, folder: &Path) -> Result<Vec<PathBuf>, CliError> {
        let all = RunDownloadArgs { name: name.to_owned(), all: true, ..RunDownloadArgs::default() };
        let mut plan = DownloadPlan::default();
        all.find(client, &client.run(&all.name, None)?, folder, &mut plan)?;
        all.write(client, &mut plan, folder, None)?;
        client.run_status(&all.name)?.notes.iter().for_each(note);
        Ok(plan.outputs.into_iter().map(|found| found.place).collect())
    }

    /// Downloads the artifacts of the tracked run that the command names by ID. Returns the error `unknown` if there is
    /// no such run.
    fn run_tracked(
        &self,
        format: OutputFormat,
        client: &Client,
        unknown: ClientError,
    ) -> Result<(), CliError> {
        let run = find_tracked(client, &self.name)?.ok_or(unknown)?;
        if let Some(name) = run.job.clone().filter(|_| is_own(&run)) {
            let indices = ArrayIndices::of_job(&client.run(&name, None)?.job);
            let element = run.element.map(|element| indices.index(element)).or(self.element);
            return RunDownloadArgs { name, element, ..self.clone() }.run(format, client);
        }
        if self.output_name.is_some()
            || self.checkpoint
            || self.workdir
            || self.attempt.or(self.element).is_some()
        {
            return Err(CliError::Usage(
                "an MLflow run has only artifacts and models; these options need the name of a job"
                    .to_owned(),
            ));
        }
        let folder = self.choose_folder(&run.id);
        let outputs = DownloadOutput::list_logged(client, &run, &folder)?;
        let mut plan = DownloadPlan { outputs, ..DownloadPlan::default() };
        self.write(client, &mut plan, &folder, None)?;
        let found = plan.outputs;
        if found.is_empty() {
            note(format_args!("run {} has no artifacts on this server", run.id));
        }
        format.print(
            &found,
            |found| if found.is_empty() { String::new() } else { folder.display().to_string() },
        )
    }

    fn choose_folder(&self, default: &str) -> PathBuf {
        self.path.clone().unwrap_or_else(|| if self.update { "." } else { default }.into())
    }

    fn selection(&self) -> OutputSelection<'_> {
        match &self.output_name {
            Some(name) => OutputSelection::Named(name),
            None if self.checkpoint && !self.all && !self.workdir => OutputSelection::Nothing,
            None if self.all => OutputSelection::All,
            None => OutputSelection::Default,
        }
    }

    /// Adds the outputs to download to `plan`, with the folder for each.
    fn find(
        &self,
        client: &Client,
        run: &RunDetails,
        folder: &Path,
        plan: &mut DownloadPlan,
    ) -> Result<(), CliError> {
        let wanted = self.selection();
        let mut found = Vec::new();
        let mut names = BTreeSet::new();
        let name = &run.summary.name;
        // Logged artifacts are shared by all attempts, so omit them when a specific attempt is requested.
        let with_logged =
            matches!(wanted, OutputSelection::All | OutputSelection::Default) && self.attempt.is_none();
        let tracked_runs = if with_logged { fetch_own_runs(client, run)? } else { BTreeMap::new() };
        let mut of_each = wanted;
        if self.element.or(self.attempt).is_none() && !self.workdir && is_array_step(client, run)? {
            let mut combined = client.outputs_of_all_elements(name)?;
            let view = combined.workdir.take();
            let selected = wanted.select_for_element(client, combined, None, folder, &mut names);
            found.extend(self.arrange(
                client,
                run,
                ElementOutputs { wanted, selected, view, place: folder },
                plan,
            )?);
            of_each = OutputSelection::Nothing;
        }
        let targets = self.list_targets(client, run, folder)?;
        let bar = count_progress("finding the files of elements", targets.len());
        for (element, place) in bar.wrap_iter(targets.into_iter()) {
            if let Some(run) = tracked_runs.get(&element).or(tracked_runs.get(&None)) {
                found.extend(DownloadOutput::list_logged(client, run, &place)?);
            }
            let mut list = self.list_outputs(client, name, element)?;
            let view = list.workdir.take();
            let selected = of_each.select_for_element(client, list, element, &place, &mut names);
            let outputs = ElementOutputs { wanted: of_each, selected, view, place: &place };
            found.extend(self.arrange(client, run, outputs, plan)?);
        }
        bar.finish_and_clear();
        if let Some(name) = &self.output_name
            && found.is_empty()
        {
            return Err(CliError::Usage(explain_absence(client, run, name, names)?));
        }
        let needs_checkpoint = self.checkpoint && !self.all && !self.workdir;
        if needs_checkpoint && !found.iter().any(|found| found.is_checkpoint) {
            return Err(match self.save {
                Some(number) => CliError::Usage(format!(
                    "the checkpoint directory was empty at save {number}; `--workdir` fetches the other files of that time"
                )),
                None => tidegate_console::checkpoint::none(run),
            });
        }
        plan.outputs.extend(found);
        if run.summary.steps.is_some() && !PipelineDocument::is_sweep(&run.job) {
            self.find_of_steps(client, name, folder, plan)?;
        }
        Ok(())
    }

    /// Lists the outputs of the chosen attempt, or as of the chosen save.
    fn list_outputs(
        &self,
        client: &Client,
        name: &str,
        element: Option<u32>,
    ) -> Result<OutputList, CliError> {
        Ok(match self.save {
            Some(_) => client.outputs_at_save(name, element, self.save)?,
            None => client.outputs_of_attempt(name, element, self.attempt)?,
        })
    }

    /// Selects the outputs of the steps of pipeline `name` if `--all` was given. Otherwise only prints a hint about
    /// that option.
    fn find_of_steps(
        &self,
        client: &Client,
        name: &str,
        folder: &Path,
        plan: &mut DownloadPlan,
    ) -> Result<(), CliError> {
        if !self.all {
            note(format_args!("run {name} is a pipeline; --all fetches the outputs of its steps too"));
            return Ok(());
        }
        for (step, run) in tidegate_console::follow::steps::list_started(client, name)? {
            let details = client.run(&run, None)?;
            let folder = folder.join("steps").join(step);
            let of_step = RunDownloadArgs { name: run, element: None, attempt: None, ..self.clone() };
            of_step.find(client, &details, &folder, plan)?;
            // The combined output lacks or renames files that several instances have written.
            let instances = if details.gang.is_some() && !self.workdir { details.summary.count } else { 1 };
            for instance in 1..instances {
                let of_instance = RunDownloadArgs { element: Some(instance), ..of_step.clone() };
                of_instance.find(client, &details, &folder.join(format!("instance-{instance}")), plan)?;
            }
        }
        Ok(())
    }

    /// Returns the elements to download, each with its target folder.
    fn list_targets(
        &self,
        client: &Client,
        run: &RunDetails,
        folder: &Path,
    ) -> Result<Vec<(Option<u32>, PathBuf)>, CliError> {
        if self.element.is_some() || run.summary.count == 1 || run.gang.is_some() {
            return Ok(vec![(resolve_element(client, &self.name, self.element)?, folder.to_owned())]);
        }
        if self.attempt.is_some() {
            return Err(CliError::Usage(
                "each element of an array has its own attempts; add --element N".to_owned(),
            ));
        }
        let indices = ArrayIndices::of_job(&run.job);
        let place = |element| (Some(element), folder.join(indices.index(element).to_string()));
        Ok(client.attempted_elements(&run.summary.name)?.into_iter().map(place).collect())
    }

    /// Reports the downloaded outputs on standard error.
    fn report(&self, run: &RunDetails, found: &[DownloadOutput], remote: &BTreeMap<String, String>) {
        let name = &run.summary.name;
        let count = run.summary.count;
        if found.is_empty()
            && let Some(attempt) = self.attempt
        {
            note(format_args!("attempt {attempt} of run {name} has stored no output files"));
        } else if found.is_empty()
            && PipelineDocument::is_sweep(&run.job)
            && run.summary.state != RunState::Completed
        {
            note(format_args!(
                "sweep {name} has not completed, so it has no outputs; `tidegate run best {name}` fetches those of a trial"
            ));
        } else if found.is_empty() && remote.is_empty() {
            let yet = if run.summary.state.is_over() { "" } else { " yet" };
            note(format_args!("run {name} has no output files{yet}"));
            if run.summary.state == RunState::Running {
                note(format_args!(
                    "`tidegate run ls {name}` lists what it has not stored yet too, and `tidegate cp {name}:PATH .` fetches that"
                ));
            }
            if let Some(directory) =
                run.job["tidegate"]["slurm"]["chdir"].as_str().filter(|path| path.starts_with('/'))
            {
                note(format_args!("its script works in place, so its files are in {directory}"));
            }
        }
        if self.output_name.is_none() {
            remote.values().for_each(note);
        }
        let mut sums: BTreeMap<&str, (u32, u64, u64)> = BTreeMap::new();
        for DownloadOutput { output, element, .. } in found {
            let has_all = element.is_none() && run.summary.parent.is_some();
            let elements = if has_all { run.summary.elements.completed } else { 1 };
            let sum = sums.entry(&output.name).or_default();
            *sum = (sum.0 + elements, sum.1 + output.files, sum.2 + output.bytes);
        }
        for (output, (elements, files, bytes)) in sums {
            let of = match self.element {
                None if count > 1 && run.gang.is_none() => format!(" of {elements} of {count} elements"),
                _ => String::new(),
            };
            let output = if output == "default" { "working directory" } else { output };
            note(format_args!(
                "{output}{of}: {files} file{}, {}",
                if files == 1 { "" } else { "s" },
                size(bytes)
            ));
        }
        let has_outputs = found.iter().any(|found| !found.is_checkpoint);
        if has_outputs && count == 1 && !run.summary.state.is_over() && self.attempt.or(self.save).is_none() {
            note(format_args!("run {name} has not ended, so these are the files that it has stored so far"));
        }
        if run.gang.is_some()
            && self.element.is_none()
            && has_outputs
            && run.summary.elements.completed < count
        {
            note(format_args!("not all of its {count} instances have completed, so files may be missing"));
        }
    }
}

/// Fetches the job's own MLflow runs, keyed by element. Prints a note if the job's command has started further runs.
fn fetch_own_runs(client: &Client, run: &RunDetails) -> Result<BTreeMap<Option<u32>, TrackedRun>, CliError> {
    let name = &run.summary.name;
    // The server serves the best trial's artifacts under the sweep's own tracked run.
    if PipelineDocument::is_sweep(&run.job) {
        return Ok(find_tracked(client, name)?.into_iter().map(|own| (None, own)).collect());
    }
    let (own, started): (Vec<_>, Vec<_>) = fetch_logged_runs(client, name)?.into_iter().partition(is_own);
    if !started.is_empty() {
        let list = format!("tidegate run list --job {name}{}", client.workspace_option());
        note(format_args!(
            "it has started more runs, which are downloaded by their ids; `{list}` shows them"
        ));
    }
    Ok(own.into_iter().map(|run| (run.element, run)).collect())
}

/// Returns `true` if `run` is an array that is a step of a pipeline. Once such a step is reused it has only combined
/// outputs, and its files must be downloaded to the same paths whether it was reused or not.
fn is_array_step(client: &Client, run: &RunDetails) -> Result<bool, CliError> {
    let is_array = !run.job["tidegate"]["array"].is_null() && run.job["outputs"][SHARDS].is_null();
    match run.summary.parent.as_ref().filter(|_| is_array) {
        Some(parent) => Ok(client.run_status(parent)?.is_pipeline),
        None => Ok(false),
    }
}

/// Prints what is missing or doubtful in the outputs of a run.
fn note_caveats(client: &Client, run: &RunDetails) -> Result<(), ClientError> {
    let name = &run.summary.name;
    let notes = if PipelineDocument::is_sweep(&run.job) {
        tidegate_console::follow::trials::best(client, name, 1)?.notes
    } else if run.summary.steps.is_some() {
        run.notes.clone()
    } else {
        client.run_status(name)?.notes
    };
    notes.iter().for_each(note);
    Ok(())
}

/// Prints what is missing or doubtful in the outputs of the run that an address `azureml://jobs/RUN/…` refers to.
/// Prints nothing for other addresses.
pub(crate) fn note_caveats_at(client: &Client, address: &str) -> Result<(), ClientError> {
    let name = address.strip_prefix("azureml://jobs/").and_then(|rest| rest.split(['/', '[']).next());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(()) };
    match client.run(name, None) {
        // The name may be an MLflow run ID. If it is not, the error is reported when the address is used.
        Err(error) if is_unknown_run(&error) => Ok(()),
        run => note_caveats(client, &run?),
    }
}

fn explain_absence(
    client: &Client,
    run: &RunDetails,
    output: &str,
    stored: BTreeSet<String>,
) -> Result<String, CliError> {
    let mut remote = list_remote_outputs(client, run)?;
    if let Some(hint) = remote.remove(output) {
        return Ok(hint);
    }
    let names: Vec<String> = stored.into_iter().chain(remote.into_keys()).collect();
    let has = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Ok(format!("run {} has no output `{output}`; it has: {has}", run.summary.name))
}

/// Returns the names of the outputs that were written to a datastore, each with a sentence that explains how to fetch
/// it.
pub(super) fn list_remote_outputs(
    client: &Client,
    run: &RunDetails,
) -> Result<BTreeMap<String, String>, CliError> {
    let name = &run.summary.name;
    let workspace = client.workspace_option();
    if PipelineDocument::is_sweep(&run.job) {
        let best = resolve_to_one_run(client, run)?;
        return match best.filter(|_| run.summary.state == RunState::Completed) {
            Some(trial) => list_remote_outputs(client, &client.run(&trial, None)?),
            None => Ok(BTreeMap::new()),
        };
    }
    let of_command = run.job["tidegate"]["data"]["outputs"].as_object().into_iter().flatten();
    let outputs = of_command.map(|(output, _)| output).chain(&run.remote_outputs);
    let hints = outputs.map(|output| {
        let copy = format!("tidegate data cp azureml://jobs/{name}/outputs/{output} {output}{workspace}");
        (output.clone(), format!("the output `{output}` is in a datastore; fetch it with `{copy}`"))
    });
    Ok(hints.collect())
}

/// Creates `folder` with a download marker if it is new and below the current directory, so that it is not uploaded as
/// code of the next run.
pub(crate) fn write_folder_marker(folder: &Path) -> anyhow::Result<()> {
    let is_below = folder.is_relative() || std::env::current_dir().is_ok_and(|here| folder.starts_with(here));
    if is_below && !folder.exists() {
        let made = std::fs::create_dir_all(folder.join(DOWNLOAD_MARKER));
        made.with_context(|| format!("cannot create the directory {}", folder.display()))?;
    }
    Ok(())
}
