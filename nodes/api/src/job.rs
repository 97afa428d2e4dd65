//! Describes jobs in `/openapi.json`. `tidegate-spec` reads the jobs, and also accepts the looser spellings of YAML
//! files, such as numbers in quotes. Keys that it refuses as not supported yet are left out here.

#![allow(dead_code, reason = "these types only describe bodies that are read elsewhere")]

use serde::Deserialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A command job, a pipeline or a sweep, with the keys of Azure ML's YAML files and the map `tidegate`.
#[derive(Deserialize, ToSchema)]
#[schema(examples(json!({
    "command": "python3 train.py --epochs ${{inputs.epochs}} --model ${{outputs.model}}/model.json",
    "environment": "azureml:python@latest",
    "inputs": {"epochs": 20},
    "outputs": {"model": {"type": "uri_folder"}},
    "compute": "azureml:default",
    "resources": {"cpus": 2, "memory": "4Gi"},
    "limits": {"timeout": 3600},
    "tags": {"kind": "training"},
    "tidegate": {"retries": 2, "expected_time": "30m"}
})))]
pub(crate) struct Job {
    /// Address of Azure ML's schema, which editors use. It has no effect.
    #[serde(rename = "$schema")]
    #[schema(required = false)]
    schema: String,
    /// `command`, `pipeline` or `sweep`. If absent, a job with `jobs` is a pipeline, and one with `trial` a sweep.
    #[serde(rename = "type")]
    #[schema(required = false)]
    kind: String,
    /// The run's name. `name` of the request overrides it.
    #[schema(required = false)]
    name: String,
    /// The name that lists show in addition to the run's name.
    #[schema(required = false)]
    display_name: String,
    /// What the run is for.
    #[schema(required = false)]
    description: String,
    /// The experiment that the run belongs to; `Default` if absent.
    #[schema(required = false)]
    experiment_name: String,
    /// Tags by name. A tag may have no value.
    #[schema(required = false)]
    tags: BTreeMap<String, Option<String>>,
    /// Properties by name. A property may have no value.
    #[schema(required = false)]
    properties: BTreeMap<String, Option<String>>,
    /// The shell command. `${{inputs.NAME}}` and `${{outputs.NAME}}` stand for inputs and outputs. A pipeline or a sweep has none.
    #[schema(required = false)]
    command: String,
    /// Address of the directory in which the command starts: `tree:sha256-` and 64 hexadecimal digits.
    #[schema(required = false)]
    code: String,
    /// Inputs by name: literal values, files and directories.
    #[schema(required = false)]
    inputs: BTreeMap<String, JobInput>,
    /// Outputs by name: files and directories that the command writes.
    #[schema(required = false)]
    outputs: BTreeMap<String, JobOutput>,
    /// The environment in which the command runs. If absent, it uses the node's own programs.
    #[schema(required = false)]
    environment: JobEnvironment,
    /// Environment variables by name.
    #[schema(required = false)]
    environment_variables: BTreeMap<String, JobLiteral>,
    /// The pool, as `azureml:NAME` or `NAME`, or `serverless`. If absent, the default pool.
    #[schema(required = false)]
    compute: String,
    /// The nodes that the run needs, and its share of each.
    #[schema(required = false)]
    resources: JobResources,
    /// Limits on the run.
    #[schema(required = false)]
    limits: JobLimits,
    /// Priority and tier of the run.
    #[schema(required = false)]
    queue_settings: JobQueueSettings,
    /// How the instances of a distributed run find each other.
    #[schema(required = false)]
    distribution: JobDistribution,
    /// What the run's owner can open with `tidegate run open`, by name. Each has a `type`: `jupyter_lab`, `tensor_board` with
    /// `log_dir`, `vs_code`, `ssh`, or `custom` with the `port` at which the command listens.
    #[schema(required = false, value_type = BTreeMap<String, Object>)]
    services: serde_json::Value,
    /// Settings that Azure ML does not have.
    #[schema(required = false)]
    tidegate: JobSettings,
    /// The open run that this one is a child of.
    #[schema(required = false)]
    parent_job_name: String,
    /// The steps of a pipeline by name. A step has the keys of a command job, or `component` in place of `command` and `code`.
    /// Its inputs may be `${{parent.inputs.NAME}}` or `${{parent.jobs.STEP.outputs.NAME}}`, its outputs
    /// `${{parent.outputs.NAME}}`. A `component` is `azureml:NAME:VERSION`, `azureml:NAME@latest` or a definition.
    #[schema(required = false, value_type = BTreeMap<String, Object>)]
    jobs: serde_json::Value,
    /// In place of `jobs`: the registered pipeline component whose steps run, as `azureml:NAME:VERSION`.
    #[schema(required = false)]
    component: String,
    /// How the steps of a pipeline run.
    #[schema(required = false)]
    settings: JobPipelineSettings,
    /// What each trial of a sweep runs: `command`, `code` and `environment`, or a component. `${{search_space.NAME}}` is a value.
    #[schema(required = false, value_type = Object)]
    trial: serde_json::Value,
    /// The parameters of a sweep by name, such as `{"lr": {"type": "uniform", "min_value": 0.01, "max_value": 0.1}}`.
    #[schema(required = false, value_type = Object)]
    search_space: serde_json::Value,
    /// How a sweep chooses values: `type` is `grid`, `random` or `bayesian`. It may have `seed`, and `random` also `rule: sobol`.
    #[schema(required = false, value_type = Object)]
    sampling_algorithm: serde_json::Value,
    /// What makes a trial good: `primary_metric`, and `goal`, which is `minimize` or `maximize`.
    #[schema(required = false, value_type = Object)]
    objective: serde_json::Value,
    /// Which trials a sweep stops: `type` is `bandit`, `median_stopping` or `truncation_selection`, with the keys of Azure ML.
    #[schema(required = false, value_type = Object)]
    early_termination: serde_json::Value,
}

