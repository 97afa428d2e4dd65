//! Reads a file or a text into a typed document.

use std::path::Path;
use std::sync::Arc;

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::diagnostics::likely_cause::likely_cause;
use crate::diagnostics::supported::{find_unsupported, find_unsupported_in_pool};
use crate::import::conversion::Converted;
use crate::job::CommandJob;
use crate::pipeline::PipelineDocument;
use crate::pool::PoolSpec;
use crate::reader::fields::Field;
use crate::reader::kind;
use crate::reader::load::{FILE_LIMIT, read_source};
use crate::reader::source::SourceText;
use crate::reader::tree::parse_yaml;

/// A job, a component or a pool, as read from a file.
#[derive(Debug, Clone, PartialEq)]
pub enum Document {
    Command(Box<CommandJob>),
    Pool(Box<PoolSpec>),
    /// A pipeline or a sweep. Its files are read, and [`PipelineDocument::compile`] checks their keys.
    Pipeline(Box<PipelineDocument>),
    /// A component. Its files are read, and [`PipelineDocument::check_component`] checks their keys.
    Component(Box<PipelineDocument>),
}

impl Document {
    /// Returns the name of the document's kind, such as `job.command` or `compute.amlcompute`.
    pub fn kind(&self) -> &'static str {
        match self {
            Document::Command(_) => kind::COMMAND_JOB,
            Document::Pool(_) => kind::POOL,
            Document::Pipeline(job) if PipelineDocument::is_automl(&job.json) => kind::AUTOML_JOB,
            Document::Pipeline(job) if PipelineDocument::is_sweep(&job.json) => kind::SWEEP_JOB,
            Document::Pipeline(job) if PipelineDocument::is_parallel(&job.json) => kind::PARALLEL_JOB,
            Document::Component(component) if PipelineDocument::is_parallel(&component.json) => {
                kind::PARALLEL_COMPONENT
            }
            Document::Component(component) if crate::is_spark(&component.json) => kind::SPARK_COMPONENT,
            Document::Pipeline(_) => kind::PIPELINE_JOB,
            Document::Component(component) if PipelineDocument::is_pipeline(&component.json) => {
                kind::PIPELINE_COMPONENT
            }
            Document::Component(_) => kind::COMMAND_COMPONENT,
        }
    }

    /// Returns warnings about the keys that have no effect on any server, and about durations without a unit.
    pub fn warnings(&self) -> Vec<SpecError> {
        match self {
            Document::Command(job) => {
                let access = crate::diagnostics::ignored::find_ignored_access(job);
                [access, crate::find_removed_keys(job), job.list_bare_durations()].concat()
            }
            Document::Pool(pool) => crate::find_ignored_in_pool(pool),
            // Ignore errors here, because `findings` reports them.
            Document::Pipeline(document) => {
                [document.check_alone().unwrap_or_default(), document.list_bare_durations()].concat()
            }
            Document::Component(document) => {
                [document.check_component().unwrap_or_default(), document.list_bare_durations()].concat()
            }
        }
    }

    /// Returns the errors for which Tidegate would refuse the document, as far as finding them needs no cluster.
    pub fn findings(&self) -> Vec<SpecError> {
        match self {
            Document::Command(job) => find_unsupported(job),
            Document::Pool(pool) => find_unsupported_in_pool(pool),
            Document::Pipeline(document) => document.check_alone().err().into_iter().collect(),
            Document::Component(document) => document.check_component().err().into_iter().collect(),
        }
    }
}

/// The kind of a file, as detected from its `$schema`, its `type` or its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileKind {
    Job,
    Pool,
    /// Another kind of Azure ML, without its subtype: such as `environment` or `data`.
    Other(String),
}

