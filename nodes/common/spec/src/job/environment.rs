//! The environment that a command needs: a reference or an inline definition.

mod conda;
mod file;
mod long_texts;
mod lookup;
mod project;
mod read;
mod requirements;
mod script;
mod tools;

use std::collections::BTreeMap;
use std::path::Path;

use indexmap::IndexMap;
use serde::{Serialize, Serializer};

pub use file::read_environment;

use super::EDITOR_SCHEMA;
use super::labels::LABELS;
use crate::addresses::data_path::DataPath;
use crate::keys::types::{KeyType, TEXT, map, object, text};
use crate::keys::{DeclaredKeys, JobKey, KeyShape, KeySlot, job_keys};

/// The environment that a command needs. In JSON a reference is a string and an inline definition a map.
///
/// A file reference such as `file:./env.yml` is replaced by the content of the file.
#[derive(Debug, Clone, PartialEq)]
pub enum EnvironmentRef {
    /// `azureml:name`, `azureml:name:version`, `azureml:name@label`, `azureml://registries/...`, a resource id,
    /// `venv:/PATH`, or `host`.
    Reference(String),
    Inline(Box<InlineEnvironment>),
}

job_keys! {
    /// An environment that is defined inline, by an image, a build, a conda file or a project.
    #[derive(Debug, Clone, Default, PartialEq, Serialize)]
    #[keys(
        schema = "JobEnvironmentDefinition",
        read_only = &["id", "creation_context", "latest_version", "intellectual_property"],
    )]
    #[without_field(KIND_OF_FILE)]
    pub struct InlineEnvironment {
        /// The environment's name, which is used only for lookup and display.
        #[key(TEXT, changes = Run)]
        pub name: Option<String>,

        /// The environment's version.
        #[key(text(read::version_as_written), changes = Run)]
        pub version: Option<String>,

        /// What the environment is for.
        #[key(TEXT, changes = Run)]
        pub description: Option<String>,

        /// Tags by name. A tag may have no value.
        #[key(LABELS, changes = Run)]
        pub tags: IndexMap<String, Option<String>>,

        /// The container image.
        #[key(TEXT, changes = Result)]
        pub image: Option<String>,

        /// The directory from which an image is built.
        #[key(map::<Build>(), changes = Result)]
        pub build: Option<Build>,

        /// A conda environment, which is added on top of the image or build, if there is one.
        #[key(object(read::parse_conda_file), changes = Result)]
        pub conda_file: Option<CondaFile>,

        /// A Python project with the packages that `uv` has locked. Azure ML does not have this key.
        #[key(read::PROJECT, changes = Result)]
        pub project: Option<PythonProject>,

        /// Additional files for pip or `uv` by name, such as constraints and `.python-version`. Each value is the
        /// file's text, or the address of a large file. Azure ML does not have this key.
        #[key(read::FILES, changes = Result)]
        pub files: BTreeMap<String, String>,

        /// The operating system: `linux`. A job with `windows` is refused.
        #[key(text(read::parse_os), changes = Result)]
        pub os_type: Option<String>,

        /// The datastore to which local files are uploaded.
        #[key(TEXT, changes = Result, unlisted)]
        pub datastore: Option<String>,

        /// Routes of a scoring server. Runs do not use them.
        #[key(read::INFERENCE_CONFIG, changes = Result, unlisted)]
        pub inference_config: Option<serde_json::Value>,

        /// When Azure ML deletes the environment. Runs do not use it.
        #[key(object(|field| Ok(field.node.to_json())), changes = Result, unlisted)]
        pub auto_delete_setting: Option<serde_json::Value>,
    }
}

job_keys! {
    /// The files from which an image is built.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize)]
    #[keys(schema = "JobEnvironmentBuild")]
    pub struct Build {
        /// The directory with the Dockerfile. The REST API takes its address, `tree:sha256-...`.
        #[key(text(read::path), changes = Result)]
        pub path: Option<DataPath>,

        /// The Dockerfile's path in that directory.
        #[key(TEXT, changes = Result, default = "`Dockerfile`")]
        pub dockerfile_path: Option<String>,
    }
}