/// How the steps of a pipeline run.
#[derive(Deserialize, ToSchema)]
struct JobPipelineSettings {
    /// The pool of steps that name none.
    #[schema(required = false)]
    default_compute: String,
    /// Whether steps that do not need a failed one still run; `true` if absent.
    #[schema(required = false)]
    continue_on_step_failure: bool,
    /// `true`: no step is taken from an earlier run.
    #[schema(required = false)]
    force_rerun: bool,
}

/// A literal value, which the command sees as text.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobLiteral {
    Text(String),
    Number(f64),
    Boolean(bool),
}

/// An input: a literal value, or a file or directory.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobInput {
    Text(String),
    Number(f64),
    Boolean(bool),
    Data(JobInputData),
}

/// A file or directory that the command reads.
#[derive(Deserialize, ToSchema)]
struct JobInputData {
    /// The kind of data; `uri_folder` if absent.
    #[serde(rename = "type")]
    #[schema(required = false)]
    kind: JobDataKind,
    /// Address of the content: `blob:sha256-` and 64 hexadecimal digits for a file, `tree:sha256-` and 64 hexadecimal digits
    /// for a directory.
    path: String,
    /// How the command gets the data; `ro_mount` if absent.
    #[schema(required = false)]
    mode: JobInputMode,
}

/// A file or directory that the command writes.
#[derive(Deserialize, ToSchema)]
struct JobOutput {
    /// The kind of data; `uri_folder` if absent.
    #[serde(rename = "type")]
    #[schema(required = false)]
    kind: JobDataKind,
    /// How the data is stored; `rw_mount` if absent.
    #[schema(required = false)]
    mode: JobOutputMode,
    /// Where in a datastore the output is stored, such as `azureml://datastores/NAME/paths/PATH`.
    #[schema(required = false)]
    path: String,
    /// The data asset or model that the output is registered as.
    #[schema(required = false)]
    name: String,
    /// The version of that asset; the next number if absent.
    #[schema(required = false)]
    version: String,
}

