//! Turns the values of `--include` that cannot be part of the code into inputs that appear in the working directory.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::run_files::{StartingFiles, find_setting};
use tidegate_spec::changes::set_entry;
use tidegate_spec::{DataAddress, DataPath};
use tidegate_store::FolderTree;

#[derive(Default)]
pub(crate) struct PlacedInput {
    /// The path in the working directory, or `.` for that directory itself.
    pub(crate) path: String,
    /// The input's keys in a job, or `None` if it only omits files.
    pub(crate) keys: Option<Value>,
    /// The paths in the working directory at which it has files and directories, if they are known.
    pub(crate) entries: Option<BTreeSet<String>>,
    /// The paths in the working directory that the source has deleted.
    pub(crate) omitted: Vec<String>,
    /// The directories of the code whose place it takes as a whole.
    pub(crate) replaced: BTreeSet<String>,
    /// The checkpoint directory of the source, if that is a whole run with a checkpoint.
    pub(crate) checkpoint_dir: Option<String>,
    /// The run that it comes from, if its files keep their paths.
    pub(crate) source: Option<SourceFiles>,
}

pub(crate) struct SourceFiles {
    pub(crate) written: FolderTree,
    pub(crate) started: StartingFiles,
    /// The path that is included, which is empty for all files.
    pub(crate) part: String,
}

impl PlacedInput {
    /// Creates an input from an address, or from a path that is relative to the current directory.
    pub(crate) fn from_source(path: &str, source: &str) -> Result<PlacedInput, CliError> {
        let source = match DataPath::parse(source) {
            DataPath::Local(local) if DataAddress::parse(source).is_none() => {
                let local = expand_home(Path::new(&local));
                std::path::absolute(local).map_err(anyhow::Error::from)?.display().to_string()
            }
            _ => source.to_owned(),
        };
        let keys = Some(json!({"path": source}));
        Ok(PlacedInput { path: path.to_owned(), keys, ..PlacedInput::default() })
    }

    /// Returns `true` if the input gives the run something at `path`, or a directory above it.
    pub(crate) fn provides(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.path) || self.may_have(path.trim_end_matches('/'))
    }

    fn may_have(&self, path: &str) -> bool {
        match &self.entries {
            Some(entries) => entries.contains(path),
            None => Path::new(path).starts_with(&self.path),
        }
    }

    /// Adds the input to a command job or a sweep.
    pub(crate) fn add_to(&self, job: &mut Value) -> Result<(), CliError> {
        let Some(keys) = &self.keys else { return Ok(()) };
        let mut name =
            format!("include_{:.60}", self.path.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        while !job["inputs"][&name].is_null() {
            name.push('_');
        }
        let known = find_setting(job, "input_paths");
        let mut paths = known.and_then(Value::as_object).cloned().unwrap_or_default();
        paths.insert(name.clone(), json!(self.path));
        set_entry(job, "inputs", &name, keys.clone())
            .and_then(|()| set_entry(job, "tidegate", "input_paths", paths.into()))
            .map_err(|error| CliError::Usage(format!("--include {}: {error}", self.path)))
    }
}

/// Adds to `job` the paths that the sources of `inputs` have deleted, unless that input or a later one has them.
pub(crate) fn add_omitted_paths(inputs: &[PlacedInput], job: &mut Value) -> Result<(), CliError> {
    let known = find_setting(job, "omit_paths");
    let known = known.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let mut omitted: BTreeSet<String> = known.map(str::to_owned).collect();
    let had_any = !omitted.is_empty();
    for input in inputs {
        omitted.extend(input.omitted.iter().cloned());
        omitted.retain(|path| !input.may_have(path));
    }
    if omitted.is_empty() && !had_any {
        return Ok(());
    }
    set_entry(job, "tidegate", "omit_paths", json!(omitted))
        .map_err(|error| CliError::Usage(format!("--include: {error}")))
}

/// Replaces a leading `~` with the home directory, which most shells do not do after `PATH=`.
fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !path.exists() => home.join(rest),
        _ => path.to_owned(),
    }
}
