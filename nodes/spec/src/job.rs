//! Command jobs: the command, its inputs and outputs, and the resources that it needs.

mod container_options;
mod distribution;
mod environment;
mod extension;
mod identity;
mod input;
mod labels;
mod limits;
pub(crate) mod mltable;
mod output;
mod queue;
mod remote_data;
mod resources;
mod service;
pub(crate) mod spark;
mod variable_expressions;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::{Deserialize, Deserializer, Serialize};

pub use container_options::{ContainerOptions, UnknownContainerOption};
pub use distribution::{Distribution, DistributionKind};
pub use environment::{Build, CondaFile, EnvironmentRef, InlineEnvironment, PythonProject, read_environment};
pub use extension::{After, ArrayElements, ArrayIndices, DependsOn, OnDisconnect, TidegateSettings};
pub use identity::{JobIdentity, JobIdentityKind};
pub use input::{DataInput, DataKind, InputMode, JobInput};
pub(crate) use input::{SCHEMA as INPUT_SCHEMA, check_name};
use labels::labels;
pub use limits::JobLimits;
pub use output::{JobOutput, OutputMode};
pub use queue::{JobTier, Priority, QueueSettings};
pub(crate) use remote_data::read_mounts;
pub use remote_data::{
    AllowedPlaces, AzureStorage, MountMode, MountRequest, RemoteData, RemoteMount, RemotePath, RemoteStore,
};
pub use resources::{DockerArgs, GpuAmount, JobResources};
pub(crate) use resources::{memory, vcpu};
pub use service::{Service, ServiceKind};

use crate::data_path::DataPath;
use crate::error::{ErrorLocation, SpecError, SpecProblem};
use crate::expand;
use crate::fields::{Field, Fields, MapSchema};
use crate::literal::Literal;
use crate::load::FILE_LIMIT;
use crate::pool::Tier;
use crate::secret;
use crate::source::SourceText;
use crate::source_map::SourceMap;
use crate::tree::YamlNode;

/// The key of the script that prepares each node.
pub(crate) const PREPARE: &str = "tidegate.prepare";
/// The time that it may take, unless the job says otherwise or its command may take longer.
const PREPARE_SECONDS: u64 = 2 * 3600;

/// A command job of Azure ML's v2 schema, with Tidegate's additions.
///
/// Serialised it has the keys of the YAML file in a fixed order, without empty ones. Clients post this form and nodes
/// receive it. Deserialising applies the same checks as reading YAML.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct CommandJob {
    /// The run's name. The CLI generates one if the file has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name to show instead of the run's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The experiment. Defaults to the name of the file's folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub experiment_name: Option<String>,
    /// Tags can be changed after the submission. A tag may have no value.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub tags: IndexMap<String, Option<String>>,
    /// Properties cannot be changed after the submission.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub properties: IndexMap<String, Option<String>>,
    /// The command with unexpanded expressions; see [`CommandJob::template`].
    pub command: String,
    /// The file or folder that is copied to the working folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<DataPath>,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub inputs: IndexMap<String, JobInput>,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub outputs: IndexMap<String, JobOutput>,
    /// Defaults to the host's own programs; see [`EnvironmentRef::is_host`].
    pub environment: EnvironmentRef,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub environment_variables: IndexMap<String, Literal>,
    /// The pool as written, with an optional `azureml:` prefix; see [`CommandJob::pool`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<JobResources>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<JobLimits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_settings: Option<QueueSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distribution: Option<Distribution>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<IndexMap<String, Service>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<JobIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_job_name: Option<String>,
    /// Settings that Azure ML does not have.
    #[serde(skip_serializing_if = "TidegateSettings::is_default")]
    pub tidegate: TidegateSettings,
    /// The positions of the keys, if the job was read from YAML.
    #[serde(skip)]
    pub(crate) source_map: SourceMap,
}

