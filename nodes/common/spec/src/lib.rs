//! Parses Azure ML's v2 YAML into typed specifications of runs and pools.
//!
//! [`read_file`] reads a job, pipeline, component or pool file into a `Document`. A `CommandJob` is what a node
//! executes; a `PipelineDocument` is a pipeline, sweep or component, which is compiled to a `PipelinePlan` of command
//! jobs; a `PoolSpec` is a pool. Requests in JSON are read by the same rules as files, and the files of Slurm and Batch
//! AI are first translated into the same keys (`Converted`). Schedules, bookings, datastores, endpoints and the
//! capacity planner's scenarios have readers of their own.
//!
//! [`rest_body`] converts a document to the body of Azure ML's REST API. [`check_supported`] refuses settings that
//! Tidegate cannot run yet, and [`ignored`] names those without effect. Errors name the position in the file: see
//! [`SpecError`].
//!
//! Files are read as the Azure ML client reads them: YAML 1.1 (`yes` is a boolean, `017` is octal), and only the keys
//! of its schema. Tidegate adds `cpus`, `memory` and `gpus` under `resources`, and the map `tidegate`.
//!
//! These differences from the client are intended:
//!
//! - The literal `{value: 1}` keeps its value (the client turns it into `True`).
//! - These are refused: a fraction where a whole number is required (the client truncates it), counts and times below
//!   their range, duplicate keys, and environment variables whose values are not scalars.
//! - These are accepted: a job without `environment`, an environment without an image, and numbers and booleans where
//!   only text can be meant.

mod addresses;
mod azure_environments;
mod batch_deployment;
mod booking;
mod datastore;
mod diagnostics;
mod fuzz;
#[doc(hidden)]
pub mod greedy_jobs;
mod import;
mod job;
mod keys;
mod pipeline;
mod plan;
mod policy;
mod pool;
mod reader;
mod schedule;
mod serving;
pub mod shell;
pub mod text_metrics;
pub mod torchrun;
mod values;

