//! `tidegate run download` downloads outputs.

mod local_edits;
mod outputs;

pub(crate) use self::outputs::list_blob;
use self::outputs::{DownloadOutput, OutputContents, OutputFiles, OutputSelection, fetch_files};
use super::show::find_tracked;
use super::tracked::{fetch_logged_runs, is_own, is_unknown_run};
use crate::array_index::resolve_element;
use crate::error::CliError;
use crate::follow::trials::resolve_to_one_run;
use crate::output::{OutputFormat, note};
use crate::printable::one_line;
use crate::table::size;
use crate::upload::progress;
use anyhow::Context as _;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tidegate_api::{OutputList, OutputView, RunDetails, RunState, Timestamp, TrackedRun};
use tidegate_client::{Client, ClientError, SharedServerBlobs};
use tidegate_spec::{ArrayIndices, PipelineDocument, SHARDS};
use tidegate_store::{DOWNLOAD_MARKER, MaterializeError, MissingEntries};

#[derive(Clone, Debug, Args)]
pub(crate) struct RunDownloadArgs {
    /// Name of the run, or name or ID of an MLflow run
    pub(super) name: String,
    /// Only download this named output of the job
    #[arg(long, value_name = "OUTPUT", conflicts_with = "all")]
    output_name: Option<String>,
    /// Also download named outputs, and those of pipeline steps
    #[arg(long)]
    all: bool,
    /// Download the last stored checkpoint; with `--all`, in addition to the outputs
    #[arg(long, conflicts_with = "output_name")]
    checkpoint: bool,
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
    /// Write into the current directory, or that of `--out`, and replace and list the files that differ
    #[arg(long)]
    update: bool,
    /// Only download the files of this array element or instance
    #[arg(long, value_name = "N", aliases = ["rank", "instance"])]
    element: Option<u32>,
    /// Download the outputs of this attempt, to ./NAME-attempt-N [default: the last attempt]
    #[arg(long, value_name = "N", conflicts_with = "checkpoint")]
    attempt: Option<u32>,
}

