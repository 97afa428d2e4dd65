//! What the state remembers of ended attempts: for each run and for each node.

use crate::ids::{NodeId, Slot};
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ended attempts of a run. It stays empty while none fails or is cancelled.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PastAttempts {
    /// The nodes on which the run has failed and not succeeded since.
    pub(crate) failed_on: BTreeSet<NodeId>,
    /// Whether it has succeeded on another node since.
    pub(crate) works_elsewhere: bool,
    /// How often it succeeded on a node where it had failed. Such failures were its own.
    pub(crate) own_failures: u32,
    /// How many attempts an ended element had, where its end does not tell. A gang has one entry.
    pub(crate) counts: BTreeMap<u32, u32>,
}

/// The attempts that have failed on a node since its last success.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct FailingNode {
    /// Each element once, with how long its attempt lasted.
    pub(crate) failures: Vec<(Slot, Millis)>,
    /// How often the node was set aside in that time.
    pub(crate) times: u32,
    /// When it takes runs again, if it is set aside.
    pub(crate) until: Option<Millis>,
}
