//! Types of the route by which one controller reports what it observes. Times are in seconds since the Unix epoch.

use crate::{ConfigDifference, ControllerView, NodeState, PoolView, ProviderView, QuotaView, WebhookStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use tidegate_types::asset::AssetKey;
use tidegate_types::duration::span;
use tidegate_types::ids::DEFAULT_WORKSPACE;
use utoipa::ToSchema;

/// The health of the cluster as one controller observes it. Without a leader, the values about the cluster are the last
/// ones that the controller knew.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VitalsView {
    /// The number of the responding controller.
    pub controller: u64,
    /// The controller's release, with the commit if it is known.
    pub version: String,
    /// The time on the controller's clock when it responded, in seconds since the Unix epoch.
    pub clock: i64,
    /// The controller's data directory.
    pub data: String,
    /// The space on the disk of the data directory. Null if it cannot be read.
    pub disk: Option<DiskView>,
    /// The number of stored files that the controller has found damaged and not yet replaced. Null if they cannot be
    /// counted.
    pub damaged_files: Option<usize>,
    /// The SHA-256 digests of up to ten damaged files, as `sha256sum` prints them.
    #[serde(default)]
    pub damaged_digests: Vec<String>,
    /// The number of seconds for which an overdue call to the data disk has been blocked. Null if no call is overdue.
    /// While one is, readings that need the disk are null.
    #[serde(default)]
    pub disk_overdue_seconds: Option<u64>,
    /// The data that the controller has found damaged or missing. Null if this cannot be read.
    #[serde(default)]
    pub damage: Option<crate::DamageView>,
    /// The expiry of the controller's certificate, in seconds since the Unix epoch. Null if its file cannot be read.
    pub certificate_expires: Option<i64>,
    /// The expiry of the certificate in `http.certificate`, in seconds since the Unix epoch. Null if there is none.
    pub https_certificate_expires: Option<i64>,
    /// The reason why the files of `http.certificate` cannot currently be used. Null if there is no problem.
    pub https_problem: Option<String>,
    /// The controller's `http.notebook_domain`. Null if notebooks are off.
    #[serde(default)]
    pub notebook_domain: Option<String>,
    /// `true` if the certificate in `http.certificate` is not valid for the host names of notebooks.
    #[serde(default)]
    pub https_lacks_notebooks: bool,
    /// The numbers of the other controllers to which this controller is connected.
    pub peers: Vec<u64>,
    /// The number of the leader. Null unless a majority has just confirmed one.
    pub leader: Option<u64>,
    /// The Raft term, which rises with every election.
    pub term: u64,
    /// The longest round trip between the leader and a voter in the last 15 to 30 seconds, in milliseconds. It includes
    /// the time for which either controller had to wait for a CPU.
    #[serde(default)]
    pub round_trip_ms: u64,
    /// The number of the voter to which the leader has measured `round_trip_ms`. Only the leader reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slowest_peer: Option<u64>,
    /// The rate at which this controller has sent files to the others, in bytes per second, if that has lately held up an
    /// output or an upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_copy_rate: Option<u64>,
    /// The current election timeout in milliseconds, which follows the round trip.
    #[serde(default)]
    pub election_timeout_ms: u64,
    /// The index of the last log entry that the controller has applied.
    pub applied: u64,
    /// The number of events of each kind that the controller has applied as the leader since it started.
    pub events: BTreeMap<String, u64>,
    /// The reason why new runs are refused. Null if they are accepted.
    pub refusing: Option<String>,
    /// The reason why the controller is not fit to lead. Null if it is fit.
    #[serde(default)]
    pub unfit: Option<String>,
    /// On the leader, the numbers of the other controllers that report that they cannot store results.
    #[serde(default)]
    pub unfit_peers: Vec<u64>,
    /// Whether the whole cluster is drained.
    pub draining: bool,
    /// Whether the cluster was restored, and has not taken over.
    #[serde(default)]
    pub standby: bool,
    /// All controllers of the cluster.
    pub controllers: Vec<ControllerView>,
    /// The nodes of all pools.
    pub nodes: Vec<NodeVitalsView>,
    /// The pools of all workspaces.
    pub pools: Vec<PoolView>,
    /// The accounts from which pools rent VMs.
    pub providers: Vec<ProviderView>,
    /// The quotas that have a limit.
    pub quotas: Vec<QuotaView>,
    /// The keys in which controllers' files disagree with the cluster's configuration, or with each other.
    #[serde(default)]
    pub config_differences: Vec<ConfigDifference>,
    /// A finding for each changed default that affects pools, schedules or deployments from before the upgrade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed_defaults: Vec<crate::ConditionView>,
    /// The webhooks whose last delivery has failed.
    #[serde(default)]
    pub failing_webhooks: Vec<WebhookStatus>,
    /// The channels of people in which messages wait after a failed delivery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_channels: Vec<crate::ChannelStatus>,
    /// The state of each of the controller's background loops.
    #[serde(default)]
    pub reconcilers: Vec<ReconcilerView>,
    /// The work on which the background loops have made no progress for a minute or more, the oldest first.
    #[serde(default)]
    pub blockages: Vec<BlockageView>,
    /// The stalled runs of each pool.
    #[serde(default)]
    pub stalls: Vec<crate::PoolStalls>,
    /// The schedule of backups. Null if there is none.
    #[serde(default)]
    pub backup_schedule: Option<crate::BackupScheduleView>,
    /// Whether the cluster has users or machines, and so needs backups.
    #[serde(default)]
    pub needs_backups: bool,
    /// When the last complete backup that the controller knows of was stored, in seconds since the Unix epoch. Null if it
    /// knows of none.
    #[serde(default)]
    pub last_backup: Option<i64>,
}

