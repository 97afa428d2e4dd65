//! Tidegate's additions to Azure ML's job schema: the map under the key `tidegate`. Durations are kept in seconds.

mod after;
mod array;
mod metrics;
mod notify;
mod rental;
mod workdir;

pub use after::{After, DependsOn};
pub use array::{ArrayElements, ArrayIndices};
pub use rental::{DedicatedAfter, HourlyPrice, MAX_VM_SIZES};
pub use workdir::{KEEP_FILES_BYTES, RestartMode, ScratchError, parse_scratch};

use indexmap::IndexMap;
use serde::Serialize;
use tidegate_types::job::JobSettings;
use tidegate_types::machine::Labels;
use tidegate_types::policy::Topology;
use tidegate_types::stall::StallRules;
use tidegate_types::time::WallMicros;
use tidegate_wire::ContentAddress;

use super::StallRuleSpec;
use super::remote_data::{MOUNTS, MountRequest, RemoteData};
use crate::diagnostics::error::SpecError;
use crate::import::slurm::SlurmSettings;
use crate::keys::types::{
    BOOLEAN, DURATION, DURATION_OR_ZERO, KeyType, SIZE, TEXT, TEXTS, at_least, between, keywords, map,
    object, text,
};
use crate::keys::{DeclaredKeys, KeyShape, KeySlot, job_keys};
use crate::pool::sharing::parse_gpu_variable;
use crate::reader::fields::Field;
use crate::values::local_time::{parse_with_offset, to_wall};
use crate::values::moment;
use crate::values::size::MemorySize;

/// Keys that stored jobs may have, but whose behaviour every run has now. They are dropped when a job is read.
pub(super) const REMOVED_KEYS: &[&str] = &["checkpoint_hidden", "private_packages", "signal_main_first"];

