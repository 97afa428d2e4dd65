//! Tidegate's additions to Azure ML's job schema: the map under the key `tidegate`.

mod after;
mod array;

pub use after::{After, DependsOn};
pub use array::{ArrayElements, ArrayIndices};

use indexmap::IndexMap;
use serde::Serialize;
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::machine::Labels;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::time::WallMicros;

use super::remote_data::{MountRequest, RemoteData, read_mounts};
use crate::data_path::DataPath;
use crate::error::SpecError;
use crate::fields::{Field, MapSchema};
use crate::moment;
use crate::size::MemorySize;
use crate::slurm::SlurmSettings;

/// Tidegate's own settings of a run. The Azure ML REST body does not include them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TidegateSettings {
    /// How often a failed command is retried, 0 to 1000. Defaults to 0.
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: u32,
    /// Defaults to `stop` shortly before the run starts elsewhere, on machines that joined, and to `continue` on other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_disconnect: Option<OnDisconnect>,
    /// Seconds between SIGTERM and SIGKILL when the run is stopped, up to a day. Defaults to the node's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period: Option<u32>,
    /// The priority, 0 to 100. Overrides `queue_settings.priority`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The team that the run belongs to, if teams share the workspace's pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// Runs of the same workspace that must end before this run starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<After>,
    /// Whether the run is held from its submission on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<bool>,
    /// With MPI: the command executes once, on the first instance, and starts `mpirun` itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_mpirun: Option<bool>,
    /// Makes the run an array with these elements.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub array: Option<ArrayElements>,
    /// Makes the command a batch script of Slurm.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slurm: Option<Box<SlurmSettings>>,
    /// The most elements of an array run that run at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u32>,
    /// The expected run time in seconds. A command that takes longer is not stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_time: Option<u64>,
    /// How close the nodes of a run with several instances must be. Defaults to `any`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,
    /// After this many evictions from low-priority nodes, the run moves to a dedicated pool if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedicated_after: Option<u16>,
    /// Seconds from submission to the deadline. The run uses low-priority VMs for as long as it can meet the deadline there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// Whether the scheduler may preempt the run. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preemptible: Option<bool>,
    /// The date, or date and time, until which the run, its logs and its outputs are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_until: Option<String>,
    /// Labels that a machine must have to execute the run, such as `gpu: A100`.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub require: Labels,
    /// A shell script that runs on each node before the command. The run fails at its first command that fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepare: Option<String>,
    /// The longest time that `prepare` may take in seconds; 0 is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepare_timeout: Option<u64>,
    /// Files that the command writes beside `outputs/` and `logs/` are kept up to this size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_files: Option<MemorySize>,
    /// The address of the checkpoint from which each element begins; empty for none. A single one holds for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<String>,
    /// The address of the modification times of `code`. The client fills it in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code_times: Option<String>,
    /// What is mounted while the command runs, by name.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub mounts: IndexMap<String, MountRequest>,
    /// A directory in a datastore that keeps the run's checkpoints in place of the controllers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_store: Option<String>,
    /// Seconds for which a datastore may be silent while files move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_timeout: Option<u64>,
    /// Where the inputs, outputs and mounts in datastores are. Admission fills it in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RemoteData>>,
}

/// What happens to a command while its node cannot reach the controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDisconnect {
    Continue,
    /// After a few seconds.
    Stop,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

pub(crate) const SCHEMA: MapSchema = MapSchema {
    known: &[
        "retries",
        "on_disconnect",
        "grace_period",
        "priority",
        "team",
        "after",
        "hold",
        "own_mpirun",
        "array",
        "slurm",
        "max_concurrent",
        "expected_time",
        "topology",
        "dedicated_after",
        "deadline",
        "preemptible",
        "keep_until",
        "require",
        "prepare",
        "prepare_timeout",
        "keep_files",
        "checkpoints",
        "code_times",
        "mounts",
        "data_timeout",
        "checkpoint_store",
    ],
    read_only: &["data"],
};

const TOPOLOGIES: [(&str, Topology); 3] =
    [("any", Topology::Any), ("preferred", Topology::Preferred), ("required", Topology::Required)];

