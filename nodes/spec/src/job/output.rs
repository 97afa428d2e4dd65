//! Outputs of a job: files and folders that the command writes.

use indexmap::IndexMap;
use serde::Serialize;

use super::input::{DataKind, check_name};
use crate::error::SpecError;
use crate::fields::{Field, MapSchema};
use crate::literal::Literal;
use crate::tree::Value;

/// A file or folder that the command writes and Tidegate stores. A key without a value is a folder.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct JobOutput {
    /// Defaults to `uri_folder`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<DataKind>,
    /// Defaults to `rw_mount`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<OutputMode>,
    /// Where to store the output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The asset to register the output as.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// How an output gets from the node to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OutputMode {
    /// A synonym of `rw_mount`.
    Mount,
    /// Uploaded after the command has ended.
    Upload,
    /// Written through a mount.
    RwMount,
    /// The command gets the reference instead of a path.
    Direct,
}

const MODES: [(&str, OutputMode); 4] = [
    ("rw_mount", OutputMode::RwMount),
    ("upload", OutputMode::Upload),
    ("direct", OutputMode::Direct),
    ("mount", OutputMode::Mount),
];

pub(crate) const SCHEMA: MapSchema =
    MapSchema { known: &["type", "mode", "path", "name", "version"], read_only: &["$schema"] };

pub(crate) fn read_all(field: &Field<'_>) -> Result<IndexMap<String, JobOutput>, SpecError> {
    let output = |(name, value): (&str, Field<'_>)| {
        check_name(name, &value)?;
        Ok((name.to_owned(), JobOutput::read(&value)?))
    };
    field.entries()?.into_iter().map(output).collect()
}

impl JobOutput {
    pub(crate) fn read(field: &Field<'_>) -> Result<JobOutput, SpecError> {
        if field.node.value == Value::Null {
            return Ok(JobOutput::default());
        }
        let fields = field.read_map(&SCHEMA)?;
        let version = fields.get("version");
        let output = JobOutput {
            kind: fields.read("type", |field| field.choice(&DataKind::WORDS, str::to_lowercase))?,
            mode: fields.read("mode", |field| field.choice(&MODES, str::to_lowercase))?,
            path: fields.text("path")?,
            name: fields.text("name")?,
            version: version.as_ref().map(read_version).transpose()?,
        };
        match version {
            Some(version) if output.name.is_none() => {
                Err(version.contradiction("a version needs a `name`, the asset to register the output as"))
            }
            _ => Ok(output),
        }
    }

    /// The kind of output, `uri_folder` by default.
    pub fn kind(&self) -> DataKind {
        self.kind.unwrap_or(DataKind::UriFolder)
    }
}

/// Reads a version. Numbers become text in Python's spelling.
pub(crate) fn read_version(field: &Field<'_>) -> Result<String, SpecError> {
    match Literal::read(field)? {
        Literal::Bool(_) => Err(field.wrong_type("text")),
        literal => Ok(literal.to_text()),
    }
}