job_keys! {
    /// Settings that Azure ML does not have.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
    #[keys(schema = "JobSettings", read_only = REMOVED_KEYS)]
    pub struct TidegateSettings {
        /// How many times to [retry](../guides/checkpoints.md#retries) a failed command, on a different node if one is free.
        /// Evictions and lost nodes do not use up retries.
        #[key(between(0, 1000), changes = Run, default = "0")]
        pub retries: u32,

        /// Whether the command keeps running or is stopped after 3 s when its node cannot reach a controller. If unset,
        /// it is [frozen](../guides/checkpoints.md#disconnected-nodes) on a joined machine or rented VM, and keeps running elsewhere.
        #[key(ON_DISCONNECT, changes = Run)]
        pub on_disconnect: Option<OnDisconnect>,

        /// The seconds between SIGTERM and SIGKILL when the run is stopped.
        #[key(GRACE_PERIOD, changes = Run, default = "30 seconds, or [what an eviction allows](../guides/checkpoints.md#the-eviction-notice)")]
        pub grace_period: Option<u32>,

        /// A run with a higher number comes earlier in the [queue](scheduling.md#queue-order). `low`, `medium` and `high`
        /// are 25, 50 and 75.
        #[key(PRIORITY_LEVEL, changes = Run, of_parent, default = "from `queue_settings`")]
        pub priority: Option<u8>,

        /// The team that is charged for the run in a [shared pool](../operate/quota.md).
        #[key(text(|field| field.name("the name of a team")), changes = Run, of_parent)]
        pub team: Option<String>,

        /// The [class](pools.md#classes) of the pool whose defaults, limits and quota apply, such as `debug`.
        #[key(text(|field| field.name("the name of a class")), changes = Nothing, of_parent)]
        pub class: Option<String>,

        /// The [partitions](partitions.md) in which the run may start, in order of preference.
        #[key(TEXTS, changes = Nothing, of_parent, default = "the pool's")]
        pub partitions: Vec<String>,

        /// Up to 1000 runs that must finish first. Each entry is a name or `{run: NAME, on: completed}`. `on` can also be
        /// `failed`, which includes cancelled runs, `ended` or `started`. With `element: 3`, only the fourth element of an array counts.
        #[key(after::DEPENDENCIES, changes = Run, of_parent)]
        pub after: Vec<After>,

        /// Keeps the run in the queue until `tidegate run release`.
        #[key(BOOLEAN, changes = Nothing, of_parent, default = "`false`")]
        pub hold: Option<bool>,

        /// The [earliest start](../operate/bookings.md#earliest-start), with its offset from UTC, such as `2027-03-31T18:00+02:00`.
        #[key(text(parse_begin), changes = Nothing, of_parent, default = "now")]
        pub begin: Option<String>,

        /// Whether the run may start where it would [overlap a booking](../operate/bookings.md#before-a-booking), and be requeued
        /// when the booking begins.
        #[key(BOOLEAN, changes = Nothing, default = "once it has stored a checkpoint")]
        pub cross_bookings: Option<bool>,

        /// The [events](../guides/notifications.md#events) that the run's owner is told about, such as `[started, failed]`, `[default, saved]`
        /// or `[none]`.
        #[key(notify::RUN_EVENTS, changes = Nothing, of_parent, default = "the owner's")]
        pub notify: Vec<String>,

        /// Up to five [addresses](../guides/notifications.md#addresses) that get the run's email.
        #[key(TEXTS, changes = Nothing, of_parent, default = "the owner's")]
        pub notify_email: Vec<String>,

        /// For `type: mpi` with several ranks, runs the command only once, so that it can call
        /// `mpirun --hostfile $TIDEGATE_RANKS_FOLDER/hosts` itself.
        #[key(BOOLEAN, changes = Result, default = "`false`")]
        pub own_mpirun: Option<bool>,

        /// Makes the run an [array](../guides/runs.md#arrays), with indices such as `1-100` or `1,5,10-50:10`, or with a list of
        /// values.
        #[key(ARRAY, changes = Result, not_compared)]
        pub array: Option<ArrayElements>,

        /// Set by [`continue`](../guides/continue.md#continuing-with-a-change): the array of which `array` names some indices. Elements
        /// get their values and the number of elements from it.
        #[key(ARRAY, changes = Result)]
        pub whole_array: Option<ArrayElements>,

        /// Treats the command as a [Slurm batch script](../migrate/slurm.md), with `srun` and the `SLURM_*` variables.
        #[key(SLURM, changes = Result)]
        pub slurm: Option<Box<SlurmSettings>>,

        /// How many array elements may run at once.
        #[key(at_least(1), changes = Result, default = "no limit")]
        pub max_concurrent: Option<u32>,

        /// The expected duration, for backfill scheduling. The run is not stopped if it takes longer.
        #[key(DURATION, changes = Run, default = "`limits.timeout`")]
        pub expected_time: Option<u64>,

        /// Whether the instances must be close to each other in the network.
        #[key(TOPOLOGY, changes = Run, default = "`any`")]
        pub topology: Option<Topology>,

        /// The step between the instance counts that an [elastic run](../guides/elastic.md#how-the-size-changes) may have.
        #[key(at_least(1), changes = Result, default = "1")]
        pub instance_step: Option<u32>,

        /// How long an elastic run needs to stop, restart and load its checkpoint. The run grows only if it would save
        /// more time than this.
        #[key(DURATION_OR_ZERO, changes = Run, default = "2 minutes")]
        pub restart_time: Option<u64>,

        /// Lets a run on spot VMs [take a dedicated one](serverless.md#spot-and-dedicated-vms) after this many evictions, or
        /// after it has waited for a time such as `10m`.
        #[key(rental::DEDICATED_AFTER, changes = Run, default = "never")]
        pub dedicated_after: Option<DedicatedAfter>,

        /// The [most that one instance may cost](serverless.md#bounds-on-the-price), in US dollars an hour. It makes the run
        /// serverless.
        #[key(rental::PRICE, changes = Nothing, default = "twice the cheapest size that fits")]
        pub max_price: Option<HourlyPrice>,

        /// Up to 16 VM sizes, the [only ones](serverless.md#bounds-on-the-price) that the run may use. They make the run
        /// serverless.
        #[key(rental::VM_SIZES, changes = Nothing, default = "any")]
        pub vm_sizes: Vec<String>,

        /// Whether the program continues from its saves, so that the run may be [moved to cheaper VMs](serverless.md#moves-that-save-money).
        #[key(BOOLEAN, changes = Nothing, default = "`true` with `on_resume`, or once the run has shown it")]
        pub resumes: Option<bool>,

        /// A [deadline](scheduling.md#deadlines), counted from submission.
        #[key(DURATION, changes = Run)]
        pub deadline: Option<u64>,

        /// Set to `false` to prevent other runs from preempting this one.
        #[key(BOOLEAN, changes = Run, default = "`true`")]
        pub preemptible: Option<bool>,

        /// Keeps the run, its logs and its outputs until this date, or until a time such as `2099-12-31T18:00:00Z`.
        #[key(text(|field| field.moment()), changes = Run, of_parent, default = "the cluster's [retention](../operate/server.md#retention)")]
        pub keep_until: Option<String>,

        /// Labels that the machine must have, such as `{gpu: A100}`. Only [machines in static pools](machines.md) have
        /// labels. `gpu` names a [GPU model](gpu-models.md), or alternatives such as `A100,H100`, and also works with VM
        /// sizes and the server's own machine.
        #[key(REQUIRED_LABELS, changes = Result)]
        pub require: Labels,

        /// Restricts the run to the [machines](machines.md#choosing-machines) with these names.
        #[key(TEXTS, changes = Nothing, default = "any")]
        pub machines: Vec<String>,

        /// The names of machines that the run must not use.
        #[key(TEXTS, changes = Nothing)]
        pub exclude_machines: Vec<String>,

        /// Gives each instance [a machine of its own](machines.md#choosing-machines), even if several would fit on one.
        #[key(BOOLEAN, changes = Nothing, default = "`false`, except for a batch script")]
        pub distinct_machines: Option<bool>,

        /// The [memory that each GPU must have](gpu-models.md#memory), such as `40Gi`.
        #[key(SIZE, changes = Result)]
        pub gpu_memory: Option<MemorySize>,

        /// Requires that all GPUs of the run are of [one model](gpu-models.md#one-model-for-a-run). Otherwise that is only
        /// preferred.
        #[key(BOOLEAN, changes = Result, default = "`false`")]
        pub same_gpu_model: Option<bool>,

        /// The [only variable](../operate/gpus.md#variables) in which to list the run's AMD GPUs: `CUDA_VISIBLE_DEVICES`,
        /// `HIP_VISIBLE_DEVICES` or `ROCR_VISIBLE_DEVICES`.
        #[key(text(parse_gpu_variable), changes = Run, default = "the pool's, or all three")]
        pub gpu_variable: Option<String>,

        /// A [shell script](../guides/environments.md#preparation) to run on each node before the command.
        #[key(text(|field| field.name("a shell script")), changes = Result)]
        pub prepare: Option<String>,

        /// The time limit of `prepare`; 0 means no limit. Exceeding it gives exit code 124.
        #[key(DURATION_OR_ZERO, changes = Run, default = "2 hours, or `limits.timeout` if that is longer")]
        pub prepare_timeout: Option<u64>,

        /// The most that is stored of the [working directory](../guides/project-results.md), apart from the checkpoint directory,
        /// `outputs/` and `logs/`. A run that ends with more fails with exit code 74.
        #[key(SIZE, changes = KeptFiles, default = "`10Gi`")]
        pub keep_files: Option<MemorySize>,

        /// Files and directories of the [working directory](../guides/project-results.md) that are neither stored nor restored, such as
        /// `[data/unpacked]`. These are relative paths, not patterns.
        #[key(workdir::SCRATCH, changes = Result, protocol = 11)]
        pub scratch: Vec<String>,

        /// With `clean`, each attempt gets a fresh copy of the code, and only the checkpoint directory is restored.
        #[key(workdir::RESTART, changes = Result, protocol = 11, default = "`restore`")]
        pub restart: Option<RestartMode>,

        /// Arguments that the command gets [only if the attempt has a save](../guides/checkpoints.md#arguments-for-restarts), such as
        /// `--resume ${{save}}`.
        #[key(TEXT, changes = Result, protocol = 11)]
        pub on_resume: Option<String>,

        /// The files or directories that are saves for `on_resume`, such as `out/checkpoint-*`.
        #[key(text(workdir::parse_save_pattern), changes = Result, protocol = 11, default = "inferred from their names")]
        pub save_pattern: Option<String>,

        /// Set by [`submit --from-checkpoint`](../guides/continue.md#forks): the checkpoint from which each element
        /// resumes, as `tree:sha256-...`, or an empty string for none. A single entry applies to all elements.
        #[key(CHECKPOINTS, changes = Result)]
        pub checkpoints: Vec<String>,

        /// Set by `submit`: the modification times of `code`, as `blob:sha256-...`. The blob is a MessagePack array with
        /// nanoseconds since 1970 for each entry.
        #[key(text(parse_code_times), changes = Nothing, not_compared)]
        pub code_times: Option<String>,

        /// Datastore directories to [mount](../guides/data.md#pool-and-job-mounts) while the command runs, by name. The command
        /// finds them in `$TIDEGATE_MOUNTS`.
        #[key(MOUNTS, changes = Result)]
        pub mounts: IndexMap<String, MountRequest>,

        /// A relative path of the project, such as `checkpoints`, that is the run's
        /// [checkpoint directory](../guides/project-results.md#the-checkpoint).
        #[key(text(parse_checkpoint_dir), changes = Result, default = "outside the project")]
        pub checkpoint_dir: Option<String>,

        /// The URI of a [datastore directory for the run's checkpoints](../guides/checkpoints.md#checkpoints-in-a-datastore).
        #[key(TEXT, changes = Result, default = "the pool's")]
        pub checkpoint_store: Option<String>,

        /// Gives all instances [one checkpoint directory](../guides/checkpoints.md#a-shared-directory) in the `checkpoint_store`, which
        /// must be a directory that all nodes have mounted.
        #[key(BOOLEAN, changes = Result, default = "`false`")]
        pub checkpoint_shared: Option<bool>,

        /// How many [saves](../guides/continue.md#listing-and-choosing-saves) are kept, also after the run has completed.
        #[key(between(1, 20), changes = Run, default = "2, and 1 after a success")]
        pub keep_saves: Option<u32>,

        /// Whether a session works in its owner's lasting [home](../guides/home.md).
        #[key(BOOLEAN, changes = Result, default = "`true` for a session that does not start from a checkpoint")]
        pub home: Option<bool>,

        /// How long to wait for an [unresponsive datastore](../guides/data.md#transfer-and-mount-failures).
        #[key(DURATION, changes = Run, default = "2 minutes")]
        pub data_timeout: Option<u64>,

        /// A [rule](../guides/stalls.md#restarting-or-failing-a-stalled-run) that restarts or fails the run after a time without progress, such as `{after: 1h}`.
        #[key(map::<StallRuleSpec>(), changes = Run, default = "the pool's")]
        pub on_stall: Option<StallRuleSpec>,

        /// Treats a run as stalled if it used to log metrics or save checkpoints, and [now only
        /// prints](../guides/stalls.md#a-run-that-only-prints).
        #[key(BOOLEAN, changes = Run, default = "`false`")]
        pub stall_ignores_output: Option<bool>,

        /// A [rule](../guides/stalls.md#restarting-or-failing-a-stalled-run) that ends the run once all its GPUs have been idle for some time.
        #[key(map::<StallRuleSpec>(), changes = Run, default = "the pool's")]
        pub on_idle_gpus: Option<StallRuleSpec>,

        /// Makes inputs [appear in the working directory](../guides/runs.md#including-files), as `--include` does. It maps the name
        /// of an input to a relative path, such as `{images: data/raw}`.
        #[key(INPUT_PATHS, changes = Result)]
        pub input_paths: IndexMap<String, String>,

        /// Set by [`--include run:RUN`](../guides/project-results.md#in-another-run): files of the code or of `input_paths`
        /// that are removed before the command starts. A directory is removed only if it is empty then.
        #[key(OMITTED_PATHS, changes = Result)]
        pub omit_paths: Vec<String>,

        /// [Patterns](../guides/metrics.md#patterns) that read metrics from printed lines, such as
        /// `["step {step}: loss {loss}"]`.
        #[key(metrics::PATTERNS, changes = Result, protocol = 11)]
        pub metric_patterns: Vec<String>,

        /// A [CSV or JSON Lines file](../guides/metrics.md#files-of-metrics) whose columns are read as metrics, such as
        /// `summary.csv`.
        #[key(text(metrics::parse_file), changes = Result, protocol = 11)]
        pub metric_file: Option<String>,

        /// The resolved locations of the inputs, outputs and mounts that are in datastores. Set during admission.
        #[key(object(RemoteData::read), changes = Result, internal)]
        pub data: Option<Box<RemoteData>>,
    }
}

