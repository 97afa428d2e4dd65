//! Reads the environment of a job, and definitions of environments.

use std::collections::BTreeMap;
use std::path::Path;

use super::{CondaFile, EXISTING, EnvironmentRef, InlineEnvironment, NAMED_HOST, PythonProject, file};
use crate::addresses::data_path::DataPath;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::output::read_version;
use crate::keys::types::{KeyType, TEXTS, between};
use crate::keys::{DeclaredKeys, JobKey, KeyMap, KeyShape};
use crate::reader::fields::Field;
use crate::reader::tree::Value;

const FORMS: &str = "a map, or a reference such as `azureml:name:version`, `azureml:name@label`, \
                     `azureml://registries/...`, `file:./environment.yml` or `file:./requirements.txt`";

impl EnvironmentRef {
    pub(crate) fn read(field: &Field<'_>, folder: Option<&Path>) -> Result<EnvironmentRef, SpecError> {
        let written = match &field.node.value {
            Value::Map(_) => {
                return InlineEnvironment::read(field, Path::new("")).map(EnvironmentRef::inline);
            }
            Value::Text(written) => written,
            _ => return Err(field.wrong_type(FORMS)),
        };
        if let Some(path) = written.strip_prefix("file:") {
            return file::read_for_job(field, Path::new(path), folder).map(EnvironmentRef::inline);
        }
        if let Some(path) = written.strip_prefix(EXISTING) {
            // The path becomes an entry of `PATH`, which cannot hold a colon.
            if !path.starts_with('/') || path.contains([':', '\0']) {
                return Err(field.invalid("`venv:` and an absolute path without a colon"));
            }
            return Ok(EnvironmentRef::Reference(written.clone()));
        }
        if written == NAMED_HOST || written.strip_prefix("azureml:").is_some_and(|rest| !rest.is_empty()) {
            return Ok(EnvironmentRef::Reference(written.clone()));
        }
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '@');
        let nearest = if folder.is_some_and(|folder| folder.join(written).is_file()) {
            Some(format!("file:{written}"))
        } else if let Some(path) = folder.and_then(|folder| find_existing(&folder.join(written))) {
            Some(format!("{EXISTING}{}", path.display()))
        } else {
            (!written.is_empty() && written.chars().all(is_name_char)).then(|| format!("azureml:{written}"))
        };
        let found = field.node.value.describe();
        Err(field.error(SpecProblem::Invalid { expected: FORMS.to_owned(), found, nearest }))
    }
}

/// Returns the real path of `directory` if it holds a virtual or conda environment.
fn find_existing(directory: &Path) -> Option<std::path::PathBuf> {
    let is_environment = directory.join("pyvenv.cfg").is_file() || directory.join("conda-meta").is_dir();
    if is_environment { directory.canonicalize().ok() } else { None }
}

impl InlineEnvironment {
    /// Reads a definition whose relative paths start at `folder`.
    pub(super) fn read(field: &Field<'_>, folder: &Path) -> Result<InlineEnvironment, SpecError> {
        let environment = InlineEnvironment::read_keys(&field.in_folder(Some(folder)))?;
        environment.check(field).map(|()| environment)
    }

    fn check(&self, field: &Field<'_>) -> Result<(), SpecError> {
        let InlineEnvironment { image, build, conda_file, project, .. } = self;
        let refuse = |what: &str| Err(field.contradiction(what));
        match (image, build) {
            (Some(_), Some(_)) => refuse("an environment has an `image` or a `build`, not both"),
            (None, None) if conda_file.is_none() && project.is_none() => {
                refuse("an environment needs an `image`, a `build` or a `conda_file`")
            }
            _ if conda_file.is_some() && project.is_some() => {
                refuse("an environment has a `conda_file` or a `project`, not both")
            }
            _ => Ok(()),
        }
    }
}

/// Reads a version with its spelling preserved. YAML reads `1.10` as the number 1.1, which is another version.
pub(super) fn version_as_written(field: &Field<'_>) -> Result<String, SpecError> {
    if matches!(field.node.value, Value::Float(_)) { field.text() } else { read_version(field) }
}

pub(super) fn path(field: &Field<'_>) -> Result<DataPath, SpecError> {
    Ok(DataPath::parse(&field.text()?).rebase(field.folder.unwrap_or(Path::new(""))))
}

