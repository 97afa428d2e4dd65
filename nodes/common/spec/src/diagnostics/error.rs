//! Errors in a specification, with their position.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use miette::{Diagnostic, LabeledSpan, SourceCode};

use crate::reader::source::SourceText;

/// An error in a specification: the problem, its position and how to fix it.
///
/// `Display` gives one line, `file:line:column: key: problem; fix`. [`miette`] also shows the lines of the file.
#[derive(Clone)]
pub struct SpecError(Box<SpecErrorDetails>);

#[derive(Clone)]
struct SpecErrorDetails {
    problem: SpecProblem,
    location: ErrorLocation,
    source: Option<Arc<SourceText>>,
}

/// The position of a problem, as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErrorLocation {
    /// The file's name as the user wrote it.
    pub file: Option<String>,
    /// The line, from 1.
    pub line: Option<usize>,
    /// The column in characters, from 1.
    pub column: Option<usize>,
    /// The dotted key, such as `inputs.data.path`.
    pub key: Option<String>,
    /// The byte offset and the length of the offending text.
    pub(crate) span: Option<(usize, usize)>,
}

impl ErrorLocation {
    pub(crate) fn in_file(name: &str) -> ErrorLocation {
        ErrorLocation { file: Some(name.to_owned()), ..ErrorLocation::default() }
    }
}

/// The kind of problem that a specification has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpecProblem {
    #[error("cannot be read: {error}")]
    Unreadable {
        /// The operating system's message.
        error: String,
    },
    /// The path leads to a folder or to something that is not a regular file.
    #[error("is {what}, not a file")]
    NotAFile { what: &'static str },
    #[error("is too large: {}the limit is {limit} bytes", bytes.map(|n| format!("{n} bytes, ")).unwrap_or_default())]
    TooLarge {
        /// The document's size, if known.
        bytes: Option<u64>,
        limit: u64,
    },
    #[error("is not {encoding} text; save the file as UTF-8")]
    NotText { encoding: &'static str },
    /// The text is neither YAML nor JSON.
    #[error("malformed: {what}")]
    Malformed {
        /// The parser's message.
        what: String,
    },
    /// The file is a program, not a description of a job.
    #[error(
        "this is a script, not a job file; submit it with `tidegate submit -- {command}`, or write a job file with \
         `command: {command}` and `code: .`"
    )]
    Script {
        /// The command that runs the script.
        command: String,
    },
    /// The document is nested too deeply, or too large once its aliases are expanded.
    #[error("too complex: {what}")]
    TooComplex {
        /// The limit that is exceeded.
        what: String,
    },
    #[error("the document is empty")]
    Empty,
    #[error("the key is given twice{}", first_line.map(|n| format!(", first on line {n}")).unwrap_or_default())]
    DuplicateKey {
        /// The line in which the key was given first.
        first_line: Option<usize>,
    },
    #[error("unknown key{}", nearest.as_ref().map(|k| format!("; did you mean `{k}`?")).unwrap_or_default())]
    UnknownKey {
        /// The known key with the most similar name.
        nearest: Option<String>,
        /// All keys that the map may have.
        known: Vec<&'static str>,
    },
    #[error("required, but missing")]
    MissingKey,
    #[error("expected {expected}, found {found}{}", hint.as_ref().map(|h| format!("; {h}")).unwrap_or_default())]
    WrongType {
        expected: String,
        found: String,
        /// How to fix the value, if known.
        hint: Option<String>,
    },
    /// A value of the right type that is out of range or not allowed.
    #[error("expected {expected}, found {found}{}", nearest.as_ref().map(|k| format!("; did you mean `{k}`?")).unwrap_or_default())]
    Invalid {
        expected: String,
        found: String,
        /// The allowed value that is most similar.
        nearest: Option<String>,
    },
    /// A value that breaks another rule, or contradicts another key.
    #[error("{what}")]
    Contradiction { what: String },
    /// A valid setting that Tidegate cannot run yet.
    #[error("not supported yet: {what}{}", advice.map(|a| format!("; {a}")).unwrap_or_default())]
    Unsupported {
        what: String,
        /// Advice on what to do instead, if there is any.
        advice: Option<&'static str>,
    },
    /// A valid key that is read and has no effect: a warning, not a reason to refuse the document.
    #[error("has no effect here: {why}")]
    NoEffect { why: &'static str },
    /// A key or input that is dropped, and on which no result depends or which a stored definition has: a warning.
    #[error("{what}")]
    Dropped { what: String },
    /// A request that cannot be honoured. A new document is [refused](SpecError::refuse_unhonoured) for it, but one that
    /// an earlier release has stored goes on running.
    #[error("{what}")]
    Unhonoured { what: String },
    /// A literal is given for an input that takes a file or directory.
    #[error("{what}; write a file or folder as a map with `path`")]
    NeedsData { what: String },
    /// A file or directory is given for an input that takes a literal.
    #[error("{what}; give a literal, or change the input's `type` in the component")]
    NeedsLiteral { what: String },
    /// A setting of another system that is left out or changed, and on which no result depends: a warning.
    #[error("{what}")]
    NoCounterpart { what: String },
    /// A document of a known kind that cannot be read here.
    #[error("the file is of kind `{kind}`, which is {}; {}", verdict(kind), how_to_apply(kind).unwrap_or_else(|| alternative(kind)))]
    UnsupportedKind {
        /// The kind's name, such as `job.import`.
        kind: String,
    },
    #[error("{what}")]
    UnknownKind { what: String },
    /// An expression in a command that is malformed or refers to an unknown name.
    #[error("{what}{}", nearest.as_ref().map(|k| format!("; did you mean `{k}`?")).unwrap_or_default())]
    Expression {
        what: String,
        /// The known name that is most similar.
        nearest: Option<String>,
    },
    /// A local path that does not exist, or is a file where a folder is needed or the reverse.
    #[error("{what}")]
    LocalPath { what: String },
}