impl KeySlot for TidegateSettings {
    type Read = Self;
    const DEFAULT: Option<fn() -> Self> = Some(Self::default);

    fn is_skipped(&self) -> bool {
        self.is_default()
    }
}

/// What happens to a command while its node cannot reach the controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDisconnect {
    Continue,
    /// The command is stopped after a few seconds.
    Stop,
}

const DISCONNECT_KEYWORDS: [(&str, OnDisconnect); 2] =
    [("continue", OnDisconnect::Continue), ("stop", OnDisconnect::Stop)];
const ON_DISCONNECT: KeyType<OnDisconnect> = KeyType {
    shape: KeyShape::Named {
        schema: "JobOnDisconnect",
        description: "What happens to a command while its node cannot reach the controllers.",
        shape: &KeyShape::Keywords(|| keywords(&DISCONNECT_KEYWORDS)),
    },
    read: |field| field.parse_choice(&DISCONNECT_KEYWORDS, str::to_lowercase),
};

const TOPOLOGIES: [(&str, Topology); 3] =
    [("any", Topology::Any), ("preferred", Topology::Preferred), ("required", Topology::Required)];
const TOPOLOGY: KeyType<Topology> = KeyType {
    shape: KeyShape::Named {
        schema: "JobTopology",
        description: "How close the nodes of a distributed run must be.",
        shape: &KeyShape::Keywords(|| keywords(&TOPOLOGIES)),
    },
    read: |field| field.parse_choice(&TOPOLOGIES, str::to_lowercase),
};

