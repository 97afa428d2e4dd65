//! Command jobs: the command, its inputs and outputs, and the resources that it needs.

mod agent_protocol;
pub mod changes;
mod container_options;
mod distribution;
mod edit;
mod elasticity;
mod encoding;
mod environment;
mod extension;
mod fork;
mod identity;
mod input;
mod labels;
mod limits;
pub(crate) mod mltable;
mod output;
mod pins;
mod program;
mod purpose;
mod queue;
pub mod recorded;
pub mod remedies;
mod remote_data;
mod resources;
mod resumption;
mod service;
pub mod shell_record;
pub(crate) mod spark;
mod stall_rules;
mod variable_expressions;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::{Deserialize, Deserializer, Serialize};

pub use container_options::{ContainerOptions, UnknownContainerOption};
pub use distribution::{Distribution, DistributionKind};
use encoding::WrittenLabels;
pub use environment::{Build, CondaFile, EnvironmentRef, InlineEnvironment, PythonProject, read_environment};
pub(crate) use extension::parse_checkpoints;
pub use extension::{After, ArrayElements, ArrayIndices, DependsOn, OnDisconnect, TidegateSettings};
pub use extension::{DedicatedAfter, HourlyPrice, MAX_VM_SIZES};
pub use extension::{KEEP_FILES_BYTES, RestartMode, ScratchError, parse_scratch};
pub use fork::{ForkSource, SaveOrigin, forget_saves};
pub use identity::{JobIdentity, JobIdentityKind};
pub(crate) use input::check_name;
pub use input::{DataInput, DataKind, InputMode, JobInput};
use labels::LABELS;
pub use limits::JobLimits;
pub use output::{JobOutput, OutputMode};
pub use pins::{AssetPin, JobPins};
pub use program::JobProgram;
pub use purpose::RunPurpose;
pub(crate) use queue::parse_priority;
pub use queue::{JobTier, Priority, QueueSettings};
pub(crate) use remote_data::read_mounts;
pub use remote_data::{
    AllowedPlaces, AzureStorage, MountMode, MountRequest, RemoteData, RemoteMount, RemotePath, RemoteStore,
};
pub use resources::{DockerArgs, GpuAmount, JobResources};
pub(crate) use resources::{parse_memory, parse_vcpu};
pub use resumption::fill_save;
pub use service::{Service, ServiceKind};
use shell_record::ShellRecord;
pub use stall_rules::StallRuleSpec;

use crate::addresses::data_path::DataPath;
use crate::addresses::secret;
use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::keys::types::{KeyType, TEXT, map, text};
use crate::keys::{DeclaredKeys, JobKey, KeyShape, job_keys};
use crate::pipeline::{PIPELINE_KEYS, SWEEP_KEYS};
use crate::pool::Tier;
use crate::reader::fields::{Field, Fields};
use crate::reader::load::FILE_LIMIT;
use crate::reader::source::SourceText;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::YamlNode;
use crate::values::expand;
use crate::values::literal::Literal;

/// The key of the script that prepares each node.
pub(crate) const PREPARE: &str = "tidegate.prepare";
/// The default timeout of the `prepare` script in seconds, unless the command's own time limit is longer.
const PREPARE_SECONDS: u64 = 2 * 3600;

