//! The table of controllers with their desired roles and addresses, and scans for the files and history that each
//! controller is missing.

use crate::ids::{ContentId, ControllerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A controller's addresses and supported machine version, as reported by that controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerCard {
    /// The `ip:port` to which other controllers and agents connect. Empty until reported.
    pub address: String,
    /// The base URL of the controller's HTTP server. Empty if it has none.
    pub http: String,
    /// The highest machine version that the controller supports. It is 0 until reported, and for releases that do not
    /// report it.
    #[serde(default)]
    pub supports: u32,
    /// The id of the renewed CA that the controller has stored. Older releases cannot read this field, so it stays
    /// `None` until all controllers are upgraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<ContentId>,
}

/// The role that a controller should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DesiredRole {
    /// The controller becomes a voter once it has caught up.
    Voter,
    /// The controller replicates the log but does not vote.
    Learner,
    /// The controller is to be removed from the group.
    Leaving,
}

/// A controller's entry in the replicated table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controller {
    pub card: ControllerCard,
    pub wish: DesiredRole,
    /// The controller that this controller replaces, if any. The replaced controller leaves once its replacement is a
    /// voter.
    pub replaces: Option<ControllerId>,
}

/// The members of the Raft group at one point in time. A `FileSurvey` is valid only as long as its roster is unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The term in which this controller is the leader, or `None` if it is not the leader.
    pub term: Option<u64>,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The controllers that are to be removed.
    pub leaving: Vec<u64>,
    /// Whether every controller has the role that it should have.
    pub is_settled: bool,
}

impl Roster {
    /// Returns the ids of all voters and learners.
    pub fn members(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.learners).copied()
    }
}

/// The result of a scan by the leader's driver for files and history that are missing from the controllers' disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSurvey {
    /// The members of the group when the scan started.
    pub roster: Roster,
    /// The data that is still missing from each controller that has responded.
    pub missing: BTreeMap<ControllerId, Missing>,
    /// The number of files that runs refer to but no controller has. They do not block a membership change.
    pub lost: u64,
}

pub use tidegate_types::replica::Missing;