impl TidegateSettings {
    pub(crate) fn read(field: &Field<'_>) -> Result<TidegateSettings, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let number = |key: &str, most: i64| fields.read(key, |field| field.integer(0, most));
        let words = [("continue", OnDisconnect::Continue), ("stop", OnDisconnect::Stop)];
        Ok(TidegateSettings {
            retries: number("retries", 1000)?.and_then(|n| u32::try_from(n).ok()).unwrap_or_default(),
            on_disconnect: fields.read("on_disconnect", |field| field.choice(&words, str::to_lowercase))?,
            grace_period: fields
                .read("grace_period", |field| field.seconds(86_400))?
                .and_then(|n| u32::try_from(n).ok()),
            priority: number("priority", 100)?.and_then(|n| u8::try_from(n).ok()),
            team: fields.read("team", |field| field.name("the name of a team"))?,
            after: fields.read("after", after::read_all)?.unwrap_or_default(),
            hold: fields.read("hold", Field::boolean)?,
            own_mpirun: fields.read("own_mpirun", Field::boolean)?,
            array: fields.read("array", ArrayElements::read)?,
            slurm: fields.read("slurm", SlurmSettings::read)?.map(Box::new),
            max_concurrent: fields.read("max_concurrent", |field| field.count(1))?,
            expected_time: fields.read("expected_time", |field| field.duration(1))?,
            topology: fields.read("topology", |field| field.choice(&TOPOLOGIES, str::to_lowercase))?,
            dedicated_after: fields
                .read("dedicated_after", |field| field.integer(1, 1000))?
                .and_then(|n| u16::try_from(n).ok()),
            deadline: fields.read("deadline", |field| field.duration(1))?,
            preemptible: fields.read("preemptible", Field::boolean)?,
            keep_until: fields.read("keep_until", Field::moment)?,
            require: fields.read("require", required_labels)?.unwrap_or_default(),
            prepare: fields.read("prepare", |field| field.name("a shell script"))?,
            prepare_timeout: fields.read("prepare_timeout", |field| field.duration(0))?,
            keep_files: fields.read("keep_files", super::memory)?,
            checkpoints: fields.read("checkpoints", checkpoints)?.unwrap_or_default(),
            code_times: fields.read("code_times", |field| address(field, "blob:"))?,
            mounts: fields.read("mounts", read_mounts)?.unwrap_or_default(),
            checkpoint_store: fields.text("checkpoint_store")?,
            data_timeout: fields.read("data_timeout", |field| field.duration(1))?,
            data: fields.read("data", RemoteData::read)?,
        })
    }

    /// The settings that the scheduler keeps in [`JobSettings`]. A new one must be added here and in `read`.
    pub fn for_core(&self) -> JobSettings {
        let mut settings = JobSettings::default();
        settings.keep_until = self.keep_until.as_deref().and_then(moment::parse_moment).map(WallMicros);
        settings.survives_silence = self.on_disconnect == Some(OnDisconnect::Continue);
        settings.starts_held = self.hold == Some(true);
        settings.require = self.require.clone();
        settings.attempts.keep_bytes = self.keep_files.map(MemorySize::bytes);
        settings
    }

    pub fn is_default(&self) -> bool {
        *self == TidegateSettings::default()
    }
}

fn checkpoints(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let one = |field: &Field<'_>| {
        if field.text()?.is_empty() { Ok(String::new()) } else { address(field, "tree:") }
    };
    field.list()?.iter().map(one).collect()
}

fn address(field: &Field<'_>, kind: &str) -> Result<String, SpecError> {
    match DataPath::parse(&field.text()?) {
        DataPath::Blob(address) if address.starts_with(kind) => Ok(address),
        _ => Err(field.invalid(format!(
            "an address that begins with `{kind}sha256-`, which `tidegate submit` fills in"
        ))),
    }
}

fn required_labels(field: &Field<'_>) -> Result<Labels, SpecError> {
    let label = |(name, value): (&str, Field<'_>)| match name {
        "" => Err(value.contradiction("the name of a label is missing")),
        _ => Ok((name.to_owned(), value.name("the value of a label, such as A100")?)),
    };
    field.entries()?.into_iter().map(label).collect()
}
