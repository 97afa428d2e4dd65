//! The files by which the agent and the launcher of an instance tell each other what to do and what happened.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_wire::note::NoteKind;

/// What an instance has to start. The agent and the launcher may be of different releases: new fields need a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RanksPlan {
    /// Program and arguments of each rank.
    pub command: Vec<String>,
    pub framework: RankStarter,
    /// Number of ranks on each instance.
    pub per_instance: u32,
    /// The number of this instance.
    pub instance: u32,
    /// The address of each instance.
    pub addresses: Vec<String>,
    /// The port of rank 0.
    pub port: u16,
    /// The key that all instances share, as text. A run with one instance needs none.
    pub key: Option<String>,
    /// Agents of 0037fe1 start their instances without meeting the others. Where such agents can be, an instance
    /// does the same if the others do not come soon.
    pub may_start_alone: bool,
    /// Milliseconds between SIGTERM and SIGKILL for ranks that the launcher stops.
    pub grace_ms: u64,
    /// With MPI: the command takes the place of `mpirun`, which it may start itself.
    #[serde(default)]
    pub own_mpirun: bool,
}

/// Who starts the ranks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RankStarter {
    /// The launcher, with variables by which they find each other.
    Variables,
    /// `mpirun` on the first instance.
    Mpi,
    /// The command is a batch script on the first instance, whose `srun` starts them.
    Slurm(Box<super::SlurmPlan>),
    /// The command runs once, on the first instance, as a client of a Spark or Dask cluster.
    Cluster(RunClusterOptions),
    /// The command runs once, on the first instance, as a client of a Ray cluster.
    Ray(RayOptions),
}

/// What the job says about its Ray cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RayOptions {
    /// In place of the port of rank 0.
    pub port: Option<u32>,
    pub dashboard: bool,
    pub dashboard_port: Option<u32>,
    /// More arguments of `ray start` on the first instance, as a shell splits them.
    pub head_arguments: String,
    /// The same for all other instances.
    pub worker_arguments: String,
    /// The run's share of each instance; 0 if it has asked for none.
    #[serde(default)]
    pub vcpu: u32,
    #[serde(default)]
    pub memory_mib: u64,
}

/// What the job says about its Spark or Dask cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunClusterOptions {
    pub kind: ClusterKind,
    pub conf: BTreeMap<String, String>,
    /// The run's share of each instance; 0 if it has asked for none.
    pub vcpu: u32,
    pub memory_mib: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterKind {
    Spark,
    Dask,
}

/// What the launcher reports beside its exit code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RanksReport {
    /// What failed first in the whole run.
    pub note: Option<String>,
    /// The kind of `note`. Launchers up to 0.3.0 report none.
    #[serde(default)]
    pub note_kind: Option<NoteKind>,
    /// The reason, if the run's program is not to blame for the end.
    pub system: Option<String>,
    /// The run has asked to be queued again, however its command ends.
    #[serde(default)]
    pub is_requeued: bool,
}

impl RanksPlan {
    /// Number of ranks of the whole run.
    pub(super) fn world(&self) -> u32 {
        self.per_instance.saturating_mul(self.instances())
    }

    pub(super) fn instances(&self) -> u32 {
        u32::try_from(self.addresses.len()).unwrap_or(u32::MAX)
    }

    /// The address of rank 0.
    pub(super) fn first_address(&self) -> &str {
        self.addresses.first().map_or("127.0.0.1", String::as_str)
    }

    pub(super) fn own_address(&self) -> &str {
        self.addresses.get(self.instance as usize).map_or("127.0.0.1", String::as_str)
    }
}

/// The places of the files in an attempt's folder.
#[derive(Debug, Clone)]
pub struct RanksFiles(PathBuf);

impl RanksFiles {
    pub fn new(attempt: &Path) -> Self {
        Self(attempt.to_owned())
    }

    /// The files beside a plan.
    pub(super) fn of_plan(plan: &Path) -> Self {
        Self(plan.parent().unwrap_or(Path::new("/")).to_owned())
    }

    pub fn plan(&self) -> PathBuf {
        self.0.join("ranks")
    }

    pub(super) fn folder(&self) -> &Path {
        &self.0
    }

    fn report(&self) -> PathBuf {
        self.0.join("ranks.end")
    }

    fn time_limit(&self) -> PathBuf {
        self.0.join("ranks.limit")
    }

    /// Tells the launcher a new time limit in milliseconds, or 0 for none.
    pub fn write_time_limit(&self, limit_ms: u64) -> io::Result<()> {
        write(&self.time_limit(), &limit_ms)
    }

    /// `None` while the run has the limit with which it has started.
    pub(super) fn changed_time_limit(&self) -> Option<u64> {
        read(&self.time_limit()).ok()
    }

    pub fn write_plan(&self, plan: &RanksPlan) -> io::Result<()> {
        write(&self.plan(), plan)
    }

    /// Reads the plan and deletes it, because it has the key.
    pub(super) fn take_plan(&self) -> io::Result<RanksPlan> {
        let plan = read(&self.plan())?;
        fs::remove_file(self.plan())?;
        Ok(plan)
    }

    pub(super) fn write_report(&self, report: &RanksReport) -> io::Result<()> {
        write(&self.report(), report)
    }

    /// What the launcher reported; nothing if it had nothing to say.
    pub fn read_report(&self) -> RanksReport {
        let bytes = tidegate_keeper::folder::read_run_file(&self.report());
        bytes.ok().and_then(|bytes| rmp_serde::from_slice(&bytes).ok()).unwrap_or_default()
    }
}

pub(super) fn write(place: &Path, value: &impl Serialize) -> io::Result<()> {
    atomic_file::write(
        place,
        rmp_serde::to_vec_named(value).map_err(io::Error::other)?,
        PRIVATE,
        Durability::Unsynced,
    )
}

pub(super) fn read<T: DeserializeOwned>(place: &Path) -> io::Result<T> {
    rmp_serde::from_slice(&fs::read(place)?).map_err(io::Error::other)
}