/// Kind of an input or output.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobDataKind {
    UriFile,
    UriFolder,
    Mltable,
    CustomModel,
    MlflowModel,
    TritonModel,
}

/// How the command gets an input: read-only, or as a copy that it may change.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobInputMode {
    RoMount,
    Download,
}

/// How an output is stored.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobOutputMode {
    RwMount,
    Upload,
    Mount,
}

/// An environment: a reference such as `azureml:NAME@latest` or `azureml:NAME:VERSION`, or a definition.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobEnvironment {
    Reference(String),
    Definition(Box<JobEnvironmentDefinition>),
}

/// An environment that is defined in the job.
#[derive(Deserialize, ToSchema)]
struct JobEnvironmentDefinition {
    /// The environment's name.
    #[schema(required = false)]
    name: String,
    /// The environment's version.
    #[schema(required = false)]
    version: String,
    /// What the environment is for.
    #[schema(required = false)]
    description: String,
    /// Tags by name. A tag may have no value.
    #[schema(required = false)]
    tags: BTreeMap<String, Option<String>>,
    /// The container image.
    #[schema(required = false)]
    image: String,
    /// The directory from which an image is built.
    #[schema(required = false)]
    build: JobEnvironmentBuild,
    /// The conda environment as an object.
    #[schema(required = false, value_type = Object)]
    conda_file: serde_json::Value,
    /// Python packages as `uv` has locked them.
    #[schema(required = false)]
    project: JobEnvironmentProject,
    /// Further files for pip or `uv` by name, such as `.python-version`: the text, or the content address of a long one.
    #[schema(required = false)]
    files: BTreeMap<String, String>,
    /// The operating system: `linux`.
    #[schema(required = false)]
    os_type: String,
}

/// A directory from which an image is built.
#[derive(Deserialize, ToSchema)]
struct JobEnvironmentBuild {
    /// The directory's content address, such as `tree:sha256-...`.
    #[schema(required = false)]
    path: String,
    /// The Dockerfile's path in that directory; `Dockerfile` if absent.
    #[schema(required = false)]
    dockerfile_path: String,
}

/// A Python project that `uv` has locked.
#[derive(Deserialize, ToSchema)]
struct JobEnvironmentProject {
    /// The text of `pyproject.toml`.
    pyproject: String,
    /// The text of `uv.lock`, or the content address of a long one: `blob:sha256-...`. If absent, nodes lock the project.
    #[schema(required = false)]
    lock: String,
}

/// The nodes that a run needs. With `cpus`, `memory` or `gpus` it shares them with other runs; otherwise it gets whole nodes.
#[derive(Deserialize, ToSchema)]
struct JobResources {
    /// Number of nodes, on which the command starts together; 1 if absent.
    #[schema(required = false, minimum = 1)]
    instance_count: u32,
    /// The VM size of a run without a pool.
    #[schema(required = false)]
    instance_type: String,
    /// The same as `instance_count`, because the number of nodes does not change during the run.
    #[schema(required = false, minimum = 1)]
    max_instance_count: u32,
    /// Number of vCPU.
    #[schema(required = false, minimum = 1)]
    cpus: u32,
    /// Memory, such as `4Gi` or `512Mi`.
    #[schema(required = false)]
    memory: String,
    /// Number of GPUs, or a fraction of one.
    #[schema(required = false)]
    gpus: f64,
    /// Size of the shared memory of a container, such as `2g`.
    #[schema(required = false)]
    shm_size: String,
    #[schema(required = false)]
    docker_args: JobDockerArgs,
}

/// Options of `docker run` for a container.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobDockerArgs {
    Line(String),
    List(Vec<String>),
}