impl RunDownloadArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if !self.checkpoint && (self.file.is_some() || self.refresh) && self.save.is_none() {
            return Err(CliError::Usage("--file and --refresh need --checkpoint or --save".to_owned()));
        }
        if !self.checkpoint && self.save.is_some() {
            return RunDownloadArgs { checkpoint: true, ..self.clone() }.run(format, client);
        }
        let run = match client.run(&self.name, None) {
            Err(error) if is_unknown_run(&error) => return self.run_tracked(format, client, error),
            run => run?,
        };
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
        let mut found = match self.find_checkpoint_trial(client, &run)? {
            Some(name) => {
                let trial = client.run(&name, None)?;
                RunDownloadArgs { name, ..self.clone() }.find(client, &trial, &folder)?
            }
            None => self.find(client, &run, &folder)?,
        };
        self.write(client, &mut found, &folder, run.summary.submitted_at.as_ref())?;
        self.report(&run, &found, &list_remote_outputs(client, &run)?);
        note_caveats(client, &run)?;
        format.print(
            &found,
            |found| if found.is_empty() { String::new() } else { folder.display().to_string() },
        )
    }

    /// Returns the name of the best trial if `run` is a sweep and `--checkpoint` was given. A sweep inherits the
    /// outputs of its best trial, but not the checkpoint.
    fn find_checkpoint_trial(
        &self,
        client: &Client,
        run: &RunDetails,
    ) -> Result<Option<String>, ClientError> {
        if !self.checkpoint || !PipelineDocument::is_sweep(&run.job) {
            return Ok(None);
        }
        let trial = resolve_to_one_run(client, run)?;
        trial.iter().for_each(|trial| note(format_args!("the best trial is {trial}")));
        Ok(trial)
    }

    /// Downloads all outputs of a run, and returns their folders.
    pub(super) fn fetch_all(client: &Client, name: &str, folder: &Path) -> Result<Vec<PathBuf>, CliError> {
        let all = RunDownloadArgs {
            name: name.to_owned(),
            output_name: None,
            all: true,
            checkpoint: false,
            save: None,
            file: None,
            refresh: false,
            path: None,
            update: false,
            element: None,
            attempt: None,
        };
        let mut found = all.find(client, &client.run(&all.name, None)?, folder)?;
        all.write(client, &mut found, folder, None)?;
        client.run_status(&all.name)?.notes.iter().for_each(note);
        Ok(found.into_iter().map(|found| found.place).collect())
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
        if self.output_name.is_some() || self.checkpoint || self.attempt.or(self.element).is_some() {
            return Err(CliError::Usage(
                "an MLflow run has only artifacts and models; these options need the name of a job"
                    .to_owned(),
            ));
        }
        let folder = self.choose_folder(&run.id);
        let mut found = DownloadOutput::list_logged(client, &run, &folder)?;
        self.write(client, &mut found, &folder, None)?;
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

    fn write(
        &self,
        client: &Client,
        found: &mut [DownloadOutput],
        folder: &Path,
        submitted: Option<&Timestamp>,
    ) -> Result<(), CliError> {
        let trees = found
            .iter_mut()
            .map(|found| fetch_files(client, found, self.file.as_deref()))
            .collect::<Result<Vec<_>, _>>()?;
        // Check all outputs before any file is written.
        let missing = found.iter().zip(&trees).map(|(found, files)| {
            MissingEntries::compare(&files.tree, &found.place, self.update || self.refresh)
        });
        let missing = missing.collect::<Result<Vec<_>, _>>().map_err(|error| match &error {
            MaterializeError::Exists(path)
                if self.checkpoint && !self.all && !self.update && path.is_file() =>
            {
                anyhow::anyhow!("{error}, or add `--refresh` to replace it")
            }
            MaterializeError::Exists(path) if !self.update && path.is_file() => {
                anyhow::anyhow!("{error}, or replace it with `tidegate download {} --update`", self.name)
            }
            _ => anyhow::Error::from(error),
        })?;
        for (output, missing) in found.iter_mut().zip(&missing) {
            output.replaced = missing.list_replaced();
            for path in &output.replaced {
                let show = |path: &Path| {
                    one_line(&path.strip_prefix(".").unwrap_or(path).to_string_lossy()).to_string()
                };
                let backup =
                    if self.refresh { None } else { local_edits::back_up_if_edited(path, submitted)? };
                let kept = backup.map(|backup| {
                    format!("; it changed after the submission, and is kept as {}", show(&backup))
                });
                note(format_args!("replacing {}{}", show(path), kept.unwrap_or_default()));
            }
        }
        if !found.is_empty() {
            write_folder_marker(folder)?;
        }
        missing.iter().for_each(crate::upload::warn_about_changes);
        let bar = progress("downloading", missing.iter().map(MissingEntries::bytes).sum());
        let blobs = SharedServerBlobs { client, received: &|bytes| bar.inc(bytes) };
        for (missing, files) in missing.iter().zip(&trees) {
            missing
                .write_in_parallel(&OutputContents { files, blobs: &blobs })
                .map_err(anyhow::Error::from)?;
        }
        bar.finish_and_clear();
        for (found, OutputFiles { tree, times, .. }) in found.iter().zip(&trees) {
            if found.is_checkpoint && self.file.is_none() {
                outputs::note_leftovers(tree, &found.place);
            }
            let set = times.iter().try_for_each(|times| times.apply(tree, &found.place));
            set.with_context(|| format!("cannot set the file times in {}", found.place.display()))?;
        }
        Ok(())
    }

    fn selection(&self) -> OutputSelection<'_> {
        match &self.output_name {
            Some(name) => OutputSelection::Named(name),
            None if self.checkpoint && !self.all => OutputSelection::Nothing,
            None if self.all => OutputSelection::All,
            None => OutputSelection::Default,
        }
    }

    /// Selects the outputs to download, and the folder for each.
    fn find(
        &self,
        client: &Client,
        run: &RunDetails,
        folder: &Path,
    ) -> Result<Vec<DownloadOutput>, CliError> {
        let wanted = self.selection();
        let mut found = Vec::new();
        let mut names = BTreeSet::new();
        let name = &run.summary.name;
        let indices = ArrayIndices::of_job(&run.job);
        let mut notified = false;
        // Logged artifacts are shared by all attempts, so omit them when a specific attempt is requested.
        let with_logged =
            matches!(wanted, OutputSelection::All | OutputSelection::Default) && self.attempt.is_none();
        let tracked_runs = if with_logged { fetch_own_runs(client, run)? } else { BTreeMap::new() };
        let mut of_each = wanted;
        if self.element.or(self.attempt).is_none() && is_array_step(client, run)? {
            let combined = OutputList { checkpoint: None, ..client.outputs_of_all_elements(name)? };
            found.extend(wanted.select_for_element(combined, None, folder, &mut names));
            of_each = OutputSelection::Nothing;
        }
        for (element, place) in self.list_targets(client, run, folder)? {
            if let Some(run) = tracked_runs.get(&element).or(tracked_runs.get(&None)) {
                found.extend(DownloadOutput::list_logged(client, run, &place)?);
            }
            let list = self.list_outputs(client, name, element)?;
            if run.gang.is_some() && element.is_none() && !list.combined {
                note(
                    "this server's release sends only the outputs of instance 0; use --instance N for another",
                );
            }
            if let Some(other) = list.other_attempts.last().filter(|_| self.attempt.is_none() && !notified) {
                let part = element.map(|element| format!(" --element {}", indices.index(element)));
                let options = part.unwrap_or_default() + &client.workspace_option();
                note(format_args!(
                    "earlier attempts have outputs of their own; `tidegate run download {name} --attempt {other}{options}` \
                     fetches those of one"
                ));
                notified = true;
            }
            found.extend(of_each.select_for_element(list, element, &place, &mut names));
        }
        if run.summary.steps.is_some() && !PipelineDocument::is_sweep(&run.job) {
            found.extend(self.find_of_steps(client, name, folder)?);
        }
        let checkpoints = found.iter().filter(|found| found.is_checkpoint).count();
        if self.checkpoint && !self.all && checkpoints == 0 {
            return Err(crate::checkpoint::none(run));
        }
        if !self.checkpoint && checkpoints > 0 {
            found.retain(|found| !found.is_checkpoint);
            let workspace = client.workspace_option();
            note(format_args!(
                "run {name} has a checkpoint; `tidegate run download {name} --checkpoint{workspace}` fetches it"
            ));
        }
        match &self.output_name {
            Some(name) if found.is_empty() => {
                Err(CliError::Usage(explain_absence(client, run, name, names)?))
            }
            _ => Ok(found),
        }
    }

    /// Lists the outputs of the chosen attempt, with the chosen save as their checkpoint.
    fn list_outputs(
        &self,
        client: &Client,
        name: &str,
        element: Option<u32>,
    ) -> Result<OutputList, CliError> {
        let mut list = client.outputs_of_attempt(name, element, self.attempt)?;
        if self.attempt.is_some() && list.attempt != self.attempt {
            return Err(CliError::Usage("--attempt needs a server of a later release".to_owned()));
        }
        if let Some(number) = self.save {
            list.checkpoint = Some(client.get_save(name, element, number)?);
        }
        Ok(list)
    }

    /// Selects the outputs of the steps of pipeline `name` if `--all` was given. Otherwise only prints a hint about
    /// that option.
    fn find_of_steps(
        &self,
        client: &Client,
        name: &str,
        folder: &Path,
    ) -> Result<Vec<DownloadOutput>, CliError> {
        let mut found = Vec::new();
        if !self.all {
            note(format_args!("run {name} is a pipeline; --all fetches the outputs of its steps too"));
            return Ok(found);
        }
        for (step, run) in crate::follow::steps::list_started(client, name)? {
            let details = client.run(&run, None)?;
            let folder = folder.join("steps").join(step);
            let of_step = RunDownloadArgs { name: run, element: None, attempt: None, ..self.clone() };
            found.extend(of_step.find(client, &details, &folder)?);
            // Scripts written for 0.2.0 expect the files of the other instances in `instance-N` directories.
            let instances = if details.gang.is_some() { details.summary.count } else { 1 };
            for instance in 1..instances {
                let of_instance = RunDownloadArgs { element: Some(instance), ..of_step.clone() };
                found.extend(of_instance.find(
                    client,
                    &details,
                    &folder.join(format!("instance-{instance}")),
                )?);
            }
        }
        Ok(found)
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
        Ok((0..run.summary.count).map(place).collect())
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
            note(format_args!(
                "{output}{of}: {files} file{}, {}",
                if files == 1 { "" } else { "s" },
                size(bytes)
            ));
        }
        let has_outputs = found.iter().any(|found| !found.is_checkpoint);
        if run.gang.is_some()
            && self.element.is_none()
            && has_outputs
            && run.summary.elements.completed < count
        {
            note(format_args!("not all of its {count} instances have completed, so files may be missing"));
        }
    }
}

