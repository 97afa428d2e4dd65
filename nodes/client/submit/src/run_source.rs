//! Turns the values of `--include` that name the files of a run into inputs.

use super::placed_input::{PlacedInput, SourceFiles};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use tidegate_api::{RunDetails, RunState};
use tidegate_client::Client;
use tidegate_console::array_index::resolve_element;
use tidegate_console::checkpoint::split_save;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::run_files::{
    DEFAULT_CHECKPOINT_PATH, StartingFiles, check_deletions, fetch_best_trial, find_checkpoint_dir,
    stays_inside,
};
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_spec::PipelineDocument;
use tidegate_store::FolderTree;

/// Which files of a run an input has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunSource {
    Workdir,
    Checkpoint,
}

const PREFIXES: [(&str, RunSource); 3] =
    [("run:", RunSource::Workdir), ("workdir:", RunSource::Workdir), ("checkpoint:", RunSource::Checkpoint)];

/// The run that `NAME`, `NAME[INDEX]` or either of them with `@SAVE` refers to.
struct SourceRun {
    /// The run's full name, with the index if one was given.
    name: String,
    /// The run, or the best trial of a sweep.
    details: RunDetails,
    index: Option<u32>,
    save: Option<u32>,
}

/// A part of a run's files, and its path in the new run.
#[derive(Clone, Copy)]
struct IncludedPart<'a> {
    inner: &'a str,
    path: &'a str,
}

impl RunSource {
    pub(crate) fn split_prefix(source: &str) -> Option<(RunSource, &str)> {
        PREFIXES.into_iter().find_map(|(prefix, kind)| Some((kind, source.strip_prefix(prefix)?)))
    }

    /// Creates an input at `path` from `RUN` or `RUN/PATH`.
    pub(crate) fn resolve(
        self,
        path: Option<&str>,
        source: &str,
        client: &Client,
    ) -> Result<PlacedInput, CliError> {
        let (run, inner) = source.split_once('/').map_or((source, None), |(run, inner)| (run, Some(inner)));
        let run = SourceRun::find(client, run, self)?;
        if self == RunSource::Checkpoint {
            return run.include_checkpoint(path, normalize(inner.unwrap_or_default()));
        }

        // If only one of the two paths is given, the other is the same.
        let inner = normalize(inner.or(path).unwrap_or_default());
        let part = IncludedPart { inner, path: path.unwrap_or(if inner.is_empty() { "." } else { inner }) };
        run.include_workdir(client, part)
    }
}

impl SourceRun {
    fn find(client: &Client, given: &str, kind: RunSource) -> Result<SourceRun, CliError> {
        let (run, save) = split_save(given)?;
        let (name, element) = run.split_at(run.find('[').unwrap_or(run.len()));
        let mut name = name.to_owned();
        resolve_name(client, &mut name, NameUse::Read)?;
        let status = client.run_status(&name)?;
        let needs_end = element.is_empty() && save.is_none() && kind != RunSource::Checkpoint;
        if needs_end && !status.state.is_over() {
            return Err(CliError::Usage(format!(
                "--include: run {name} has not ended, so its files are not known; submit after \
                 `tidegate wait {name}{}`, or make both runs steps of a pipeline",
                client.workspace_option()
            )));
        }
        if needs_end && status.state != RunState::Completed {
            return Err(CliError::Usage(format!(
                "--include: run {name} has not completed, so its files may be incomplete; name one of its saves as \
                 `run:{name}@N`, or take what it has left with 'run:{name}[0]'"
            )));
        }
        if element.is_empty() && save.is_none() && status.state != RunState::Completed {
            note(format_args!("run {name} has not completed, so its checkpoint is its latest save"));
        }
        for text in &status.notes {
            note(format_args!("run {name}: {text}"));
        }

        let details = client.run(&name, None)?;
        if details.summary.steps.is_some() && !PipelineDocument::is_sweep(&details.job) {
            return Err(CliError::Usage(format!(
                "--include: run {name} is a pipeline, and each of its steps has its own files; name one as `{name}-STEP`"
            )));
        }
        let details = fetch_best_trial(client, &details)?.unwrap_or(details);
        let index = element.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')?.parse().ok());
        Ok(SourceRun { name: name + element, details, index, save })
    }

    fn is_whole_array(&self) -> bool {
        self.index.is_none() && self.details.summary.count > 1 && self.details.gang.is_none()
    }