/// One of a controller's background loops, such as the one that submits the runs of schedules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReconcilerView {
    /// The name of the loop, such as `schedules`.
    pub name: String,
    /// Whether the loop is running. `false` while it waits to be restarted.
    pub up: bool,
    /// The number of times that the loop has failed since the controller started, as a whole or for one run or asset.
    pub failures: u64,
    /// A description of the last failure. Null if there was none.
    pub last_failure: Option<String>,
    /// The number of seconds since the last failure. Null if there was none.
    pub seconds_since_failure: Option<u64>,
}

/// Work that a reconciler keeps trying without success.
// The leader sends this struct to its followers in a positional encoding, so a new field must come last and have a
// default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockageView {
    /// The reconciler's name.
    pub reconciler: String,
    /// The run or asset that is blocked. Null if all work of the reconciler is blocked.
    pub subject: Option<BlockageSubject>,
    /// The number of seconds for which the work has made no progress.
    pub seconds: u64,
    /// The reason why the last attempt failed.
    pub reason: String,
}

/// A run or an asset that a reconciler works on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct BlockageSubject {
    /// The workspace of the run or asset.
    pub workspace: String,
    /// The kind of subject: `run`, `booking`, or a kind of asset such as `deployment`.
    pub kind: String,
    /// The name of the subject. The name of a deployment is `ENDPOINT.DEPLOYMENT`.
    pub name: String,
}

impl BlockageSubject {
    /// Creates the subject for the run `name` in `workspace`.
    pub fn run(workspace: &str, name: &str) -> BlockageSubject {
        BlockageSubject { workspace: workspace.to_owned(), kind: "run".to_owned(), name: name.to_owned() }
    }

    /// Creates the subject for the asset `key`.
    pub fn asset(key: &AssetKey) -> BlockageSubject {
        BlockageSubject {
            workspace: key.workspace.clone(),
            kind: key.kind.name.to_owned(),
            name: key.name.clone(),
        }
    }
}

impl fmt::Display for BlockageSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)?;
        if self.workspace != DEFAULT_WORKSPACE {
            write!(f, " of workspace {}", self.workspace)?;
        }
        Ok(())
    }
}

impl fmt::Display for BlockageView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the `{}` reconciler has made no progress", self.reconciler)?;
        if let Some(subject) = &self.subject {
            write!(f, " on {subject}")?;
        }
        write!(f, " for {}: {}", span(self.seconds as f64), self.reason)
    }
}

/// The free and total space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    /// The number of bytes that Tidegate can still write.
    pub free_bytes: u64,
    /// The size of the file system, in bytes.
    pub total_bytes: u64,
}

/// Whose runs a node takes that does not confine them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UnconfinedNode {
    /// Its machine takes the runs of one user at a time.
    OneUser,
    /// It is beside a controller's data, and takes only the runs of the cluster's owners.
    OwnersOnly,
    /// Its agent is of an earlier release, and takes the runs of all users side by side.
    Outdated,
}

/// The health of a node. The values that its agent reports are null while the agent is not connected to this
/// controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeVitalsView {
    /// The node's name.
    pub name: String,
    /// The name of the node's machine. Null unless the machine joined with a token.
    pub machine: Option<String>,
    /// The workspace that owns the node's pool.
    pub workspace: String,
    /// The pool that the node belongs to.
    pub pool: String,
    /// The node's current state.
    pub state: NodeState,
    /// The reason why the node is unusable, draining or drained.
    pub reason: Option<String>,
    /// The failing health check or the stuck attempts of the node, even if it is also drained. Null if there are none.
    #[serde(default)]
    pub problem: Option<String>,
    /// Whether the node's machine has not connected since the cluster was restored, and so may have to join again.
    #[serde(default)]
    pub absent_since_restore: bool,
    /// The release of the node's agent.
    pub version: Option<String>,
    /// The number of seconds by which the node's clock is ahead of the controller's.
    pub clock_offset: Option<i64>,
    /// The space on the disk of the node's directory.
    pub disk: Option<DiskView>,
    /// The expiry of the node's certificate, in seconds since the Unix epoch.
    pub certificate_expires: Option<i64>,
    /// The reason why memory limits are not enforced for the node's runs. Null if they are enforced.
    pub unlimited: Option<String>,
    /// What follows from the node's lack of confinement. Null if it confines its runs, or if the cluster has one user or
    /// users who trust each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfined: Option<UnconfinedNode>,
    /// The node's GPUs that are unhealthy, drained or foreign.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_issues: Vec<crate::GpuIssueView>,
}
