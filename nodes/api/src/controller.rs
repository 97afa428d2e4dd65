//! Types of the controller and drain routes.

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// If a user's request has this header, the answer has it too: the HTTPS URLs of the other controllers, separated by commas.
pub const CONTROLLERS_HEADER: &str = "tidegate-controllers";

/// Comes with [`CONTROLLERS_HEADER`] from a restored cluster that has taken over: a number that rises with each restore. A
/// controller refuses a request that has a higher one than its own.
pub const RESTORED_HEADER: &str = "tidegate-restored";

/// A controller of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ControllerView {
    /// The controller's number. It is never given to another controller.
    pub id: u64,
    /// `ip:port` at which nodes and other controllers reach it. Empty until the controller has connected once.
    pub address: String,
    /// Base URL of the controller's HTTP server. Empty if it has none.
    pub http: String,
    /// The controller's role in the cluster.
    pub role: ControllerRole,
    /// Whether this controller is the leader.
    pub leader: bool,
    /// Index of the last log entry that the controller is known to have. Absent if the answering controller does
    /// not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<u64>,
    /// Number of log entries that the controller still lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Whether the leader has heard from the controller within the last election time-out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard: Option<bool>,
    /// Number of the controller that this one replaces. The old one is removed once this one votes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// The highest machine version that the controller's program supports. 0 until the controller has connected once.
    #[serde(default)]
    pub supports: u32,
    /// What the controller lacked when the leader last compared the controllers. Absent if it did not answer, and until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingData>,
    /// Why a joining controller does not vote yet, or a leaving one is not removed yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// What a controller lacks beside log entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingData {
    /// Number of files (code, inputs, logs, outputs, checkpoints) that are still to be copied from other controllers.
    pub files: u64,
    /// Whether a part of run history is still to be copied.
    pub history: bool,
    /// Number of files that runs refer to, and that no connected controller has. No change of members waits for them.
    pub lost_files: u64,
    /// Why files cannot be copied to the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Role of a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ControllerRole {
    /// Votes in elections.
    Voter,
    /// Receives the log and never votes.
    Learner,
    /// Was invited and has not caught up yet.
    Joining,
    /// Is being removed.
    Leaving,
}

impl fmt::Display for ControllerRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            ControllerRole::Voter => "voter",
            ControllerRole::Learner => "learner",
            ControllerRole::Joining => "joining",
            ControllerRole::Leaving => "leaving",
        })
    }
}

/// Invitation for a new controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Invite {
    /// `true` (default): the controller votes once it has caught up. `false`: it only receives the log.
    #[serde(default = "default_voter")]
    pub voter: bool,
    /// Number of a controller to replace. It is removed once the new one votes and has all files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

fn default_voter() -> bool {
    true
}

impl Default for Invite {
    fn default() -> Invite {
        Invite { voter: true, replaces: None }
    }
}

/// How to drain the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// `true`: stop running attempts now; they are queued again. `false` (default): wait until they end.
    #[serde(default)]
    pub force: bool,
    /// How long the drain lasts. If absent, it ends when the leader changes or restarts, which suits a shutdown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<DrainEnd>,
}

/// What ends a drain that outlasts its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainEnd {
    /// `POST /api/v1/resume`, or a restart of the whole cluster.
    Restart,
    /// Only `POST /api/v1/resume`.
    Resume,
}

/// Progress of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainView {
    /// `true` while the leader starts no new runs.
    pub draining: bool,
    /// Number of nodes that are still there. `GET /api/v1/status` shows how it falls.
    pub nodes: u64,
}
