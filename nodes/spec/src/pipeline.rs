//! Pipelines, sweeps and components.
//!
//! A file becomes one JSON document, in which the files of components stand inline. A client replaces its local paths, and the
//! server compiles it to a plan. Errors name a key of that document; only the client, which has the files, can turn it into a line.

mod automl;
mod body;
mod compile;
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
mod string_inputs;
mod sweep;

pub use body::PipelineBody;
pub use compile::{CompiledPipeline, FindComponent};
pub(crate) use expression::is_expression;
pub(crate) use keys::SWEEP_LIMITS;
pub use keys::{PIPELINE_KEYS, SWEEP_KEYS};
pub(crate) use mini_batches::SETTINGS as MINI_BATCH_SETTINGS;
pub use mini_batches::{PROGRAMS_INPUT, SHARDS};
pub use parts::PipelinePart;
pub use plan::{ModelToRegister, PipelinePlan, PlannedStep, STEP_LIMIT, StepInput, StepOutput};
pub use sweep::{SweepSettings, TRIAL_LIMIT, short_number};

use serde_json::Value;

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::reader::fields::{Field, Fields, join_key_path};
use crate::reader::source_map::SourceMap;
use crate::reader::tree;
use crate::values::expand::fill_expression;

/// How deeply pipelines may be nested.
const NESTING_LIMIT: usize = 8;

/// A pipeline job or a component, with all components that it names by file.
#[derive(Debug, Clone, PartialEq)]
pub struct PipelineDocument {
    /// The keys of the file, which is also the form of the REST API. Local paths start at the folder of the first file.
    pub json: Value,
    /// The positions in each file, after the key at which its content stands.
    files: Vec<(String, SourceMap)>,
}

impl PipelineDocument {
    /// A document that was not read from a file. Nothing is checked yet.
    pub fn from_json(json: Value) -> PipelineDocument {
        PipelineDocument { json, files: Vec::new() }
    }

    /// Whether a job in JSON is a sweep. AutoML is one too.
    pub fn is_sweep(job: &Value) -> bool {
        match job.get("type").and_then(Value::as_str) {
            Some(kind) => kind.eq_ignore_ascii_case("sweep") || automl::is_automl(job),
            None => job.get("trial").is_some(),
        }
    }

    /// Whether a job, a step or a component in JSON is a parallel one.
    pub fn is_parallel(job: &Value) -> bool {
        job["type"].as_str().map_or(job["task"].is_object(), |kind| kind.eq_ignore_ascii_case("parallel"))
    }

    /// Whether a job in JSON is such a document: a pipeline, a sweep or a parallel job.
    pub fn is_pipeline(job: &Value) -> bool {
        match job.get("type").and_then(Value::as_str) {
            _ if PipelineDocument::is_sweep(job) || PipelineDocument::is_parallel(job) => true,
            Some(kind) => kind.eq_ignore_ascii_case("pipeline"),
            None => job.get("jobs").is_some(),
        }
    }

    /// Replaces `${{name}}` in the pipeline's own literal inputs.
    pub fn fill_name(&mut self, name: &str) {
        let Some(Value::Object(inputs)) = self.json.get_mut("inputs") else { return };
        for input in inputs.values_mut() {
            if let Value::String(text) = input {
                *text = fill_expression(text, "name", name);
            }
        }
    }

    /// An error with the file and line of a key of the document.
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

    /// The same for an error whose key starts at the key `below`. An error that names its file stays as it is.
    pub fn locate(&self, below: &str, error: SpecError) -> SpecError {
        match error.place() {
            ErrorLocation { file: None, key: Some(key), .. } => {
                self.error_at(&join_key_path(below, key), error.problem().clone())
            }
            _ => error,
        }
    }
}

/// The value of a key. Azure ML takes a key without a value as absent.
fn present<'a>(fields: &Fields<'a>, key: &str) -> Option<Field<'a>> {
    fields.get(key).filter(|field| field.node.value != tree::Value::Null)
}

/// The entries of a map that may be absent.
fn read_entries<'a>(fields: &Fields<'a>, key: &str) -> Result<Vec<(&'a str, Field<'a>)>, SpecError> {
    present(fields, key).map_or(Ok(Vec::new()), |field| field.entries())
}

fn not_yet(field: &Field<'_>, what: impl Into<String>, advice: &'static str) -> SpecError {
    field.error(SpecProblem::Unsupported { what: what.into(), advice: Some(advice) })
}

/// Ends the message about an unknown name with the likely one, or else with those that there are.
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
