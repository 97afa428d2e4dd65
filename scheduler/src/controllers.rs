//! The table of controllers with their desired roles and addresses, and surveys of the files and history that each is
//! missing.

use crate::ids::{ContentId, ControllerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A controller's addresses and supported version, as it reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerCard {
    /// `ip:port` for other controllers and agents; empty until reported.
    pub address: String,
    /// Base URL of its HTTP server; empty if it has none.
    pub http: String,
    /// The highest machine version that it supports; 0 until reported, and for releases that do not report it.
    #[serde(default)]
    pub supports: u32,
    /// The renewed CA that this controller has stored. Older releases cannot read this field, so it stays absent until all
    /// controllers are upgraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<ContentId>,
}

/// The role that a controller should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DesiredRole {
    /// It votes once it has caught up.
    Voter,
    /// It follows without a vote.
    Learner,
    /// It is to be removed.
    Leaving,
}

/// A controller's entry in the replicated table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controller {
    pub card: ControllerCard,
    pub wish: DesiredRole,
    /// The controller that this one replaces. It leaves once this one votes.
    pub replaces: Option<ControllerId>,
}

/// The members of the group at one time. A survey holds only as long as they stay the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The term in which this controller leads; `None` if it does not.
    pub term: Option<u64>,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The controllers that are to be removed.
    pub leaving: Vec<u64>,
    /// Whether every controller has the role that it should have.
    pub is_settled: bool,
}

impl Roster {
    /// Voters and learners.
    pub fn members(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.learners).copied()
    }
}

/// What the leader's driver has found on the disks of the controllers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSurvey {
    /// The members when the survey began.
    pub roster: Roster,
    /// What each controller that has answered still lacks.
    pub missing: BTreeMap<ControllerId, Missing>,
    /// The number of files that runs refer to but no controller has. They do not block a membership change.
    pub lost: u64,
}

/// What one controller lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// Files that another controller has.
    pub files: u64,
    /// Whether it lacks a part of run history.
    pub history: bool,
    /// Why files cannot be copied to it.
    pub error: Option<String>,
}

impl Missing {
    /// Whether the controller has everything.
    pub fn is_nothing(&self) -> bool {
        *self == Missing::default()
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.files, self.history) {
            (0, true) => write!(f, "history")?,
            (0, false) => write!(f, "an unknown number of files")?,
            (files, history) => {
                let plural = if files == 1 { "" } else { "s" };
                let more = if history { " and history" } else { "" };
                write!(f, "{files} file{plural}{more}")?;
            }
        }
        if let Some(error) = &self.error {
            write!(f, " ({error})")?;
        }
        Ok(())
    }
}
