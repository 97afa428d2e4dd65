//! Turns the values of `--include` that cannot be part of the code into inputs that appear in the working directory.

use super::taken_name::fetch_tree;
use crate::commands::run::names::{NameUse, resolve_name};
use crate::error::CliError;
use crate::output::note;
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::RunState;
use tidegate_client::Client;
use tidegate_spec::changes::set_entry;
use tidegate_spec::{DataAddress, DataPath};
use tidegate_store::FolderTree;

/// The prefix of a source that is the files of a run.
pub(super) const RUN: &str = "run:";

pub(super) struct PlacedInput {
    /// The path in the working directory, or `.` for that directory itself.
    path: String,
    /// The input's keys in a job.
    keys: Value,
    /// The files, if they are all those of a run.
    files: Option<FolderTree>,
}

impl PlacedInput {
    /// Creates an input from an address, or from a path that is relative to the current directory.
    pub(super) fn from_source(path: &str, source: &str) -> Result<PlacedInput, CliError> {
        let source = match DataPath::parse(source) {
            DataPath::Local(local) if DataAddress::parse(source).is_none() => {
                std::path::absolute(local).map_err(anyhow::Error::from)?.display().to_string()
            }
            _ => source.to_owned(),
        };
        Ok(PlacedInput { path: path.to_owned(), keys: json!({"path": source}), files: None })
    }

    /// Creates an input from `NAME` or `NAME/PATH`. If only one of the two paths is given, the other is the same.
    pub(super) fn from_run(
        path: Option<&str>,
        source: &str,
        client: &Client,
    ) -> Result<PlacedInput, CliError> {
        let (run, inner) = source.split_once('/').unwrap_or((source, path.unwrap_or_default()));
        let inner = if inner == "." { "" } else { inner.trim_start_matches("./").trim_end_matches('/') };
        let (name, element) = run.split_at(run.find('[').unwrap_or(run.len()));
        let mut name = name.to_owned();
        resolve_name(client, &mut name, NameUse::Read)?;
        let status = client.run_status(&name)?;
        if element.is_empty() && !status.state.is_over() {
            return Err(CliError::Usage(format!(
                "--include {RUN}{source}: run {name} has not ended, so its files are not known; submit after \
                 `tidegate wait {name}{}`, or make both runs steps of a pipeline",
                client.workspace_option()
            )));
        }
        if element.is_empty() && status.state != RunState::Completed {
            note(format_args!("warning: run {name} has not completed, so its files may be incomplete"));
        }
        status.notes.iter().for_each(|text| note(format_args!("run {name}: {text}")));
        let path = path.unwrap_or(if inner.is_empty() { "." } else { inner });
        let outputs = if path == "." && status.count == 1 {
            client.outputs_of_attempt(&name, None, None)?.items
        } else {
            Vec::new()
        };
        let default = outputs.iter().find(|output| output.name == "default");
        let files = default.and_then(|output| fetch_tree(client, &json!(format!("tree:{}", output.tree))));
        // The run gets its own copy, because a second stage of training overwrites the model of the first.
        let address = format!("azureml://jobs/{name}{element}/outputs/default/paths/{inner}");
        Ok(PlacedInput { path: path.to_owned(), keys: json!({"path": address, "mode": "download"}), files })
    }

    /// Returns `true` if the input gives the run something at `path`.
    pub(super) fn provides(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.path)
            || self.files.as_ref().is_some_and(|files| files.get(path.trim_end_matches('/')).is_some())
    }

    /// Adds the input to a command job or a sweep.
    pub(super) fn add_to(&self, job: &mut Value) -> Result<(), CliError> {
        let mut name =
            format!("include_{:.60}", self.path.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        while !job["inputs"][&name].is_null() {
            name.push('_');
        }
        // A sweep's own map replaces that of its trial.
        let known = job.pointer("/tidegate/input_paths").or(job.pointer("/trial/tidegate/input_paths"));
        let mut paths = known.and_then(Value::as_object).cloned().unwrap_or_default();
        paths.insert(name.clone(), json!(self.path));
        set_entry(job, "inputs", &name, self.keys.clone())
            .and_then(|()| set_entry(job, "tidegate", "input_paths", paths.into()))
            .map_err(|error| CliError::Usage(format!("--include {}: {error}", self.path)))
    }
}