/// Limits on a run.
#[derive(Deserialize, ToSchema)]
struct JobLimits {
    /// The longest run time of one attempt in seconds. 0 means no limit. For a sweep, that of all its trials together.
    #[schema(required = false)]
    timeout: u64,
    /// Of a sweep: the longest run time of one attempt of a trial, in seconds.
    #[schema(required = false)]
    trial_timeout: u64,
    /// Of a sweep: the most trials.
    #[schema(required = false)]
    max_total_trials: u32,
    /// Of a sweep: the most trials that are open at once.
    #[schema(required = false)]
    max_concurrent_trials: u32,
    /// Of a sweep: the dollars for rented VMs at which it stops.
    #[schema(required = false)]
    max_cost: f64,
    /// Of a sweep: it ends once a completed trial has so good a value.
    #[schema(required = false)]
    target: f64,
}

/// Azure ML's settings for the queue.
#[derive(Deserialize, ToSchema)]
struct JobQueueSettings {
    /// Tier of a run without a pool.
    #[schema(required = false)]
    job_tier: JobTier,
    /// The run's priority. `priority` in `tidegate` is finer.
    #[schema(required = false)]
    priority: JobPriority,
}

/// Tier of a run without a pool: `spot` uses low-priority nodes, the others dedicated ones.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobTier {
    Spot,
    Basic,
    Standard,
    Premium,
}

/// Priority of a run: 25, 50 or 75 on the scale from 0 to 100.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobPriority {
    Low,
    Medium,
    High,
}

/// How the instances of a distributed run find each other.
#[derive(Deserialize, ToSchema)]
struct JobDistribution {
    /// `pytorch`, `tensorflow`, `mpi`, `ray`, `spark` or `dask`.
    #[serde(rename = "type")]
    kind: String,
    /// Number of processes per instance; 1 if absent. Only for `pytorch` and `mpi`.
    #[schema(required = false, minimum = 1, maximum = 1024)]
    process_count_per_instance: u32,
    /// Number of parameter servers. Only for `tensorflow`.
    #[schema(required = false)]
    parameter_server_count: u32,
    /// Number of workers. Only for `tensorflow`.
    #[schema(required = false)]
    worker_count: u32,
    /// Spark's settings, such as `spark.executor.cores`. Only for `spark`.
    #[schema(required = false, value_type = Object)]
    conf: serde_json::Value,
    /// Port of the cluster's first node; a free one if absent. This and the following keys are only for `ray`.
    #[schema(required = false)]
    port: u32,
    /// Whether the dashboard is started.
    #[schema(required = false)]
    include_dashboard: bool,
    #[schema(required = false)]
    dashboard_port: u32,
    /// More arguments of `ray start` on the first instance.
    #[schema(required = false)]
    head_node_additional_args: String,
    /// More arguments of `ray start` on all other instances.
    #[schema(required = false)]
    worker_node_additional_args: String,
}