job_keys! {
    /// A command job of Azure ML's v2 schema, with Tidegate's additions.
    ///
    /// The serialised form has the keys of the YAML file in a fixed order, and omits empty ones. Clients post this form
    /// and nodes receive it. Deserialising applies the same checks as reading YAML. The fields after `tidegate` have no
    /// key of their own; `encoding` says how they are read and written.
    #[derive(Debug, Clone, PartialEq, Serialize)]
    #[serde(remote = "Self")]
    #[keys(
        schema = "Job",
        description = "A command job, a pipeline or a sweep, with the keys of Azure ML's YAML files and the map `tidegate`.",
        other_kinds = &[PIPELINE_KEYS, SWEEP_KEYS],
        read_only = &["id", "status", "creation_context", "log_files", "parameters"],
    )]
    #[without_field(KIND_OF_FILE)]
    pub struct CommandJob {
        /// A unique name of up to 255 letters, digits, `-` and `_`, starting with a letter or digit. Submitting the same
        /// job under the same name returns the existing run.
        #[key(TEXT, changes = Nothing, not_compared, default = "generated")]
        pub name: Option<String>,

        /// Free text that lists show in addition to the run's name.
        #[key(TEXT, changes = Run, not_compared)]
        pub display_name: Option<String>,

        /// What the run is for.
        #[key(TEXT, changes = Run, not_compared)]
        pub description: Option<String>,

        /// Groups related runs.
        #[key(TEXT, changes = Run, not_compared, default = "the name of the file's directory, or else `Default`")]
        pub experiment_name: Option<String>,

        /// Metadata that can be changed later. A tag may have no value. Filter by tag with
        /// `tidegate run list --tag KEY=VALUE`.
        #[key(LABELS, changes = Run)]
        pub tags: IndexMap<String, Option<String>>,

        /// Metadata that cannot be changed after the submission.
        #[key(LABELS, changes = Run)]
        pub properties: IndexMap<String, Option<String>>,

        /// The command line, run by `bash`. It may contain [expressions](#expressions) such as `${{inputs.NAME}}`. A
        /// pipeline or a sweep has none.
        #[key(text(command), changes = Result)]
        pub command: String,

        /// A directory or file to [upload](../guides/runs.md#code-upload). The command runs in a copy of it. The REST API takes
        /// the address of an uploaded directory, `tree:sha256-...`.
        #[key(text(code), changes = Result, default = "an empty directory")]
        pub code: Option<DataPath>,

        /// [Inputs](#inputs) by name: literal values, files and directories.
        #[key(input::INPUTS, changes = Result)]
        pub inputs: IndexMap<String, JobInput>,

        /// [Outputs](#outputs) by name: files and directories that the command writes.
        #[key(output::OUTPUTS, changes = Result)]
        pub outputs: IndexMap<String, JobOutput>,

        /// The [packages or image](../guides/environments.md#specifying-an-environment) to use.
        #[key(environment::ENVIRONMENT, changes = Result, default = "the machine's own software")]
        pub environment: EnvironmentRef,

        /// Values are strings, numbers or booleans (passed as `True` or `False`), and may contain expressions. You can
        /// extend a search path, as in `PATH: /opt/bin:$PATH`.
        #[key(VARIABLES, changes = Result)]
        pub environment_variables: IndexMap<String, Literal>,

        /// A pool name, with or without the prefix `azureml:`, or `serverless`.
        #[key(text(compute), changes = Result, default = "[selected by the server](scheduling.md#pool-selection)")]
        pub compute: Option<String>,

        /// The nodes that the run needs, and its share of their [resources](#resources).
        #[key(map::<JobResources>(), changes = Result, default = "one whole node")]
        pub resources: Option<JobResources>,

        /// [Limits](#limits) on the run.
        #[key(map::<JobLimits>(), changes = Run)]
        pub limits: Option<JobLimits>,

        /// The run's [priority and tier](#queue-settings).
        #[key(map::<QueueSettings>(), changes = Run)]
        pub queue_settings: Option<QueueSettings>,

        /// How to launch a [distributed run](../guides/distributed.md).
        #[key(distribution::DISTRIBUTION, changes = Result)]
        pub distribution: Option<Distribution>,

        /// The [services](../guides/interactive.md#services) that `tidegate run open` opens, by name. Each has a `type`:
        /// `jupyter_lab`, `tensor_board` with `log_dir`, `vs_code`, `ssh`, or `custom` with a `port`.
        #[key(service::SERVICES, changes = Result)]
        pub services: Option<IndexMap<String, Service>>,

        /// The identity that the run has in Azure ML. It has no effect here.
        #[key(identity::IDENTITY, changes = Nothing, unlisted)]
        pub identity: Option<JobIdentity>,

        /// The unfinished run of which this run is a [child](../guides/pipelines.md#child-runs).
        #[key(TEXT, changes = Run)]
        pub parent_job_name: Option<String>,

        /// [Settings](#tidegate-settings) that Azure ML does not have.
        #[key(map::<TidegateSettings>(), changes = Result)]
        pub tidegate: TidegateSettings,

        #[serde(skip)]
        /// What `command` starts. [`CommandJob::set_command`] keeps the two in step.
        pub program: JobProgram,

        #[serde(skip)]
        /// The purpose that the submitter has declared.
        pub purpose: Option<RunPurpose>,

        #[serde(skip)]
        /// The run and the save that this job continues.
        pub origin: Option<SaveOrigin>,

        #[serde(skip)]
        /// The run whose final checkpoint the node looks up, because it had not ended at the submission.
        pub fork: Option<ForkSource>,

        #[serde(skip)]
        /// The version of a Python project that derives its version from git tags.
        pub git_version: Option<String>,

        #[serde(skip)]
        /// The absolute path of the code directory, if the environment has editable packages in it.
        pub checkout: Option<String>,

        #[serde(skip)]
        /// How the run differs from the shell that submitted it.
        pub shell: ShellRecord,

        #[serde(skip)]
        /// The address of that shell's stored variables, which a batch script gets.
        pub shell_variables: Option<String>,

        #[serde(skip)]
        /// Whether a batch script has `--no-requeue`.
        pub forbids_requeue: bool,

        #[serde(skip)]
        /// What a batch script names as `--partition`, if that is not a pool.
        pub partition_name: Option<String>,

        #[serde(skip)]
        /// Whether the run is an array, although it has only one element.
        pub is_array_of_one: bool,

        #[serde(skip)]
        /// Whether the environment's packages are installed anew. Later runs use the new packages too.
        pub builds_again: bool,

        #[serde(skip)]
        /// What admission has resolved the inputs and outputs to.
        pub pins: JobPins,

        #[serde(skip)]
        written: WrittenLabels,

        #[serde(skip)]
        /// The positions of the keys, if the job was read from YAML.
        pub(crate) source_map: SourceMap,
    }
}