const PRIORITY_LEVEL: KeyType<u8> = KeyType {
    shape: KeyShape::Called("0 to 100, or a word", &KeyShape::Integer { min: 0, max: 100 }),
    read: super::parse_priority,
};

const DAY_SECONDS: u32 = 86_400;
const GRACE_PERIOD: KeyType<u32> = KeyType {
    shape: KeyShape::Called("duration, up to a day", &KeyShape::Integer { min: 0, max: DAY_SECONDS }),
    read: |field| Ok(field.seconds(DAY_SECONDS.into())? as u32),
};

const ARRAY: KeyType<ArrayElements> = KeyType {
    shape: KeyShape::Named {
        schema: "JobArray",
        description: "The elements of an array: indices such as `1,5,10-50:10`, or a list of values.",
        shape: &KeyShape::OneOf(&[KeyShape::Text, KeyShape::ListOf(&KeyShape::Text)]),
    },
    read: ArrayElements::read,
};

const SLURM: KeyType<Box<SlurmSettings>> = KeyType {
    shape: KeyShape::Keys(SlurmSettings::KEYS),
    read: |field| SlurmSettings::read_keys(field).map(Box::new),
};

const REQUIRED_LABELS: KeyType<Labels> =
    KeyType { shape: KeyShape::MapOf(&KeyShape::Text), read: parse_required_labels };

