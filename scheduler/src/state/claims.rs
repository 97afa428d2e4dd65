//! Claims: the right of a waiting run to the resources that a preemption frees for it.
//!
//! All other reservations are recomputed in each pass. A claim is stored, because the state would otherwise not show for
//! which run attempts were stopped, and a new leader would give their resources to the first run that fits.

use super::State;
use super::runs::Run;
use crate::command::Place;
use crate::ids::{NodeId, PoolId, RunId};
use crate::message::StopCause;
use crate::time::Millis;
use serde::Deserialize;

/// A waiting run's claim on the nodes where it will start: for one element of an array, or for all members of a gang.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PreemptionClaim {
    pub pool: PoolId,
    /// The time at which the claim was made. Of two claims of equal rank, the older one wins.
    pub since: Millis,
    /// The claimed nodes, each with the number of members that it will host.
    pub nodes: Vec<(NodeId, u32)>,
    /// The node and the GPUs of each member. It is empty if the claim was made before machine version 6.
    #[serde(default)]
    pub places: Vec<Place>,
    /// Whether the command that made the claim also stopped the run, in order to move or resize it.
    #[serde(default)]
    pub is_restart: bool,
}

impl State {
    /// Returns whether a run can have a claim: it waits, or it is stopping in order to move or to be resized.
    pub fn may_claim(&self, run: &Run) -> bool {
        let is_moving =
            |fence| self.attempt(fence).is_some_and(|attempt| attempt.stopping == Some(StopCause::Relocated));
        run.startable() > 0
            || self.is_resizing(run)
            || run.elements.placed().any(|(_, fence)| is_moving(fence))
    }

    /// Returns the claim of `run`, if it has one. A run for which other runs were stopped has a claim until it starts.
    pub fn claim(&self, run: RunId) -> Option<&PreemptionClaim> {
        self.claims.get(&run)
    }

    /// Returns all claims, in the order of their runs.
    pub fn claims(&self) -> impl Iterator<Item = (RunId, &PreemptionClaim)> {
        self.claims.iter()
    }

    /// Returns the run that has the first reservation in `pool`, and which therefore keeps its turn when shares
    /// change. The run may have been held or cancelled since it was pinned.
    pub fn pinned_run(&self, pool: PoolId) -> Option<RunId> {
        self.pool(pool)?.pinned_run
    }
}