const EDITOR_SCHEMA: JobKey =
    JobKey::new("$schema", KeyShape::Text, "The address of Azure ML's schema, which editors use.");

const KIND_OF_FILE: &[JobKey] = &[
    EDITOR_SCHEMA,
    JobKey::new("type", KeyShape::Text, "The kind of job, such as `command`, `pipeline` or `sweep`.")
        .default("`pipeline` with `jobs`, `sweep` with `trial`, or else `command`"),
];

const VARIABLES: KeyType<IndexMap<String, Literal>> = KeyType {
    shape: KeyShape::MapOf(&KeyShape::Named {
        schema: "JobLiteral",
        description: "A literal value, which the command sees as text.",
        shape: &KeyShape::OneOf(&[KeyShape::Text, KeyShape::Number, KeyShape::Boolean]),
    }),
    read: parse_variables,
};

/// Returns the name in `written`, the value of `compute`, which may be a reference or a resource id.
pub fn compute_name(written: &str) -> &str {
    let name = written.strip_prefix("azureml:").unwrap_or(written);
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

impl CommandJob {
    /// Reads a command job. Relative paths are resolved against `folder`, which is `None` for a request body.
    pub(crate) fn read(root: &Field<'_>, folder: Option<&Path>) -> Result<CommandJob, SpecError> {
        let fields = root.in_folder(folder).read_declared(CommandJob::KEYS)?;
        fields.read("type", |field| field.parse_choice(&[("command", ())], str::to_owned))?;
        let mut job = CommandJob::from_fields(&fields)?;
        job.experiment_name = job.experiment_name.or_else(|| folder.and_then(default_experiment));
        job.source_map = SourceMap::of(root);
        if let Some(settings) = fields.read("tidegate", Fields::of)? {
            let is_given = |key: &&str| settings.get(key).is_some();
            job.source_map.removed = extension::REMOVED_KEYS.iter().copied().filter(is_given).collect();
        }
        // In a batch script, `{inputs.shape}` is the script's own text, and not Azure ML's deprecated form of an expression.
        if job.is_verbatim()
            || (job.tidegate.slurm.is_some() && job.inputs.is_empty() && job.outputs.is_empty())
        {
            job.command = fields.required("command")?.text()?;
        }
        job.decode_fields();
        // Reject unknown inputs while reading, as the Azure ML client does. `CommandJob::template` reports other errors
        // in expressions before the job runs.
        if !job.is_verbatim()
            && let Ok(template) = expand::Template::parse_parts(&job.command)
        {
            let inputs = job.inputs.keys().map(String::as_str);
            template.check_inputs(inputs).map_err(|error| job.source_map.command_error(error))?;
        }
        Ok(job)
    }

    /// Reads a Spark job as a command job. Relative paths are resolved against `folder`, which is `None` for a request
    /// body.
    pub(crate) fn read_spark(root: &Field<'_>, folder: Option<&Path>) -> Result<CommandJob, SpecError> {
        let job = CommandJob::read(&Field::root(&spark::build_command_job(root)?, root.source()), folder)?;
        // Skip the check if the job has a `prepare` step, which may create the files.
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

    /// Removes the keys that are not stored, because they do not make the job a different run. The values that the
    /// scheduler needs from them must be taken first.
    pub fn clear_unstored_keys(&mut self) {
        self.clear_unstored();
        self.tidegate.clear_unstored();
        for (_, service) in self.services.iter_mut().flatten() {
            service.ssh_public_keys = None;
        }
    }

    /// Returns the pool's name: `compute` without `azureml:` or a path before the name. Returns `None` for `serverless`
    /// or without `compute`.
    pub fn pool(&self) -> Option<&str> {
        self.compute_name().filter(|name| !name.eq_ignore_ascii_case("serverless"))
    }

    fn compute_name(&self) -> Option<&str> {
        self.compute.as_deref().map(compute_name)
    }

    /// Returns the run's priority, 0 to 100: `tidegate.priority`, else that of `queue_settings.priority`, else 50.
    pub fn priority(&self) -> u8 {
        let named = self.queue_settings.as_ref().and_then(|queue| queue.priority);
        self.tidegate.priority.unwrap_or_else(|| named.unwrap_or_default().level())
    }

    /// Returns whether the job has a priority of its own, which neither a parent nor a pool replaces.
    pub fn states_priority(&self) -> bool {
        self.tidegate.priority.is_some() || self.queue_settings.is_some_and(|queue| queue.priority.is_some())
    }

    /// Returns whether the job is a batch script that names no CPUs, and so has Slurm's default of one for each task.
    pub fn has_implied_cpus(&self) -> bool {
        let cpus = self.resources.as_ref().and_then(|resources| resources.cpus);
        self.tidegate.slurm.as_ref().is_some_and(|slurm| {
            slurm.cpus_per_task.is_none()
                && !slurm.exclusive
                && cpus == Some(slurm.tasks_on(0, self.instance_count()))
        })
    }

    /// The number of instances of the run, which is the minimum of an elastic one.
    pub fn instance_count(&self) -> u32 {
        self.resources.as_ref().and_then(|resources| resources.instance_count).unwrap_or(1)
    }

    /// Returns the number of elements of an array, from the request's `count` or from `tidegate.array`. Returns `None`
    /// if neither is given.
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

    /// Returns the tier of a serverless run: one that names no pool, but has `compute: serverless`, VM sizes, a price or a
    /// job tier. Returns `None` for all other runs; those without a pool go to the default pool.
    pub fn serverless(&self) -> Option<Tier> {
        let tier = self.queue_settings.and_then(|queue| queue.job_tier?.tier());
        let names_vms = self.instance_type().is_some() || self.tidegate.find_bounding_key().is_some();
        let has_request = tier.is_some() || names_vms || self.compute_name().is_some();
        (self.pool().is_none() && has_request).then(|| tier.unwrap_or_default())
    }

    pub fn instance_type(&self) -> Option<&str> {
        self.resources.as_ref()?.instance_type.as_deref()
    }

    /// Returns the expected run time in seconds: `tidegate.expected_time`, else `limits.timeout`.
    pub fn expected_time(&self) -> Option<u64> {
        let limit = self.limits.and_then(|limits| limits.timeout).filter(|limit| *limit > 0);
        self.tidegate.expected_time.or(limit)
    }

    /// Returns the time limit of the preparation in seconds, or `None` if the job has no preparation or it has no
    /// limit.
    pub fn preparation_limit(&self) -> Option<u64> {
        let timeout = self.limits.and_then(|limits| limits.timeout).unwrap_or(0);
        let limit = self.tidegate.prepare_timeout.unwrap_or(PREPARE_SECONDS.max(timeout));
        (self.tidegate.prepare.is_some() && limit > 0).then_some(limit)
    }

    /// Returns the time limit of a preparation in seconds, in a pool that allows it at most `max`.
    pub fn bound_preparation(&self, max: Option<tidegate_types::time::Millis>) -> Option<u64> {
        self.preparation_limit().into_iter().chain(max.map(|max| max.0.div_ceil(1000))).min()
    }

    /// Parses the command and checks its references against the job's inputs and outputs.
    ///
    /// # Errors
    /// When an expression is malformed or refers to an unknown name. The error has its position and a suggestion.
    pub fn template(&self) -> Result<expand::Template, SpecError> {
        if self.is_verbatim() {
            return Ok(expand::Template::from_text(&self.command));
        }
        self.parse(&self.command).map_err(|error| self.source_map.command_error(error))
    }

    fn is_verbatim(&self) -> bool {
        self.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.verbatim)
    }

    /// Parses the script that runs on each node before the command, and checks its references against the job's inputs
    /// and outputs. Returns `None` if there is no such script.
    ///
    /// # Errors
    /// As [`CommandJob::template`].
    pub fn parse_preparation(&self) -> Result<Option<expand::Template>, SpecError> {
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

/// Returns the default experiment for a job in `folder`: the folder's name without extension and spaces.
pub(crate) fn default_experiment(folder: &Path) -> Option<String> {
    let folder = std::fs::canonicalize(folder).ok()?;
    let name = folder.file_stem().map(|stem| stem.to_string_lossy().replace(' ', "")).unwrap_or_default();
    Some(if name.is_empty() { "Default".to_owned() } else { name })
}

fn command(field: &Field<'_>) -> Result<String, SpecError> {
    Ok(expand::double_braces(&field.text()?))
}

fn code(field: &Field<'_>) -> Result<DataPath, SpecError> {
    Ok(DataPath::parse(&field.name("a path or a reference")?))
}

fn parse_variables(field: &Field<'_>) -> Result<IndexMap<String, Literal>, SpecError> {
    let variable = |(name, value): (&str, Field<'_>)| {
        // The operating system stores variables as NUL-terminated `name=value` strings.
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
    /// Returns the names of the secrets that the environment variables refer to.
    pub fn secrets(&self) -> BTreeSet<String> {
        let texts = self.environment_variables.values().filter_map(|value| match value {
            Literal::Text(text) => Some(text),
            Literal::Bool(_) | Literal::Int(_) | Literal::Float(_) => None,
        });
        texts.flat_map(|text| secret::names(text)).map(str::to_owned).collect()
    }
}