/// Downloads `files`, which are stored like a checkpoint, into `folder`, or `only` one path of them. Replaces no local file.
pub(crate) fn download_stored_directory(
    client: &Client,
    files: OutputView,
    only: Option<String>,
    folder: &Path,
) -> Result<OutputView, CliError> {
    let mut found = DownloadOutput {
        output: files,
        element: None,
        place: folder.to_owned(),
        is_checkpoint: true,
        replaced: Vec::new(),
    };
    let files = fetch_files(client, &mut found, only.as_deref())?;
    let missing = MissingEntries::compare(&files.tree, folder, false).map_err(anyhow::Error::from)?;
    write_folder_marker(folder)?;
    crate::upload::warn_about_changes(&missing);
    let bar = progress("downloading", missing.bytes());
    let blobs = SharedServerBlobs { client, received: &|bytes| bar.inc(bytes) };
    missing
        .write_in_parallel(&OutputContents { files: &files, blobs: &blobs })
        .map_err(anyhow::Error::from)?;
    bar.finish_and_clear();
    if let Some(times) = &files.times {
        times
            .apply(&files.tree, folder)
            .with_context(|| format!("cannot set the file times in {}", folder.display()))?;
    }
    Ok(found.output)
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
        crate::follow::trials::best(client, name, 1)?.notes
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