/// A conda environment file, by path or by content.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum CondaFile {
    Path(DataPath),
    Inline(serde_json::Map<String, serde_json::Value>),
}

/// The packages of a Python project, in the versions that `uv lock` has chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PythonProject {
    /// The text of `pyproject.toml`.
    pub pyproject: String,
    /// The text of `uv.lock`, or the content address of a long one, `blob:sha256-...`. Empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lock: String,
    /// The member of the workspace whose dependencies are installed, if that is not its root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub package: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extras: Vec<String>,
    /// The dependency groups that are installed in addition to the default ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
}

const KIND_OF_FILE: &[JobKey] = &[EDITOR_SCHEMA.unlisted()];

pub(super) const ENVIRONMENT: KeyType<EnvironmentRef> = KeyType {
    shape: KeyShape::Named {
        schema: "JobEnvironment",
        description: "A reference such as `azureml:NAME@latest` or `azureml:NAME:VERSION`, `host` for the machine's own programs, or a definition.",
        shape: &KeyShape::OneOf(&[KeyShape::Text, KeyShape::Keys(InlineEnvironment::KEYS)]),
    },
    read: |field| EnvironmentRef::read(field, field.folder),
};

/// The environment reference of a job without `environment`. It is sent with the job, because agents of earlier
/// releases require one.
const HOST: &str = "azureml:tidegate-host";

/// The value by which a job asks for the programs of its machine. Admission replaces it with [`HOST`].
const NAMED_HOST: &str = "host";

/// The prefix before the absolute path of a virtual or conda environment that already exists on the nodes.
const EXISTING: &str = "venv:";

impl EnvironmentRef {
    /// Returns the reference to the programs of the machine on which a run executes.
    pub fn host() -> EnvironmentRef {
        EnvironmentRef::Reference(HOST.to_owned())
    }

    /// Returns the reference with which a job asks for the programs of its machine, whatever a client's default is.
    pub fn named_host() -> EnvironmentRef {
        EnvironmentRef::Reference(NAMED_HOST.to_owned())
    }

    /// Returns `true` if the job uses the host's own programs.
    pub fn is_host(&self) -> bool {
        matches!(self, EnvironmentRef::Reference(written) if written == HOST || written == NAMED_HOST)
    }

    /// Returns `true` if the job names no environment, not even `host`.
    pub fn is_unnamed(&self) -> bool {
        matches!(self, EnvironmentRef::Reference(written) if written == HOST)
    }

    /// Creates a reference to the virtual or conda environment at the absolute `path` on the node.
    pub fn from_existing_path(path: &str) -> EnvironmentRef {
        EnvironmentRef::Reference(format!("{EXISTING}{path}"))
    }

    /// Returns the directory that a reference of the form `venv:/PATH` names, or `None` for other environments.
    pub fn existing_path(&self) -> Option<&Path> {
        let EnvironmentRef::Reference(written) = self else { return None };
        written.strip_prefix(EXISTING).map(Path::new)
    }

    /// Returns `true` if nodes use the environment as it is, without looking it up or building it.
    pub fn is_preinstalled(&self) -> bool {
        self.is_host() || self.existing_path().is_some()
    }

    fn inline(environment: InlineEnvironment) -> EnvironmentRef {
        EnvironmentRef::Inline(Box::new(environment))
    }
}

impl KeySlot for EnvironmentRef {
    type Read = Self;
    const DEFAULT: Option<fn() -> Self> = Some(EnvironmentRef::host);
}

impl Serialize for EnvironmentRef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            EnvironmentRef::Reference(written) => serializer.serialize_str(written),
            EnvironmentRef::Inline(environment) => environment.serialize(serializer),
        }
    }
}