const INPUT_PATHS: KeyType<IndexMap<String, String>> =
    KeyType { shape: KeyShape::MapOf(&KeyShape::Text), read: parse_input_paths };

const OMITTED_PATHS: KeyType<Vec<String>> = KeyType {
    shape: KeyShape::ListOf(&KeyShape::Text),
    read: |field| field.list()?.iter().map(parse_relative_path).collect(),
};

const CHECKPOINTS: KeyType<Vec<String>> =
    KeyType { shape: KeyShape::ListOf(&KeyShape::Text), read: parse_checkpoints };

impl TidegateSettings {
    /// Returns the settings that the scheduler keeps in [`JobSettings`].
    pub fn for_core(&self) -> JobSettings {
        let mut settings = JobSettings::default();
        settings.keep_until = self.keep_until.as_deref().and_then(moment::parse_moment).map(WallMicros);
        settings.survives_silence = self.on_disconnect == Some(OnDisconnect::Continue);
        settings.starts_held = self.hold == Some(true);
        settings.begin = self.begin.as_deref().and_then(parse_with_offset).map(to_wall);
        settings.crosses_bookings = self.cross_bookings;
        settings.notifications = notify::convert_for_core(&self.notify, &self.notify_email);
        settings.require = self.require.clone();
        settings.machines.only = self.machines.iter().cloned().collect();
        settings.machines.except = self.exclude_machines.iter().cloned().collect();
        settings.gpus.min_memory_mib = self.gpu_memory.map_or(0, MemorySize::mib);
        settings.gpus.is_uniform = self.same_gpu_model == Some(true);
        settings.class = self.class.clone();
        settings.reset_partitions(&self.partitions);
        settings.attempts.keep_bytes = self.keep_files.map(MemorySize::bytes);
        let rules = StallRules {
            no_progress: self.on_stall.map(StallRuleSpec::for_stalls),
            idle_gpus: self.on_idle_gpus.map(StallRuleSpec::for_idle_gpus),
        };
        settings.stall_rules = (!rules.is_empty()).then(|| Box::new(rules));
        settings
    }

