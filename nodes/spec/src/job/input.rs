//! Inputs of a job: literals, files, folders, tables and models.

use indexmap::IndexMap;
use serde::Serialize;

use crate::data_path::DataPath;
use crate::error::SpecError;
use crate::fields::{Field, MapSchema};
use crate::literal::Literal;
use crate::tree::Value;

/// An input of a job. In YAML and JSON a literal is a plain value and data is a map.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum JobInput {
    Literal(Literal),
    Data(DataInput),
}

/// A file or folder that the command reads.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct DataInput {
    /// Defaults to `uri_folder`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<DataKind>,
    pub path: DataPath,
    /// Defaults to `ro_mount`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<InputMode>,
    /// The path on the node where the input is mounted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_on_compute: Option<String>,
    /// The datastore to which a local path is uploaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datastore: Option<String>,
}

/// The kind of data of an input or output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DataKind {
    UriFile,
    UriFolder,
    Mltable,
    CustomModel,
    MlflowModel,
    TritonModel,
}

/// How the command gets an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum InputMode {
    RoMount,
    Download,
    /// The command gets the reference instead of a path.
    Direct,
    /// Mounts the files that an MLTable lists.
    EvalMount,
    /// Copies the files that an MLTable lists.
    EvalDownload,
}

impl DataKind {
    pub(crate) const WORDS: [(&'static str, DataKind); 6] = [
        ("uri_file", DataKind::UriFile),
        ("uri_folder", DataKind::UriFolder),
        ("mltable", DataKind::Mltable),
        ("custom_model", DataKind::CustomModel),
        ("mlflow_model", DataKind::MlflowModel),
        ("triton_model", DataKind::TritonModel),
    ];

    /// The name in YAML and in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            DataKind::UriFile => "uri_file",
            DataKind::UriFolder => "uri_folder",
            DataKind::Mltable => "mltable",
            DataKind::CustomModel => "custom_model",
            DataKind::MlflowModel => "mlflow_model",
            DataKind::TritonModel => "triton_model",
        }
    }
}

const MODES: [(&str, InputMode); 3] =
    [("ro_mount", InputMode::RoMount), ("download", InputMode::Download), ("direct", InputMode::Direct)];
const TABLE_MODES: [(&str, InputMode); 5] = [
    ("ro_mount", InputMode::RoMount),
    ("download", InputMode::Download),
    ("direct", InputMode::Direct),
    ("eval_mount", InputMode::EvalMount),
    ("eval_download", InputMode::EvalDownload),
];

pub(crate) const SCHEMA: MapSchema =
    MapSchema { known: &["type", "path", "mode", "path_on_compute", "datastore"], read_only: &[] };

pub(crate) fn read_all(field: &Field<'_>) -> Result<IndexMap<String, JobInput>, SpecError> {
    let input = |(name, value): (&str, Field<'_>)| {
        check_name(name, &value)?;
        Ok((name.to_owned(), JobInput::read(&value)?))
    };
    field.entries()?.into_iter().map(input).collect()
}

/// Checks the name of an input or output, which appears in expressions and file names.
pub(crate) fn check_name(name: &str, value: &Field<'_>) -> Result<(), SpecError> {
    let starts = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if starts && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Ok(());
    }
    Err(value.contradiction(
        "a name may have only letters, digits and underscores, and must not start with a digit",
    ))
}

impl JobInput {
    fn read(field: &Field<'_>) -> Result<JobInput, SpecError> {
        match &field.node.value {
            Value::Map(entries) if matches!(entries.as_slice(), [only] if only.key == "value") => {
                let (_, value) = field.entries()?.remove(0);
                Literal::read(&value).map(JobInput::Literal)
            }
            Value::Map(_) => JobInput::read_data(field),
            Value::Null | Value::List(_) => {
                Err(field.wrong_type("a literal, or a map with the `path` of a file or directory"))
            }
            _ => Literal::read(field).map(JobInput::Literal),
        }
    }

    fn read_data(field: &Field<'_>) -> Result<JobInput, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let kind = fields.read("type", |field| field.choice(&DataKind::WORDS, str::to_lowercase))?;
        let path = fields.required("path")?;
        let written = path.text()?;
        if written.is_empty() {
            return Err(path.invalid("a path or a reference"));
        }
        if written.starts_with("${{") && written.ends_with("}}") {
            // The Azure ML client reads an expression as a literal too.
            return Ok(JobInput::Literal(Literal::Text(written)));
        }
        let mode = fields.read("mode", |field| match kind {
            Some(DataKind::Mltable) => field.choice(&TABLE_MODES, str::to_lowercase),
            _ => field.choice(&MODES, str::to_lowercase),
        })?;
        let path_on_compute = fields.get("path_on_compute");
        if let Some(field) = path_on_compute.as_ref()
            && matches!(kind, Some(DataKind::CustomModel | DataKind::MlflowModel | DataKind::TritonModel))
        {
            return Err(field.contradiction("a model cannot be given a path on the node"));
        }
        Ok(JobInput::Data(DataInput {
            kind,
            path: data_path(&written),
            mode,
            path_on_compute: path_on_compute.as_ref().map(Field::text).transpose()?,
            datastore: fields.text("datastore")?,
        }))
    }

    /// The file or folder, if the input is not a literal.
    pub fn data(&self) -> Option<&DataInput> {
        match self {
            JobInput::Data(data) => Some(data),
            JobInput::Literal(_) => None,
        }
    }
}

impl DataInput {
    /// The kind of input, `uri_folder` by default.
    pub fn kind(&self) -> DataKind {
        self.kind.unwrap_or(DataKind::UriFolder)
    }

    /// Whether the command gets only the files that the folder's MLTable names.
    pub fn is_evaluated(&self) -> bool {
        matches!(self.mode, Some(InputMode::EvalMount | InputMode::EvalDownload))
    }
}

/// Parses an input's path, which may also be a registered asset without a scheme: `name@label`.
fn data_path(written: &str) -> DataPath {
    let asset = written.split_once('@').is_some_and(|(name, label)| {
        let word = |part: &str| {
            !part.is_empty()
                && part.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
        };
        word(name) && word(label)
    });
    if asset { DataPath::Uri(written.to_owned()) } else { DataPath::parse(written) }
}
