//! Reads pipelines, sweeps and components, and compiles them to plans.
//!
//! A file becomes one JSON document, in which the files of components are inlined. A client replaces its local paths,
//! and the server compiles it to a plan. Errors name a key of that document; only the client, which has the files, can
//! turn the key into a line.

mod automl;
mod body;
mod compile;
mod continued;
mod expression;
mod keys;
mod load;
mod mini_batches;
mod order;
mod outputs;
mod parts;
mod plan;
mod ports;
mod search_space;
mod size;
mod step;
mod sweep;

pub use body::PipelineBody;
pub use compile::{CompiledPipeline, FindComponent};
pub use continued::ContinuedStep;
pub(crate) use expression::is_expression;
pub(crate) use keys::SWEEP_LIMITS;
pub use keys::{PIPELINE_KEYS, SWEEP_KEYS};
pub(crate) use mini_batches::SETTINGS as MINI_BATCH_SETTINGS;
pub use mini_batches::{PROGRAMS_INPUT, SHARDS};
pub use parts::PipelinePart;
pub use plan::{ModelToRegister, PipelinePlan, PlannedStep, STEP_LIMIT, StepInput, StepOutput};
pub use sweep::{SweepSettings, TRIAL_LIMIT, short_number};

use std::collections::BTreeSet;

use serde_json::Value;

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::job::changes::{KeyPathError, set};
use crate::reader::fields::{Field, Fields, join_key_path};
use crate::reader::source_map::SourceMap;
use crate::reader::tree;
use crate::values::expand::fill_expression;

/// The maximum depth to which pipelines may be nested.
const NESTING_LIMIT: usize = 8;

/// A pipeline job or a component, with all components that it names by file.
#[derive(Debug, Clone, PartialEq)]
pub struct PipelineDocument {
    /// The keys of the file, which is also the form of the REST API. Local paths are relative to the folder of the
    /// first file.
    pub json: Value,
    /// For each file, the key at which its content is inlined, and the positions of its keys.
    files: Vec<(String, SourceMap)>,
}

impl PipelineDocument {
    /// Creates a document from JSON, without a file. Nothing is checked yet.
    pub fn from_json(json: Value) -> PipelineDocument {
        PipelineDocument { json, files: Vec::new() }
    }

    /// Lets all steps or trials reuse earlier results, except those that say `is_deterministic: false` themselves.
    ///
    /// # Errors
    /// When `settings` is no map.
    pub fn ask_for_reuse(&mut self) -> Result<(), KeyPathError> {
        if Self::is_sweep(&self.json) {
            return set(&mut self.json, "is_deterministic", true.into());
        }
        // A parallel job is also its only step.
        if Self::is_parallel(&self.json) {
            set(&mut self.json, "is_deterministic", Value::Null)?;
        }
        set(&mut self.json, "settings.force_rerun", Value::Null)?;
        set(&mut self.json, "settings.is_deterministic", true.into())
    }

    /// Returns warnings about short durations without a unit in the files.
    pub fn list_bare_durations(&self) -> Vec<SpecError> {
        // Remove duplicates, because many steps may use the same component.
        let mut seen = BTreeSet::new();
        let all = self.files.iter().flat_map(|(_, file)| &file.bare_durations);
        all.filter(|warning| seen.insert(warning.to_string())).cloned().collect()
    }

    /// Returns `true` if the JSON of `job` is a sweep, which includes AutoML.
    pub fn is_sweep(job: &Value) -> bool {
        match job.get("type").and_then(Value::as_str) {
            Some(kind) => kind.eq_ignore_ascii_case("sweep") || automl::is_automl(job),
            None => job.get("trial").is_some(),
        }
    }

    /// Returns `true` if the JSON of a job, a step or a component is a parallel one.
    pub fn is_parallel(job: &Value) -> bool {
        job["type"].as_str().map_or(job["task"].is_object(), |kind| kind.eq_ignore_ascii_case("parallel"))
    }

    /// Returns `true` if the JSON of `job` is a pipeline, a sweep or a parallel job, all of which are read as a
    /// `PipelineDocument`.
    pub fn is_pipeline(job: &Value) -> bool {
        match job.get("type").and_then(Value::as_str) {
            _ if PipelineDocument::is_sweep(job) || PipelineDocument::is_parallel(job) => true,
            Some(kind) => kind.eq_ignore_ascii_case("pipeline"),
            None => job.get("jobs").is_some(),
        }
    }

    /// Replaces `${{name}}` in the pipeline's own literal inputs with `name`.
    pub fn fill_name(&mut self, name: &str) {
        let Some(Value::Object(inputs)) = self.json.get_mut("inputs") else { return };
        for input in inputs.values_mut() {
            if let Value::String(text) = input {
                *text = fill_expression(text, "name", name);
            }
        }
    }

    /// Creates an error at `key` of the document, with the file and line of that key if they are known.
    pub fn error_at(&self, key: &str, problem: SpecProblem) -> SpecError {
        let key = &*automl::find_written_key(&self.json, key);
        let inside = self.files.iter().filter_map(|(at, file)| match at.as_str() {
            "" => Some((key, file)),
            at => Some((key.strip_prefix(at)?.strip_prefix('.')?, file)),
        });
        match inside.min_by_key(|(inner, _)| inner.len()) {
            Some((inner, file)) => file.error(inner, problem),
            None => SpecError::at_key(key, problem),
        }
    }

    /// Adds the file and line to `error`, whose key is relative to the document's key `below`. An error that already
    /// names its file is returned unchanged.
    pub fn locate(&self, below: &str, error: SpecError) -> SpecError {
        match error.place() {
            ErrorLocation { file: None, key: Some(key), .. } => {
                self.error_at(&join_key_path(below, key), error.problem().clone())
            }
            _ => error,
        }
    }
}

/// Returns the value of `key`, or `None` if it is missing or null. Azure ML treats a key without a value as absent.
fn present<'a>(fields: &Fields<'a>, key: &str) -> Option<Field<'a>> {
    fields.get(key).filter(|field| field.node.value != tree::Value::Null)
}

/// Returns the entries of the map at `key`, or an empty list if the key is absent.
fn read_entries<'a>(fields: &Fields<'a>, key: &str) -> Result<Vec<(&'a str, Field<'a>)>, SpecError> {
    present(fields, key).map_or(Ok(Vec::new()), |field| field.entries())
}

fn not_yet(field: &Field<'_>, what: impl Into<String>, advice: &'static str) -> SpecError {
    field.error(SpecProblem::Unsupported { what: what.into(), advice: Some(advice) })
}

/// Returns the end of a message about the unknown `name`: the likely name among `known`, or else a list of the known
/// names.
fn instead<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    match nearest(name, known.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None if known.is_empty() => "it has none".to_owned(),
        None if known.len() > 12 => format!("it has {} and others", known[..12].join(", ")),
        None => format!("it has {}", known.join(", ")),
    }
}

fn too_many_steps(field: &Field<'_>) -> SpecError {
    let what = format!(
        "a pipeline has at most {STEP_LIMIT} steps; let one step do the work of several, or split the pipeline"
    );
    field.error(SpecProblem::TooComplex { what })
}

fn too_deep(field: &Field<'_>) -> SpecError {
    let what = format!(
        "pipelines stand more than {NESTING_LIMIT} deep in each other; if a component names itself, remove that step"
    );
    field.error(SpecProblem::TooComplex { what })
}