/// Settings that Azure ML does not have.
#[derive(Deserialize, ToSchema)]
struct JobSettings {
    /// How often a failed command is retried; 0 if absent.
    #[schema(required = false, maximum = 1000)]
    retries: u32,
    /// What happens to the command while its node cannot reach the controllers. If absent, the command goes on, but on a
    /// machine that joined it is stopped before the run starts elsewhere.
    #[schema(required = false)]
    on_disconnect: JobOnDisconnect,
    /// Seconds between SIGTERM and SIGKILL when the run is stopped.
    #[schema(required = false, maximum = 86400)]
    grace_period: u32,
    /// Priority from 0 to 100; a higher number starts earlier. It overrides `queue_settings.priority`.
    #[schema(required = false, maximum = 100)]
    priority: u8,
    /// The team that the run belongs to, if teams share the pool.
    #[schema(required = false)]
    team: String,
    /// Runs that must end before this one starts.
    #[schema(required = false)]
    after: Vec<JobAfter>,
    /// `true`: the run is held from its submission on, and does not start until it is released.
    #[schema(required = false)]
    hold: bool,
    /// Makes the run an array with these elements, in place of the request's `count`.
    #[schema(required = false)]
    array: JobArray,
    /// Makes the command a batch script of Slurm, with `srun` and the `SLURM_*` variables. Its keys are `ntasks`, `ntasks_per_node`,
    /// `cpus_per_task`, `gpus_per_task`, `output`, `error`, `append`, `chdir` and `arguments`.
    #[schema(required = false, value_type = Object)]
    slurm: serde_json::Value,
    /// With several ranks of `mpi`: the command executes once, and may start `mpirun` itself.
    #[schema(required = false)]
    own_mpirun: bool,
    /// The most elements of an array run that run at once.
    #[schema(required = false, minimum = 1)]
    max_concurrent: u32,
    /// Expected duration. A run that takes longer is not stopped.
    #[schema(required = false)]
    expected_time: JobDuration,
    /// How close the nodes of a distributed run must be; `any` if absent.
    #[schema(required = false)]
    topology: JobTopology,
    /// Number of evictions after which the run moves to a dedicated pool.
    #[schema(required = false, minimum = 1, maximum = 1000)]
    dedicated_after: u16,
    /// Time from submission to the run's deadline.
    #[schema(required = false)]
    deadline: JobDuration,
    /// `false`: the run is never stopped for another run.
    #[schema(required = false)]
    preemptible: bool,
    /// A date or a time in RFC 3339 until which the run, its logs and its outputs are kept.
    #[schema(required = false)]
    keep_until: String,
    /// Labels that a machine must have to execute the run. For `gpu`, a part of the model's name is enough, such as `A100`.
    #[schema(required = false)]
    require: BTreeMap<String, String>,
    /// A shell script that runs on each node before the command. The run fails at its first command that fails.
    #[schema(required = false)]
    prepare: String,
    /// The longest time that `prepare` may take; 0 is no limit. Default: 2 hours, or `limits.timeout` if that is longer.
    #[schema(required = false)]
    prepare_timeout: JobDuration,
    /// Files that the command writes beside `outputs/` and `logs/` are kept up to this size, such as `10Gi`.
    #[schema(required = false)]
    keep_files: String,
    /// The checkpoint from which each element begins, as `tree:sha256-...`; an empty text for none. A single one holds for all.
    #[schema(required = false)]
    checkpoints: Vec<String>,
    /// The modification times of `code`, as `blob:sha256-...`: a MessagePack array with nanoseconds since 1970 for each entry.
    #[schema(required = false)]
    code_times: String,
    /// What is mounted while the command runs, by name. The command finds it in `$TIDEGATE_MOUNTS`.
    #[schema(required = false)]
    mounts: BTreeMap<String, JobMount>,
    /// How long a datastore may be silent while files move. Default: 2 minutes.
    #[schema(required = false)]
    data_timeout: JobDuration,
    /// A directory in a datastore that keeps the run's checkpoints in place of the controllers. Default: that of the pool.
    #[schema(required = false)]
    checkpoint_store: String,
}

/// A mount, with either `path` or `command`.
#[derive(Deserialize, ToSchema)]
struct JobMount {
    /// A directory in a datastore, written as for an input.
    #[schema(required = false)]
    path: String,
    /// The name of a mount command of the controller's file.
    #[schema(required = false)]
    command: String,
    /// `ro_mount`, the default, or `rw_mount`.
    #[schema(required = false)]
    mode: String,
}

/// The elements of an array: indices such as `1-100` or `1,5,10-50:10`, or a list of values.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobArray {
    Indices(String),
    Values(Vec<String>),
}

/// A duration: a number of seconds, or text such as `90s`, `45m` or `1h30m`.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobDuration {
    Seconds(u64),
    Text(String),
}

/// What happens to a command while its node cannot reach the controllers.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobOnDisconnect {
    Continue,
    Stop,
}

/// How close the nodes of a distributed run must be.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobTopology {
    Any,
    Preferred,
    Required,
}

/// A run that must end before another one starts: its name if it must complete, or an object.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum JobAfter {
    Completed(String),
    Ended(JobAfterEnd),
}

/// A run that must end in a certain way.
#[derive(Deserialize, ToSchema)]
struct JobAfterEnd {
    /// The run's name.
    run: String,
    /// How the run must end: `completed` (default), `failed` or `ended`.
    #[schema(required = false)]
    on: String,
}