pub(super) fn parse_conda_file(field: &Field<'_>) -> Result<CondaFile, SpecError> {
    match (&field.node.value, field.node.to_json()) {
        (Value::Text(_), _) => path(field).map(CondaFile::Path),
        (_, serde_json::Value::Object(content)) => Ok(CondaFile::Inline(content)),
        _ => Err(field.wrong_type("the path of a conda file, or its content")),
    }
}

pub(super) fn parse_os(field: &Field<'_>) -> Result<String, SpecError> {
    field.parse_choice(&[("linux", "linux"), ("windows", "windows")], str::to_lowercase).map(str::to_owned)
}

pub(super) const PROJECT: KeyType<PythonProject> =
    KeyType { shape: KeyShape::Keys(PROJECT_KEYS), read: project };

const PROJECT_KEYS: &KeyMap = &KeyMap::new(&[&[
    JobKey::new("pyproject", KeyShape::Text, "The text of `pyproject.toml`.").required(true),
    JobKey::new(
        "lock",
        KeyShape::Text,
        "The text of `uv.lock`, or the address of a long one: `blob:sha256-...`.",
    )
    .default("nodes lock the project"),
    JobKey::new("package", KeyShape::Text, "The member of the workspace whose dependencies are installed.")
        .default("the root"),
    JobKey::new("extras", TEXTS.shape(), "The extras to install."),
    JobKey::new(
        "groups",
        TEXTS.shape(),
        "The dependency groups to install, in addition to the default ones.",
    ),
]])
.schema("JobEnvironmentProject")
.description("A Python project that `uv` has locked.");

fn project(field: &Field<'_>) -> Result<PythonProject, SpecError> {
    let fields = field.read_declared(PROJECT_KEYS)?;
    let lock = fields.text("lock")?.unwrap_or_default();
    Ok(PythonProject {
        pyproject: fields.required("pyproject")?.text()?,
        lock,
        package: fields.text("package")?,
        extras: fields.read("extras", TEXTS.read)?.unwrap_or_default(),
        groups: fields.read("groups", TEXTS.read)?.unwrap_or_default(),
    })
}

pub(super) const FILES: KeyType<BTreeMap<String, String>> =
    KeyType { shape: KeyShape::MapOf(&KeyShape::Text), read: parse_files };

/// Parses an environment's further files, by name. Nodes write these files into one folder, so the names must be plain.
fn parse_files(field: &Field<'_>) -> Result<BTreeMap<String, String>, SpecError> {
    let file = |(name, text): (&str, Field<'_>)| {
        let is_plain = name.chars().all(|one| one.is_ascii_alphanumeric() || "-_.".contains(one));
        if !is_plain || name.trim_matches('.').is_empty() || name.len() > 100 {
            return Err(
                text.contradiction("the name of a file has up to 100 letters, digits, `-`, `_` and `.`")
            );
        }
        Ok((name.to_owned(), text.text()?))
    };
    field.entries()?.into_iter().map(file).collect()
}

pub(super) const INFERENCE_CONFIG: KeyType<serde_json::Value> =
    KeyType { shape: KeyShape::Keys(ROUTES), read: parse_routes };

const ROUTES: &KeyMap = &KeyMap::new(&[&[
    JobKey::new("liveness_route", KeyShape::Keys(ROUTE), "Answers while the server is alive.").required(true),
    JobKey::new("scoring_route", KeyShape::Keys(ROUTE), "Takes the requests.").required(true),
    JobKey::new("readiness_route", KeyShape::Keys(ROUTE), "Answers once the server is ready.").required(true),
]]);
const ROUTE: &KeyMap = &KeyMap::new(&[&[
    JobKey::new("port", between(0, 65_535).shape(), "The server's port.").required(true),
    JobKey::new("path", KeyShape::Text, "The path in the URL.").required(true),
]]);

fn parse_routes(field: &Field<'_>) -> Result<serde_json::Value, SpecError> {
    let fields = field.read_declared(ROUTES)?;
    for key in ROUTES.names() {
        let route = fields.required(key)?.read_declared(ROUTE)?;
        route.required("port")?.integer(0, 65_535)?;
        route.required("path")?.text()?;
    }
    Ok(field.node.to_json())
}