impl SpecError {
    pub(crate) fn new(problem: SpecProblem, location: ErrorLocation) -> SpecError {
        SpecError(Box::new(SpecErrorDetails { problem, location, source: None }))
    }

    /// Creates an error at the dotted `key` of a document whose text is not known.
    pub fn at_key(key: &str, problem: SpecProblem) -> SpecError {
        SpecError::new(problem, ErrorLocation { key: Some(key.to_owned()), ..ErrorLocation::default() })
    }

    /// Creates an error at the byte range `place` of a text that is not YAML.
    pub(crate) fn within(source: &Arc<SourceText>, place: Range<usize>, problem: SpecProblem) -> SpecError {
        let before = source.text.get(..place.start).unwrap_or_default();
        let location = ErrorLocation {
            line: Some(before.matches('\n').count() + 1),
            column: Some(before.rsplit('\n').next().unwrap_or_default().chars().count() + 1),
            span: Some((place.start, place.len())),
            ..ErrorLocation::default()
        };
        SpecError::new(problem, location).with_source(source)
    }

    /// Attaches the source text, so that a report can show the offending lines.
    pub(crate) fn with_source(mut self, source: &Arc<SourceText>) -> SpecError {
        if !source.name.is_empty() {
            self.0.location.file.get_or_insert_with(|| source.name.clone());
        }
        if !source.text.is_empty() {
            self.0.source = Some(Arc::clone(source));
        }
        self
    }

    /// Removes the source text, so that the report of an error about a secret cannot show it.
    pub(crate) fn without_source(mut self) -> SpecError {
        self.0.source = None;
        self
    }

    pub(crate) fn set_key(&mut self, key: &str) {
        self.0.location.key = Some(key.to_owned());
    }

    pub fn problem(&self) -> &SpecProblem {
        &self.0.problem
    }

    pub fn place(&self) -> &ErrorLocation {
        &self.0.location
    }

    /// Returns `true` if the error is about a key that is accepted, but has no effect.
    pub fn has_no_effect(&self) -> bool {
        matches!(self.0.problem, SpecProblem::NoEffect { .. } | SpecProblem::Dropped { .. })
    }

    pub(crate) fn is_unhonoured(&self) -> bool {
        matches!(self.0.problem, SpecProblem::Unhonoured { .. })
    }

    /// Checks the `warnings` of a new document.
    ///
    /// # Errors
    /// The first one that is about [a request that cannot be honoured](SpecProblem::Unhonoured).
    pub fn refuse_unhonoured(warnings: &[SpecError]) -> Result<(), SpecError> {
        warnings.iter().find(|warning| warning.is_unhonoured()).cloned().map_or(Ok(()), Err)
    }

    /// Returns the document's kind if it was refused only because it is not a job, and can be applied instead.
    pub fn kind_to_apply(&self) -> Option<&str> {
        let SpecProblem::UnsupportedKind { kind } = &self.0.problem else { return None };
        how_to_apply(kind).map(|_| kind.as_str())
    }

    /// Replaces the problem, and keeps the location.
    #[must_use]
    pub fn with_problem(mut self, problem: SpecProblem) -> SpecError {
        self.0.problem = problem;
        self
    }

    /// Returns `true` if the document is valid but requests something that Tidegate cannot run yet.
    pub fn is_unsupported(&self) -> bool {
        matches!(self.0.problem, SpecProblem::Unsupported { .. } | SpecProblem::UnsupportedKind { .. })
    }
}

impl fmt::Display for SpecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ErrorLocation { file, line, column, key, .. } = &self.0.location;
        if let Some(file) = file {
            write!(f, "{file}:")?;
        }
        if let (Some(line), Some(column)) = (line, column) {
            write!(f, "{line}:{column}:")?;
        }
        if file.is_some() || line.is_some() {
            f.write_str(" ")?;
        }
        if let Some(key) = key.as_ref().filter(|key| !key.is_empty()) {
            write!(f, "{key}: ")?;
        }
        self.0.problem.fmt(f)
    }
}