pub(crate) const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "type",
        "name",
        "display_name",
        "description",
        "experiment_name",
        "tags",
        "properties",
        "command",
        "code",
        "inputs",
        "outputs",
        "environment",
        "environment_variables",
        "compute",
        "resources",
        "limits",
        "queue_settings",
        "distribution",
        "services",
        "identity",
        "parent_job_name",
        "tidegate",
    ],
    read_only: &["id", "status", "creation_context", "log_files", "parameters"],
};

/// The name in the value of `compute`, which may be a reference or a resource id.
pub fn compute_name(written: &str) -> &str {
    let name = written.strip_prefix("azureml:").unwrap_or(written);
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

impl CommandJob {
    /// Reads a command job. Relative paths start at `folder`; a request body has none.
    pub(crate) fn read(root: &Field<'_>, folder: Option<&Path>) -> Result<CommandJob, SpecError> {
        let fields = root.read_map(&SCHEMA)?;
        fields.read("type", |field| field.choice(&[("command", ())], str::to_owned))?;
        let code = |field: &Field<'_>| match field.text()?.as_str() {
            "" => Err(field.invalid("a path or a reference")),
            text => Ok(DataPath::parse(text)),
        };
        let job = CommandJob {
            name: fields.text("name")?,
            display_name: fields.text("display_name")?,
            description: fields.text("description")?,
            experiment_name: fields.text("experiment_name")?.or_else(|| folder.and_then(experiment_of)),
            tags: fields.read("tags", labels)?.unwrap_or_default(),
            properties: fields.read("properties", labels)?.unwrap_or_default(),
            command: expand::double_braces(&fields.required("command")?.text()?),
            code: fields.read("code", code)?,
            inputs: fields.read("inputs", input::read_all)?.unwrap_or_default(),
            outputs: fields.read("outputs", output::read_all)?.unwrap_or_default(),
            environment: fields
                .read("environment", |field| EnvironmentRef::read(field, folder))?
                .unwrap_or_else(EnvironmentRef::host),
            environment_variables: fields.read("environment_variables", variables)?.unwrap_or_default(),
            compute: fields.read("compute", compute)?,
            resources: fields.read("resources", JobResources::read)?,
            limits: fields.read("limits", JobLimits::read)?,
            queue_settings: fields.read("queue_settings", QueueSettings::read)?,
            distribution: fields.read("distribution", Distribution::read)?,
            services: fields.read("services", service::read_all)?,
            identity: fields.read("identity", JobIdentity::read)?,
            parent_job_name: fields.text("parent_job_name")?,
            tidegate: fields.read("tidegate", TidegateSettings::read)?.unwrap_or_default(),
            source_map: SourceMap::of(root),
        };
        // Like the Azure ML client, refuse unknown inputs while reading. `CommandJob::template` reports other errors in
        // expressions before the job runs.
        if let Ok(template) = expand::Template::parse_parts(&job.command) {
            let inputs = job.inputs.keys().map(String::as_str);
            template.check_inputs(inputs).map_err(|error| job.source_map.command_error(error))?;
        }
        Ok(job)
    }

    /// The same for a Spark job.
    pub(crate) fn read_spark(root: &Field<'_>, folder: Option<&Path>) -> Result<CommandJob, SpecError> {
        let job = CommandJob::read(&Field::root(&spark::command_job(root)?, root.source()), folder)?;
        // A preparation may make the files.
        if let Some(folder) = folder.filter(|_| job.tidegate.prepare.is_none()) {
            spark::check_files(root, folder)?;
        }
        Ok(job)
    }

    /// Reads a job from a JSON value by the same rules as a file.
    ///
    /// # Errors
    /// As for a file, with keys but without line numbers.
    pub fn from_json(value: &serde_json::Value) -> Result<CommandJob, SpecError> {
        YamlNode::deserialize(value).map_err(malformed).and_then(|node| CommandJob::from_node(&node))
    }

    /// Reads a job from JSON text of at most [`FILE_LIMIT`] bytes by the same rules as a file.
    ///
    /// # Errors
    /// As for a file, with keys but without line numbers.
    pub fn from_json_bytes(bytes: &[u8]) -> Result<CommandJob, SpecError> {
        if bytes.len() as u64 > FILE_LIMIT {
            let problem = SpecProblem::TooLarge { bytes: Some(bytes.len() as u64), limit: FILE_LIMIT };
            return Err(SpecError::new(problem, ErrorLocation::default()));
        }
        serde_json::from_slice::<YamlNode>(bytes)
            .map_err(malformed)
            .and_then(|node| CommandJob::from_node(&node))
    }

    fn from_node(node: &YamlNode) -> Result<CommandJob, SpecError> {
        let source: Arc<SourceText> = SourceText::new("", "");
        let root = Field::root(node, &source);
        let fields = Fields::of(&root)?;
        let is_spark = fields
            .text("type")?
            .map_or(fields.get("entry").is_some(), |kind| kind.eq_ignore_ascii_case("spark"));
        if is_spark { CommandJob::read_spark(&root, None) } else { CommandJob::read(&root, None) }
    }

    /// The pool's name: `compute` without `azureml:` or a path before the name. None for `serverless` or without `compute`.
    pub fn pool(&self) -> Option<&str> {
        self.compute_name().filter(|name| !name.eq_ignore_ascii_case("serverless"))
    }

    fn compute_name(&self) -> Option<&str> {
        self.compute.as_deref().map(compute_name)
    }

    /// The run's priority, 0 to 100: `tidegate.priority`, else that of `queue_settings.priority`, else 50.
    pub fn priority(&self) -> u8 {
        let named = self.queue_settings.as_ref().and_then(|queue| queue.priority);
        self.tidegate.priority.unwrap_or_else(|| named.unwrap_or_default().level())
    }

    /// The number of instances of the run.
    pub fn instance_count(&self) -> u32 {
        self.resources.as_ref().and_then(|resources| resources.instance_count).unwrap_or(1)
    }

    /// The number of elements of an array, by the request's `count` or by `tidegate.array`.
    ///
    /// # Errors
    /// When both are given, and differ.
    pub fn element_count(&self, requested: Option<u32>) -> Result<Option<u32>, SpecError> {
        match (requested, self.tidegate.array.as_ref().map(ArrayElements::count)) {
            (Some(requested), Some(own)) if requested != own => {
                let what = format!("has {own} elements, but `count` is {requested}; leave one of them out");
                Err(self.source_map.error("tidegate.array", SpecProblem::Contradiction { what }))
            }
            (requested, own) => Ok(requested.or(own)),
        }
    }

    /// The tier of a serverless run: one that names no pool, but has `compute: serverless`, a VM size or a job tier. None for
    /// all other runs; those without a pool go to the default pool.
    pub fn serverless(&self) -> Option<Tier> {
        let tier = self.queue_settings.and_then(|queue| queue.job_tier?.tier());
        let asks = tier.is_some() || self.instance_type().is_some() || self.compute_name().is_some();
        (self.pool().is_none() && asks).then(|| tier.unwrap_or_default())
    }

    pub fn instance_type(&self) -> Option<&str> {
        self.resources.as_ref()?.instance_type.as_deref()
    }

    /// The expected run time in seconds: `tidegate.expected_time`, else `limits.timeout`.
    pub fn expected_time(&self) -> Option<u64> {
        let limit = self.limits.and_then(|limits| limits.timeout).filter(|limit| *limit > 0);
        self.tidegate.expected_time.or(limit)
    }

    /// The longest time that the preparation may take in seconds, if there is one and it has a limit.
    pub fn preparation_limit(&self) -> Option<u64> {
        let timeout = self.limits.and_then(|limits| limits.timeout).unwrap_or(0);
        let limit = self.tidegate.prepare_timeout.unwrap_or(PREPARE_SECONDS.max(timeout));
        (self.tidegate.prepare.is_some() && limit > 0).then_some(limit)
    }

    /// Parses the command and checks its references against the job's inputs and outputs.
    ///
    /// # Errors
    /// When an expression is malformed or refers to an unknown name. The error has its position and a suggestion.
    pub fn template(&self) -> Result<expand::Template, SpecError> {
        self.parse(&self.command).map_err(|error| self.source_map.command_error(error))
    }

    /// The same for the script that runs on each node before the command, if there is one.
    ///
    /// # Errors
    /// As [`CommandJob::template`].
    pub fn preparation(&self) -> Result<Option<expand::Template>, SpecError> {
        let wrong = |error: expand::TemplateError| {
            let problem = SpecProblem::Expression { what: error.what, nearest: error.nearest };
            self.source_map.error(PREPARE, problem)
        };
        self.tidegate.prepare.as_ref().map(|script| self.parse(script).map_err(wrong)).transpose()
    }

    fn parse(&self, command: &str) -> Result<expand::Template, expand::TemplateError> {
        let template = expand::Template::parse_parts(command)?;
        template.check_inputs(self.inputs.keys().map(String::as_str))?;
        template.check_outputs(self.outputs.keys().map(String::as_str))?;
        Ok(template)
    }
}

