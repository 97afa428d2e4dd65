//! Types of the route by which one controller reports what it observes. Times are in seconds since the Unix epoch.

use crate::{ConfigDifference, ControllerView, NodeState, PoolView, ProviderView, QuotaView, WebhookStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use tidegate_scheduler::asset::AssetKey;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use utoipa::ToSchema;

/// What one controller observes. Without a leader, all that it tells of the cluster is as it last knew it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VitalsView {
    /// Number of the controller that answers.
    pub controller: u64,
    /// Its release, with the commit if that is known.
    pub version: String,
    /// Its clock, when it answered.
    pub clock: i64,
    /// Its data directory.
    pub data: String,
    /// The disk of that directory. Absent if it cannot be read.
    pub disk: Option<DiskView>,
    /// How many stored files it has found damaged, and not replaced. Absent if they cannot be counted.
    pub damaged_files: Option<usize>,
    /// The SHA-256 digests of up to ten of them, as `sha256sum` prints them.
    #[serde(default)]
    pub damaged_digests: Vec<String>,
    /// For how many seconds a call to that disk has not returned, if that is overdue. Readings that need the disk are absent then.
    #[serde(default)]
    pub disk_overdue_seconds: Option<u64>,
    /// What it has found damaged or missing. Absent if that cannot be read.
    #[serde(default)]
    pub damage: Option<crate::DamageView>,
    /// When its certificate expires. Absent if its file cannot be read.
    pub certificate_expires: Option<i64>,
    /// When the certificate of `http.certificate` expires, if there is one.
    pub https_certificate_expires: Option<i64>,
    /// Why the files of `http.certificate` cannot be used now.
    pub https_problem: Option<String>,
    /// The other controllers to which it has a link.
    pub peers: Vec<u64>,
    /// The leader, if a majority has just confirmed one.
    pub leader: Option<u64>,
    /// The Raft term, which rises with every election.
    pub term: u64,
    /// Index of the last log entry that it has applied.
    pub applied: u64,
    /// How many events of each kind it has applied as the leader, since it started.
    pub events: BTreeMap<String, u64>,
    /// Why new runs are refused. Absent if they are accepted.
    pub refusing: Option<String>,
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
    /// Where the files of controllers disagree with the cluster's configuration, or with each other.
    #[serde(default)]
    pub config_differences: Vec<ConfigDifference>,
    /// The webhooks whose last delivery has failed.
    #[serde(default)]
    pub failing_webhooks: Vec<WebhookStatus>,
    /// The state of each of its background loops.
    #[serde(default)]
    pub reconcilers: Vec<ReconcilerView>,
    /// What they have not been able to move for a minute or more, the oldest first.
    #[serde(default)]
    pub blockages: Vec<BlockageView>,
    /// The stalled runs of each pool.
    #[serde(default)]
    pub stalls: Vec<crate::PoolStalls>,
}

/// One of a controller's background loops, such as the one that submits the runs of schedules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReconcilerView {
    /// Its name, such as `schedules`.
    pub name: String,
    /// False while it waits to be restarted.
    pub up: bool,
    /// How often it has failed since the controller started, as a whole or for one run or asset.
    pub failures: u64,
    /// What happened at the last failure.
    pub last_failure: Option<String>,
    /// How long ago that was.
    pub seconds_since_failure: Option<u64>,
}

/// Work that a reconciler keeps trying without success.
// The leader also sends this to its followers, by position. So a new field comes last, with a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockageView {
    /// The reconciler's name.
    pub reconciler: String,
    /// What is held up. Absent if it is all the work of the reconciler.
    pub subject: Option<BlockageSubject>,
    /// For how long it has made no progress.
    pub seconds: u64,
    /// Why the last try has failed.
    pub reason: String,
}

/// A run or an asset that a reconciler works on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct BlockageSubject {
    /// The workspace that has it.
    pub workspace: String,
    /// `run`, `booking`, or a kind of asset such as `deployment`.
    pub kind: String,
    /// Its name. That of a deployment is `ENDPOINT.DEPLOYMENT`.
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

/// The space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    /// What Tidegate can still write.
    pub free_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
}

/// A node. What its agent reports is absent while it has no link to this controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeVitalsView {
    /// The node's name.
    pub name: String,
    /// Name of the machine, if it joined by itself.
    pub machine: Option<String>,
    /// The workspace that owns its pool.
    pub workspace: String,
    /// The pool that it belongs to.
    pub pool: String,
    /// The node's current state.
    pub state: NodeState,
    /// Why it is unusable, draining or drained.
    pub reason: Option<String>,
    /// The release of its agent.
    pub version: Option<String>,
    /// By how many seconds its clock is ahead of the controller's.
    pub clock_offset: Option<i64>,
    /// The disk of its directory.
    pub disk: Option<DiskView>,
    /// When its certificate expires.
    pub certificate_expires: Option<i64>,
    /// Why the memory of its runs is not limited. Absent if it is.
    pub unlimited: Option<String>,
    /// Its GPUs that are unhealthy, drained or foreign.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_issues: Vec<crate::GpuIssueView>,
}