impl fmt::Debug for SpecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the source text, which is long and may contain secrets.
        f.debug_struct("SpecError")
            .field("problem", &self.0.problem)
            .field("location", &self.0.location)
            .finish()
    }
}

impl std::error::Error for SpecError {}

impl Diagnostic for SpecError {
    fn code<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        let code = match &self.0.problem {
            SpecProblem::Unreadable { .. } | SpecProblem::NotAFile { .. } => "spec::unreadable",
            SpecProblem::TooLarge { .. } | SpecProblem::TooComplex { .. } => "spec::too_large",
            SpecProblem::NotText { .. }
            | SpecProblem::Malformed { .. }
            | SpecProblem::Script { .. }
            | SpecProblem::Empty => "spec::malformed",
            SpecProblem::DuplicateKey { .. } => "spec::duplicate_key",
            SpecProblem::UnknownKey { .. } => "spec::unknown_key",
            SpecProblem::MissingKey => "spec::missing_key",
            SpecProblem::WrongType { .. }
            | SpecProblem::NeedsData { .. }
            | SpecProblem::NeedsLiteral { .. } => "spec::wrong_type",
            SpecProblem::Invalid { .. }
            | SpecProblem::Contradiction { .. }
            | SpecProblem::Unhonoured { .. } => "spec::invalid",
            SpecProblem::Unsupported { .. } | SpecProblem::UnsupportedKind { .. } => "spec::unsupported",
            SpecProblem::NoEffect { .. }
            | SpecProblem::Dropped { .. }
            | SpecProblem::NoCounterpart { .. } => "spec::no_effect",
            SpecProblem::UnknownKind { .. } => "spec::unknown_kind",
            SpecProblem::Expression { .. } => "spec::expression",
            SpecProblem::LocalPath { .. } => "spec::local_path",
        };
        Some(Box::new(code))
    }

    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        match &self.0.problem {
            SpecProblem::UnknownKey { known, .. } if !known.is_empty() => {
                Some(Box::new(format!("known keys: {}", known.join(", "))))
            }
            _ => None,
        }
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        let source = self.0.source.as_ref()?;
        self.0.location.span.map(|_| &source.text as &dyn SourceCode)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        let span = self.0.location.span?;
        self.0.source.as_ref()?;
        let label = match &self.0.problem {
            SpecProblem::UnknownKey { .. } => "unknown",
            SpecProblem::DuplicateKey { .. } => "duplicate",
            SpecProblem::Unsupported { .. } => "not supported yet",
            SpecProblem::UnsupportedKind { kind } => verdict(kind),
            _ => "here",
        };
        Some(Box::new(std::iter::once(LabeledSpan::new(Some(label.to_owned()), span.0, span.1))))
    }
}

fn verdict(kind: &str) -> &'static str {
    if how_to_apply(kind).is_some() { "no job" } else { "not supported yet" }
}

/// Returns advice on how to use a document of a `kind` that Tidegate supports, but that is not a job. Returns `None`
/// for other kinds.
fn how_to_apply(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "endpoint.batch" => "apply it with `tidegate batch-endpoint apply FILE`",
        kind if kind.starts_with("deployment.batch") => {
            "apply it with `tidegate batch-deployment apply FILE`"
        }
        "environment" => {
            "register it with `tidegate environment apply FILE`, and name it under `environment` in a job"
        }
        "schedule" => "apply it with `tidegate schedule apply FILE`",
        "endpoint.online"
        | "endpoint.kubernetes"
        | "deployment.online"
        | "deployment.kubernetes"
        | "booking"
        | "quota" => "apply it with `tidegate apply FILE`",
        "model" => "register it with `tidegate model apply FILE`, and name it under `inputs` in a job",
        "data" | "data.uri_file" | "data.uri_folder" | "data.mltable" => {
            "register it with `tidegate data apply FILE`, and name it under `inputs` in a job"
        }
        "datastore" => "register it with `tidegate datastore apply FILE`",
        _ => return None,
    })
}

/// Returns advice on what to do instead of using a document of the unsupported `kind`.
fn alternative(kind: &str) -> &'static str {
    match kind {
        kind if kind.starts_with("component.") => {
            "the types of components are `command`, `parallel`, `pipeline` and `spark`"
        }
        "schedule.monitor" | "schedule.import" => {
            "instead, write that work as a job, and name it under `create_job`"
        }
        kind if kind.starts_with("compute.") => {
            "instead, write a pool with `type: amlcompute` (examples/pools)"
        }
        _ => {
            "supported kinds: jobs (command, pipeline, sweep, automl, parallel, spark), components, pools, compute instances, \
             environments, data, datastores, models, schedules, quotas, and online and batch endpoints and deployments"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_level_error_has_no_key() {
        let mut error = SpecError::at_key("a", SpecProblem::Contradiction { what: "refused".to_owned() });
        assert_eq!(error.to_string(), "a: refused");
        error.0.location.key = Some(String::new());
        assert_eq!(error.to_string(), "refused");
    }
}