impl<'de> Deserialize<'de> for CommandJob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CommandJob, D::Error> {
        let node = YamlNode::deserialize(deserializer)?;
        CommandJob::from_node(&node).map_err(serde::de::Error::custom)
    }
}

pub(crate) fn malformed(error: serde_json::Error) -> SpecError {
    SpecError::new(SpecProblem::Malformed { what: error.to_string() }, ErrorLocation::default())
}

/// The default experiment: the folder's name without extension and spaces.
pub(crate) fn experiment_of(folder: &Path) -> Option<String> {
    let folder = std::fs::canonicalize(folder).ok()?;
    let name = folder.file_stem().map(|stem| stem.to_string_lossy().replace(' ', "")).unwrap_or_default();
    Some(if name.is_empty() { "Default".to_owned() } else { name })
}

fn variables(field: &Field<'_>) -> Result<IndexMap<String, Literal>, SpecError> {
    let variable = |(name, value): (&str, Field<'_>)| {
        // The operating system takes variables as `name=value`, ended by a zero byte.
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(value.contradiction(
                "the name of an environment variable must not be empty or contain `=` or a zero byte",
            ));
        }
        match Literal::read(&value)? {
            Literal::Text(text) if text.contains('\0') => Err(value.invalid("text without a zero byte")),
            Literal::Text(text) if secret::misspelt(&text).is_some() => {
                let name = secret::misspelt(&text).unwrap_or_default();
                Err(value.contradiction(format!(
                    "`{name}` cannot be the name of a secret: names have letters, digits, `-`, `_` and `.`"
                )))
            }
            literal => Ok((name.to_owned(), literal)),
        }
    };
    field.entries()?.into_iter().map(variable).collect()
}

