//! Azure ML's v2 YAML as typed run and pool specifications.
//!
//! [`read_file`] reads a job, pipeline, component or pool file, [`rest_body`] converts it to the body of Azure ML's REST API, and
//! [`supported`] refuses settings that Tidegate cannot run yet, and [`ignored`] names those without effect. Errors name
//! the position in the file: see [`SpecError`].
//!
//! Files are read as the Azure ML client reads them: YAML 1.1 (`yes` is a boolean, `017` is octal), and only the keys
//! of its schema. Tidegate adds `cpus`, `memory` and `gpus` under `resources`, and the map `tidegate`.
//!
//! Intended differences from the client: the literal `{value: 1}` keeps its value (the client turns it into `True`),
//! and these are refused: a fraction where a whole number is required (the client truncates it), counts and times
//! below their range, duplicate keys, and environment variables whose values are not scalars.
//! These are accepted: a job without `environment`, an environment without an image, and numbers and booleans where only text can be meant.

mod azure_environments;
mod batch_ai;
mod batch_deployment;
mod credentials;
mod data_address;
mod data_path;
mod datastore;
mod document;
mod duration;
mod error;
mod expand;
mod fields;
mod foreign;
mod fuzz;
mod ignored;
mod image_name;
mod job;
mod keys;
mod kind;
mod likely_cause;
mod literal;
mod load;
mod local;
mod model_reference;
mod moment;
mod nearest;
mod outside;
mod pipeline;
mod plan;
mod pool;
mod python_float;
mod rest;
mod schedule;
mod secret;
mod serving;
pub mod shell;
mod size;
mod slurm;
mod snake_case;
mod source;
mod source_map;
mod supported;
mod tree;

pub use azure_environments::{AzureEnvironment, azure_environment};
pub use batch_ai::{BatchAiNeeds, BatchAiTranslation, batch_ai_mount};
pub use batch_deployment::BatchDeploymentFile;
pub use credentials::{has_hidden_password, hide_passwords, hide_passwords_in, passwords_of};
pub use data_address::{DataAddress, OWN_DATASTORE};
pub use data_path::DataPath;
pub use datastore::DatastoreSpec;
pub use document::{Document, FileKind, file_kind, read_file, read_keys, read_str};
pub use duration::{iso8601, parse_duration, parse_iso8601};
pub use error::{ErrorLocation, SpecError, SpecProblem};
pub use expand::{CommandReference, Template};
pub use foreign::Converted;
pub use fuzz::fuzz_read;
pub use ignored::{ignored, ignored_pool};
pub use image_name::ImageName;
pub use job::changes;
pub use job::mltable::{TABLE_FILE, TableError, table_files};
pub use job::spark::is_spark;
pub use job::{
    After, ArrayElements, ArrayIndices, Build, CommandJob, CondaFile, ContainerOptions, DataInput, DataKind,
    DependsOn, Distribution, DistributionKind, DockerArgs, EnvironmentRef, GpuAmount, InlineEnvironment,
    InputMode, JobIdentity, JobIdentityKind, JobInput, JobLimits, JobOutput, JobResources, JobTier,
    OnDisconnect, OutputMode, Priority, PythonProject, QueueSettings, Service, ServiceKind, StallRuleSpec,
    TidegateSettings, UnknownContainerOption, compute_name, read_environment,
};
pub use job::{
    AllowedPlaces, AzureStorage, MountMode, MountRequest, RemoteData, RemoteMount, RemotePath, RemoteStore,
};
pub use keys::{JOB_KEYS, JobKey, KeyEffect, KeyMap, KeyShape};
pub use kind::intended_kind_key;
pub use literal::Literal;
pub use load::FILE_LIMIT;
pub use local::{ExpectedPathKind, LocalPath, LocalPathKind, LocalPathRole};
pub use model_reference::{ModelChoice, ModelReference, is_logged_address};
pub use moment::{parse_moment, parse_start};
pub use nearest::nearest;
pub use outside::{OutsideAccess, OutsideForbidden};
pub use pipeline::{
    CompiledPipeline, FindComponent, ModelToRegister, PipelineBody, PipelineDocument, PipelinePart,
    PipelinePlan, PlannedStep, STEP_LIMIT, StepInput, StepOutput, SweepSettings, TRIAL_LIMIT, short_number,
};
pub use pipeline::{PIPELINE_KEYS, PROGRAMS_INPUT, SHARDS, SWEEP_KEYS};
pub use plan::{
    PlanCheckpoints, PlanEvictions, PlanFile, PlanGenerator, PlanJobSize, PlanPool, PlanPrice, PlanQuota,
    PlanRunTimes, PlanSize, PlanSpec, PlanStockOuts, PlanWorkload, read_plan, read_plan_str, read_prices,
};
pub use pool::{
    Accelerator, DEFAULT_IDLE_TIME, DEFAULT_MAX_INSTANCES, DEFAULT_SIZE, MachineNodeSize, MachinePool,
    NetworkSettings, POOL_SETTINGS, PoolIdentity, PoolIdentityKind, PoolSpec, RentedPoolSpec, SshSettings,
    Tier, UserAssignedIdentity, pool_setting_like,
};
pub use rest::{
    ResolveRest, RestBody, RestKind, RestReading, RestReference, read_rest, rest_body, write_rest,
};
pub use schedule::{ScheduleAction, ScheduleFacts, ScheduleFile, ScheduledRun, Trigger};
pub use secret::{MissingSecret, fill_secrets, split_at_secrets};
pub use serving::{
    CollectorSpec, DeploymentSpec, EXAMPLE_FILE_BYTES, EXAMPLE_FILES, EndpointSpec, ModelPlace, ProbeSpec,
    RequestLimits, TrafficShares, example_request, is_serving_name, read_conda_text,
};
pub use size::{MemorySize, NotAMemorySize};
pub use slurm::{
    LimitSignal, SbatchCall, SlurmOption, SlurmOptionError, SlurmSettings, clock_time, is_batch_script,
    slurm_options,
};
pub use supported::{InputFromAddress, inputs_from_addresses, supported, unsupported, unsupported_pool};

#[cfg(test)]
mod schema_tests;