    /// Creates an input from `part` of the run's `output`.
    fn build_input(&self, output: &str, part: IncludedPart<'_>) -> PlacedInput {
        let address =
            format!("azureml://jobs/{}/outputs/{}/paths/{}", self.name, self.add_save(output), part.inner);
        // The run gets its own copy, because a second stage of training overwrites the model of the first.
        let keys = Some(json!({"path": address, "mode": "download"}));
        PlacedInput { path: part.path.to_owned(), keys, ..PlacedInput::default() }
    }

    fn add_save(&self, output: &str) -> String {
        self.save.map_or_else(|| output.to_owned(), |number| format!("{output}@{number}"))
    }

    fn find_checkpoint_path(&self) -> &str {
        find_checkpoint_dir(&self.details.job).unwrap_or(DEFAULT_CHECKPOINT_PATH)
    }

    fn include_checkpoint(&self, path: Option<&str>, inner: &str) -> Result<PlacedInput, CliError> {
        let name = &self.name;
        if self.is_whole_array() {
            return Err(CliError::Usage(format!(
                "--include: each element of array {name} has its own checkpoint; name one as '{name}[INDEX]'"
            )));
        }
        if path.is_none() && find_checkpoint_dir(&self.details.job).is_none() {
            note(format_args!(
                "run {name} has no `--checkpoint-dir`, so its checkpoint appears at {DEFAULT_CHECKPOINT_PATH}/; \
                 `--include PATH=checkpoint:{name}` puts it at PATH"
            ));
        }

        let default_path = format!("{}/{inner}", self.find_checkpoint_path());
        let part = IncludedPart { inner, path: path.unwrap_or(default_path.trim_end_matches('/')) };
        Ok(PlacedInput {
            replaced: part.place(inner).into_iter().collect(),
            ..self.build_input("checkpoint", part)
        })
    }

    fn include_workdir(&self, client: &Client, part: IncludedPart<'_>) -> Result<PlacedInput, CliError> {
        let mut input = self.build_input("default", part);
        let run = &self.details.summary.name;
        // A reused array has no elements, and the server explains an index that does not exist.
        let Ok(element) = resolve_element(client, run, self.index) else { return Ok(input) };
        if self.is_whole_array() {
            return Ok(input);
        }
        let list = client.outputs_at_save(run, element, self.save)?;
        let Some(view) = list.workdir else { return Ok(input) };
        let files = client.list_output_files(run, element, &self.add_save("workdir"))?;
        if !files.files().any(|(path, ..)| path == part.inner) {
            check_deletions(run, &view)?;
        }

        if list.checkpoint.is_some() {
            let path = view
                .checkpoint_dir
                .as_deref()
                .filter(|path| stays_inside(path))
                .unwrap_or(DEFAULT_CHECKPOINT_PATH);
            // A part of the checkpoint is replaced as a whole too.
            let outermost = if Path::new(part.inner).starts_with(path) { part.inner } else { path };
            input.replaced.extend(part.place(outermost));
            if part.inner.is_empty() && normalize(part.path).is_empty() {
                input.checkpoint_dir = Some(path.to_owned());
            }
        }

        input.entries = Some(part.place_all(&files));
        input.omitted = view.deleted.paths.iter().filter_map(|path| part.place(path)).collect();
        if !input.omitted.is_empty() && files.files().all(|(path, ..)| part.place(path).is_none()) {
            input.keys = None;
        }
        if normalize(part.path) == part.inner {
            let started = StartingFiles::fetch(client, &self.details.job);
            input.source = Some(SourceFiles { written: files, started, part: part.inner.to_owned() });
        }
        Ok(input)
    }
}

impl IncludedPart<'_> {
    /// Returns the path in the new run of what the source has at `path`, or `None` if that is outside this part.
    fn place(self, path: &str) -> Option<String> {
        let rest = Path::new(path).strip_prefix(self.inner).ok()?.to_str()?;
        Some(normalize(&format!("{}/{rest}", normalize(self.path))).trim_start_matches('/').to_owned())
            .filter(|path| !path.is_empty())
    }

    fn place_all(self, tree: &FolderTree) -> BTreeSet<String> {
        tree.entries().iter().filter_map(|entry| self.place(&entry.path)).collect()
    }
}

/// Removes `./` and a trailing `/`. The top directory becomes the empty path.
fn normalize(path: &str) -> &str {
    if path == "." { "" } else { path.trim_start_matches("./").trim_end_matches('/') }
}