/// Detects the kind of the YAML file at `path` without checking the rest. Returns `None` if nothing in it indicates a
/// kind, as in a conda file.
///
/// # Errors
/// When the file cannot be read, is not YAML, or has an unknown `type`.
pub fn detect_file_kind(path: &Path) -> Result<Option<FileKind>, SpecError> {
    let source = read_source(path)?;
    let tree = match Converted::from_source(&source)? {
        Some(converted) => converted.to_tree(&source.name)?,
        None => parse_yaml(&source).map_err(|error| likely_cause(&source, &error).unwrap_or(error))?,
    };
    let root = Field::root(&tree, &source);
    match kind::detect(&root) {
        Ok((kind, _)) => Ok(Some(match kind.as_str() {
            kind::COMMAND_JOB | kind::PIPELINE_JOB | kind::SWEEP_JOB | kind::AUTOML_JOB => FileKind::Job,
            kind::PARALLEL_JOB | kind::SPARK_JOB => FileKind::Job,
            kind::POOL | kind::INSTANCE => FileKind::Pool,
            other => FileKind::Other(kind::without_subtype(other).to_owned()),
        })),
        Err(error) if kind::has_kind_key(&root) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Reads the keys of a YAML file, for a kind whose keys only the server checks.
///
/// # Errors
/// When the file cannot be read, or is not a map in YAML.
pub fn read_keys(path: &Path) -> Result<serde_json::Map<String, serde_json::Value>, SpecError> {
    let source = read_source(path)?;
    Field::root(&parse_yaml(&source)?, &source).object()
}

/// Reads the keys of YAML text, as [`read_keys`] does for a file. Errors call it `name`.
///
/// # Errors
/// When the text is no YAML map.
pub fn parse_keys(text: &str, name: &str) -> Result<serde_json::Map<String, serde_json::Value>, SpecError> {
    let source = SourceText::new(name, text);
    Field::root(&parse_yaml(&source)?, &source).object()
}

/// Reads a YAML file of at most [`FILE_LIMIT`] bytes, or a file of another system. Use [`Converted`] to get the
/// warnings about translating such a file.
///
/// Relative paths start at the file's folder, which also names the default experiment. Whether the paths exist is not
/// checked here: see [`CommandJob::check_local_path`].
///
/// # Errors
/// When the file cannot be read, is not UTF-8 or YAML, is of an unsupported kind, or violates its schema.
pub fn read_file(path: impl AsRef<Path>) -> Result<Document, SpecError> {
    let path = path.as_ref();
    let source = read_source(path)?;
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    read(&source, folder)
}

/// Reads YAML text. Errors call it `name`; relative paths start at `folder`.
///
/// # Errors
/// As [`read_file`].
pub fn read_str(text: &str, name: &str, folder: impl AsRef<Path>) -> Result<Document, SpecError> {
    if text.len() as u64 > FILE_LIMIT {
        let problem = SpecProblem::TooLarge { bytes: Some(text.len() as u64), limit: FILE_LIMIT };
        return Err(SpecError::new(problem, ErrorLocation::in_file(name)));
    }
    read(&SourceText::new(name, text), folder.as_ref())
}

pub(crate) fn read(source: &Arc<SourceText>, folder: &Path) -> Result<Document, SpecError> {
    if let Some(converted) = Converted::from_source(source)? {
        return match converted.notes.iter().find(|note| note.is_unsupported()) {
            Some(refusal) => Err(refusal.clone()),
            None => converted.document(&source.name, folder),
        };
    }
    read_document(source, folder).map_err(|error| likely_cause(source, &error).unwrap_or(error))
}

fn read_document(source: &Arc<SourceText>, folder: &Path) -> Result<Document, SpecError> {
    read_root(&Field::root(&parse_yaml(source)?, source), folder)
}

pub(crate) fn read_root(root: &Field<'_>, folder: &Path) -> Result<Document, SpecError> {
    let (kind, decided_by) = kind::detect(root)?;
    match kind.as_str() {
        kind::COMMAND_JOB => CommandJob::read(root, Some(folder)).map(|job| Document::Command(Box::new(job))),
        kind::SPARK_JOB => CommandJob::read_spark(root, Some(folder)).map(Box::new).map(Document::Command),
        kind::INSTANCE => PoolSpec::read_instance(root).map(|pool| Document::Pool(Box::new(pool))),
        kind::POOL => PoolSpec::read(root).map(|pool| Document::Pool(Box::new(pool))),
        kind::PIPELINE_JOB | kind::SWEEP_JOB | kind::AUTOML_JOB | kind::PARALLEL_JOB => {
            PipelineDocument::load_job(root, folder, kind.trim_start_matches("job."))
                .map(Box::new)
                .map(Document::Pipeline)
        }
        kind::COMMAND_COMPONENT
        | kind::PIPELINE_COMPONENT
        | kind::PARALLEL_COMPONENT
        | kind::SPARK_COMPONENT => {
            PipelineDocument::load(root, folder).map(Box::new).map(Document::Component)
        }
        other => Err(decided_by.error(SpecProblem::UnsupportedKind { kind: other.to_owned() })),
    }
}
