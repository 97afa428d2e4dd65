//! The environment that a command needs: a reference or an inline definition.

mod conda;
mod file;
mod long_texts;
mod lookup;
mod project;
mod read;
mod requirements;

use std::collections::BTreeMap;

use indexmap::IndexMap;
use serde::{Serialize, Serializer};

pub use file::read_environment;

use crate::data_path::DataPath;
use crate::fields::MapSchema;

/// The environment that a command needs. In JSON a reference is a string and an inline definition a map.
///
/// A file reference such as `file:./env.yml` is replaced by the content of the file.
#[derive(Debug, Clone, PartialEq)]
pub enum EnvironmentRef {
    /// `azureml:name`, `azureml:name:version`, `azureml:name@label`, `azureml://registries/...` or a resource id.
    Reference(String),
    Inline(Box<InlineEnvironment>),
}

/// An environment by its content. It has an image, a build, a conda file or a project.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct InlineEnvironment {
    /// The name is used only to look the environment up, and to show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub tags: IndexMap<String, Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// A conda environment. With an image or a build it is added to that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conda_file: Option<CondaFile>,
    /// Python packages as `uv` has locked them. Azure ML does not have this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<PythonProject>,
    /// Further files for pip or `uv` by name, such as constraints and `.python-version`: each as its text, or as the address of a
    /// long one. Azure ML does not have this key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// `linux` or `windows`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub os_type: Option<String>,
    /// The datastore to which local files are uploaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datastore: Option<String>,
    /// Routes of a scoring server. Runs do not use them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inference_config: Option<serde_json::Value>,
    /// When Azure ML deletes the environment. Runs do not use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_delete_setting: Option<serde_json::Value>,
}

/// The files from which an image is built.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Build {
    /// The folder with the Dockerfile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<DataPath>,
    /// The Dockerfile's path in that folder. Defaults to `Dockerfile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dockerfile_path: Option<String>,
}

/// A conda environment file, by path or by content.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum CondaFile {
    Path(DataPath),
    Inline(serde_json::Map<String, serde_json::Value>),
}

/// The packages of a Python project, in the versions that `uv lock` has chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PythonProject {
    /// The text of `pyproject.toml`.
    pub pyproject: String,
    /// The text of `uv.lock`, or the content address of a long one, `blob:sha256-...`. Empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lock: String,
}

pub(crate) const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "name",
        "version",
        "description",
        "tags",
        "image",
        "build",
        "conda_file",
        "project",
        "files",
        "os_type",
        "datastore",
        "inference_config",
        "auto_delete_setting",
    ],
    read_only: &["id", "creation_context", "latest_version", "intellectual_property"],
};
pub(crate) const BUILD: MapSchema = MapSchema { known: &["path", "dockerfile_path"], read_only: &[] };
pub(crate) const PROJECT: MapSchema = MapSchema { known: &["pyproject", "lock"], read_only: &[] };
pub(crate) const ROUTES: MapSchema =
    MapSchema { known: &["liveness_route", "scoring_route", "readiness_route"], read_only: &[] };
pub(crate) const ROUTE: MapSchema = MapSchema { known: &["port", "path"], read_only: &[] };

/// The reference in a job without `environment`. It is sent with the job, because agents of earlier
/// releases require one.
const HOST: &str = "azureml:tidegate-host";

impl EnvironmentRef {
    /// A job that has this key under `properties` gets its packages installed anew, and later runs get those too.
    pub const BUILD_AGAIN: &str = "tidegate_build_again";

    pub(crate) fn host() -> EnvironmentRef {
        EnvironmentRef::Reference(HOST.to_owned())
    }

    /// Whether the job names no environment, and so uses the host's own programs.
    pub fn is_host(&self) -> bool {
        matches!(self, EnvironmentRef::Reference(written) if written == HOST)
    }

    fn inline(environment: InlineEnvironment) -> EnvironmentRef {
        EnvironmentRef::Inline(Box::new(environment))
    }
}

impl Serialize for EnvironmentRef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            EnvironmentRef::Reference(written) => serializer.serialize_str(written),
            EnvironmentRef::Inline(environment) => environment.serialize(serializer),
        }
    }
}