    /// Returns the first key that bounds the VMs of a serverless run, if the job has one.
    pub fn find_bounding_key(&self) -> Option<&'static str> {
        let sizes = (!self.vm_sizes.is_empty()).then_some("tidegate.vm_sizes");
        self.max_price.map(|_| "tidegate.max_price").or(sizes)
    }

    pub fn is_default(&self) -> bool {
        *self == TidegateSettings::default()
    }
}

/// Reads the earliest start of a run. The time must have an offset, because the server also reads the job and may be in
/// another zone than its author.
fn parse_begin(field: &Field<'_>) -> Result<String, SpecError> {
    Some(field.text()?).filter(|text| parse_with_offset(text).is_some()).ok_or_else(|| {
        field.invalid(
            "a time with its offset, such as 2027-03-31T18:00+02:00; `--begin` also takes local times",
        )
    })
}

pub(crate) fn parse_checkpoints(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let one = |field: &Field<'_>| {
        let text = field.text()?;
        let is_valid = text.is_empty() || ContentAddress::parse_tree(&text).is_some();
        is_valid.then_some(text).ok_or_else(|| {
            field.invalid("an address that begins with `tree:sha256-`, which `tidegate submit` fills in")
        })
    };
    field.list()?.iter().map(one).collect()
}

fn parse_code_times(field: &Field<'_>) -> Result<String, SpecError> {
    let digest = ContentAddress::parse_blob(&field.text()?).ok_or_else(|| {
        field.invalid("an address that begins with `blob:sha256-`, which `tidegate submit` fills in")
    })?;
    Ok(ContentAddress::Blob(digest).to_string())
}

fn parse_input_paths(field: &Field<'_>) -> Result<IndexMap<String, String>, SpecError> {
    let parse = |(name, value): (&str, Field<'_>)| Ok((name.to_owned(), parse_relative_path(&value)?));
    field.entries()?.into_iter().map(parse).collect()
}

/// Reads a path in a normal form, in which `.` is the working directory itself.
fn parse_relative_path(field: &Field<'_>) -> Result<String, SpecError> {
    let expected = "a relative path inside the working directory, such as data/raw";
    let path = field.name(expected)?;
    normalise_path(&path).ok_or_else(|| field.invalid(expected))
}

/// Returns `None` for a path that leaves the working directory.
fn normalise_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    if path.starts_with('/') || path.contains('\0') || parts.contains(&"..") {
        return None;
    }
    Some(if parts.is_empty() { ".".to_owned() } else { parts.join("/") })
}

fn parse_checkpoint_dir(field: &Field<'_>) -> Result<String, SpecError> {
    match parse_relative_path(field) {
        Ok(path) if path != "." && !path.starts_with('~') => Ok(path),
        _ => Err(field
            .invalid("the relative path of a directory below the working directory, such as checkpoints")),
    }
}

fn parse_required_labels(field: &Field<'_>) -> Result<Labels, SpecError> {
    let label = |(name, value): (&str, Field<'_>)| match name {
        "" => Err(value.contradiction("the name of a label is missing")),
        _ => Ok((name.to_owned(), value.name("the value of a label, such as A100")?)),
    };
    field.entries()?.into_iter().map(label).collect()
}
