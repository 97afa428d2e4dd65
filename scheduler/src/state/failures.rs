//! The records that the state keeps of ended attempts: for each run, for each node and for each pool.

mod rates;

pub(crate) use rates::{AttemptOutcome, RecentOutcomes};
pub use rates::{FailureRate, NodeIncident, OutcomeKind, QuarantineEvidence};

use crate::ids::{NodeId, Slot};
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A record of a run's ended attempts. It stays empty while no attempt fails or is cancelled.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct PastAttempts {
    /// The nodes on which the run has failed and not succeeded since.
    pub(crate) failed_on: BTreeSet<NodeId>,
    /// Whether the run has succeeded on another node since it failed.
    pub(crate) works_elsewhere: bool,
    /// The number of times that the run later succeeded on a node where it had failed, which shows that the node was
    /// not to blame.
    pub(crate) own_failures: u32,
    /// The attempt counts of ended elements, where they differ from the default count for the ending. A gang has one
    /// entry.
    pub(crate) counts: BTreeMap<u32, u32>,
    /// The number of times that each element was requeued because a GPU broke under it. A gang has one entry.
    #[serde(default)]
    pub(crate) gpu_failures: BTreeMap<u32, u8>,
}

/// The attempts that have failed on a node since its last success.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct FailingNode {
    /// The elements that failed, each with the duration of its latest attempt.
    pub(crate) failures: Vec<(Slot, Millis)>,
    /// The number of times that the node has been quarantined since its last success.
    pub(crate) times: u32,
    /// The time at which the quarantine ends, or `None` if the node is not quarantined.
    pub(crate) until: Option<Millis>,
    /// The evidence against the node while it is quarantined for its rate of failures. `None` otherwise, including
    /// during a quarantine for a streak.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) evidence: Option<Box<QuarantineEvidence>>,
}