pub use addresses::credentials::{has_hidden_password, hide_passwords, hide_passwords_in, passwords_of};
pub use addresses::data_address::{DataAddress, OWN_DATASTORE};
pub use addresses::data_path::DataPath;
pub use addresses::external_address::{OutsideAccess, OutsideForbidden};
pub use addresses::image_name::ImageName;
pub use addresses::local::{ExpectedPathKind, LocalPath, LocalPathKind, LocalPathRole};
pub use addresses::model_reference::{ModelChoice, ModelReference, is_logged_address};
pub use addresses::private_value::{SEALED_PREFIX, is_sealed, looks_secret};
pub use addresses::secret::{MissingSecret, fill_secrets, names as list_secret_names, split_at_secrets};
pub use azure_environments::{AzureEnvironment, azure_environment};
pub use batch_deployment::BatchDeploymentFile;
pub use booking::{BookingTimeError, BookingTimeKeys, BookingTimes, read_booking_file};
pub use datastore::DatastoreSpec;
pub use diagnostics::bare_durations::describe_bare_duration;
pub use diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
pub use diagnostics::ignored::{find_ignored_in_pool, find_removed_keys, ignored};
pub use diagnostics::suggestion::nearest;
pub use diagnostics::supported::{
    InputFromAddress, check_supported, find_unsupported, find_unsupported_in_pool, inputs_from_addresses,
};
pub use fuzz::fuzz_read;
pub use import::batch_ai::{BatchAiNeeds, BatchAiTranslation, batch_ai_mount};
pub use import::conversion::Converted;
pub use import::rest::{
    ResolveRest, RestBody, RestKind, RestReading, RestReference, read_rest, rest_body, write_rest,
};
pub use import::slurm::{
    GpuBinding, HostListError, LimitSignal, SLURM_MEMORY_OPTIONS, SPLIT_ARRAY_LIMIT, SbatchCall,
    SlurmDependency, SlurmOption, SlurmOptionError, SlurmPolicy, SlurmPolicyError, SlurmSettings, clock_time,
    compress_host_list, expand_host_list, format_slurm_now, is_batch_script, parse_slurm_options,
    resolve_begin, resolve_slurm_begin, shorten_sacctmgr_names, split_exports, split_slurm_words,
};
pub use job::changes;
pub use job::mltable::{TABLE_FILE, TableError, select_table_files};
pub use job::spark::is_spark;
pub use job::{
    After, ArrayElements, ArrayIndices, Build, CommandJob, CondaFile, ContainerOptions, DataInput, DataKind,
    DependsOn, Distribution, DistributionKind, DockerArgs, EnvironmentRef, GpuAmount, InlineEnvironment,
    InputMode, JobIdentity, JobIdentityKind, JobInput, JobLimits, JobOutput, JobResources, JobTier,
    OnDisconnect, OutputMode, Priority, PythonProject, QueueSettings, RunPurpose, Service, ServiceKind,
    StallRuleSpec, TidegateSettings, UnknownContainerOption, compute_name, read_environment,
};
pub use job::{
    AllowedPlaces, AzureStorage, MountMode, MountRequest, RemoteData, RemoteMount, RemotePath, RemoteStore,
};
pub use job::{AssetPin, ForkSource, JobPins, JobProgram, SaveOrigin, forget_saves};
pub use job::{DedicatedAfter, HourlyPrice, MAX_VM_SIZES};
pub use job::{KEEP_FILES_BYTES, RestartMode, ScratchError, fill_save, parse_scratch};
pub use job::{recorded, remedies, shell_record};
pub use keys::{JOB_KEYS, JobKey, KeyEffect, KeyMap, KeyShape};
pub use pipeline::{
    CompiledPipeline, FindComponent, ModelToRegister, PipelineBody, PipelineDocument, PipelinePart,
    PipelinePlan, PlannedStep, STEP_LIMIT, StepInput, StepOutput, SweepSettings, TRIAL_LIMIT, short_number,
};
pub use pipeline::{ContinuedStep, PIPELINE_KEYS, PROGRAMS_INPUT, SHARDS, SWEEP_KEYS};
pub use plan::{
    PlanBooking, PlanCheckpoints, PlanDeadline, PlanElasticJobs, PlanEvictions, PlanFile, PlanGenerator,
    PlanJobSize, PlanMachines, PlanMarket, PlanPool, PlanPrice, PlanQuota, PlanRunQuota, PlanRunTimes,
    PlanServerless, PlanSize, PlanSpec, PlanStockOuts, PlanUser, PlanWorkload, PlanZone, read_plan,
    read_prices,
};
pub use policy::{POLICY_TYPE, read_policy_file};
pub use pool::{
    Accelerator, DEFAULT_IDLE_TIME, DEFAULT_MAX_INSTANCES, DEFAULT_SIZE, MachineNodeSize, MachinePool,
    NetworkSettings, POOL_SETTINGS, PoolIdentity, PoolIdentityKind, PoolSpec, RentedPoolSpec, SshSettings,
    Tier, UserAssignedIdentity, pool_setting_like,
};
pub use reader::document::{
    Document, FileKind, detect_file_kind, parse_keys, read_file, read_keys, read_str,
};
pub use reader::kind::suggest_kind_key;
pub use reader::load::{FILE_LIMIT, read_small_file, record_reads};
pub use schedule::{ScheduleAction, ScheduleFacts, ScheduleFile, ScheduledRun, Trigger};
pub use serving::{
    CollectorSpec, DeploymentSpec, EXAMPLE_FILE_BYTES, EXAMPLE_FILES, EndpointSpec, ModelPlace, ProbeSpec,
    RequestLimits, TrafficShares, example_request, is_serving_name, read_conda_text,
};
pub use values::duration::{iso8601, parse_duration, parse_iso8601};
pub use values::expand::{CommandReference, Template};
pub use values::literal::Literal;
pub use values::local_time::{LocalTimeError, NamedZone};
pub use values::moment::{parse_moment, parse_start};
pub use values::size::{MemorySize, NotAMemorySize};

#[cfg(test)]
mod schema_tests;
