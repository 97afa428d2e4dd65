//! What only the leader knows. Controllers that follow it ask for that, and then answer clients as the leader would.

use crate::consensus::Progress;
use crate::controllers::FileSurvey;
use crate::ids::{ControllerId, NodeId};
use crate::node_monitor::AttemptChanges;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the leader knows of itself and of the controllers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderStatus {
    /// The leader; on a controller that has not heard from the leader yet, that controller.
    pub controller: ControllerId,
    pub leads: bool,
    pub term: u64,
    /// The cluster's time.
    pub now: Millis,
    pub is_draining: bool,
    /// Why new runs are refused, if the disk under the log has no space.
    pub pressure: Option<String>,
    /// How far the log of each controller is. Only the leader knows.
    pub progress: BTreeMap<ControllerId, Progress>,
    /// What the controllers lack of files and history.
    #[serde(default)]
    pub survey: FileSurvey,
    /// Why a controller does not vote yet, or is not removed yet.
    #[serde(default)]
    pub delays: BTreeMap<ControllerId, String>,
}

/// The leader's answer to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderView {
    pub status: LeaderStatus,
    /// The last entry that the leader had applied. The follower must apply it before it uses the rest.
    pub applied: u64,
    /// Nodes that have been silent for a lease.
    pub silent: BTreeSet<NodeId>,
    /// What agents have reported since the follower's last request.
    pub changes: AttemptChanges,
}