fn compute(field: &Field<'_>) -> Result<String, SpecError> {
    let written = field.text()?;
    match written.strip_prefix("azureml:").unwrap_or(&written) {
        "" => Err(field.invalid("the name of a pool")),
        _ => Ok(written),
    }
}

impl CommandJob {
    /// The names of the secrets that the environment variables refer to, each once.
    pub fn secrets(&self) -> BTreeSet<String> {
        let texts = self.environment_variables.values().filter_map(|value| match value {
            Literal::Text(text) => Some(text),
            Literal::Bool(_) | Literal::Int(_) | Literal::Float(_) => None,
        });
        texts.flat_map(|text| secret::names(text)).map(str::to_owned).collect()
    }
}

/// The schemas of a job and its parts, for the test that compares them with Azure ML's.
#[cfg(test)]
pub(crate) mod schemas {
    pub(crate) use super::SCHEMA as JOB;
    pub(crate) use super::distribution::{PROCESSES, RAY, TENSORFLOW};
    pub(crate) use super::environment::{BUILD, PROJECT, ROUTE, ROUTES, SCHEMA as ENVIRONMENT};
    pub(crate) use super::identity::SCHEMA as IDENTITY;
    pub(crate) use super::input::SCHEMA as INPUT;
    pub(crate) use super::limits::SCHEMA as LIMITS;
    pub(crate) use super::output::SCHEMA as OUTPUT;
    pub(crate) use super::resources::SCHEMA as RESOURCES;
    pub(crate) use super::service::SCHEMA as SERVICE;
}
