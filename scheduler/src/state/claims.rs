//! Claims: the starts that the scheduler has promised, by stopping other runs, moving a run, or renting nodes for it.
//!
//! All other reservations are recomputed in each pass. A claim is stored, because the state would otherwise not show for
//! which run a decision was made, and a new leader would give its resources to the first run that fits.
//!
//! A claim is paid once. It holds its quota and its slots of the workspace from the moment it is made, like a running
//! attempt, and its start needs neither again.

use super::runs::Run;
use super::{State, migration};
use crate::command::{Place, count_by_node};
use crate::ids::{NodeId, PoolId, RunId};
use crate::message::StopCause;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// A waiting run's claim on the nodes where it will start: for one element of an array, or for all members of a gang.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PreemptionClaim {
    pub pool: PoolId,
    /// The time at which the claim was made. Of two claims of equal rank, the older one wins.
    pub since: Millis,
    /// The claimed nodes, each with the number of members that it will host. It is empty if the run waits for new nodes.
    pub nodes: Vec<(NodeId, u32)>,
    /// The node and the GPUs of each member. It is empty if the claim was made before machine version 6.
    #[serde(default)]
    pub places: Vec<Place>,
    /// Whether the command that made the claim also stopped the run, in order to move or resize it.
    #[serde(default)]
    pub is_restart: bool,
    /// Whether the provider has refused a node of the pool for lack of stock or quota, while the run waited for new ones.
    #[serde(default)]
    pub is_refused: bool,
    /// The run that was the newest when the claim was made, or 0 before machine version 8.
    #[serde(default)]
    pub newest_run: RunId,
}

impl PreemptionClaim {
    /// Returns whether the run `id`, which was queued at `queued`, was not waiting yet when the claim was made.
    pub(crate) fn is_older_than(&self, id: RunId, queued: Millis) -> bool {
        (queued, id) > (self.since, self.newest_run)
    }

    /// Returns whether the claim has no places yet, because its nodes are still being created.
    pub fn waits_for_nodes(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the number of members of `run` that the claim has paid for.
    pub fn count_members(&self, run: &Run) -> u32 {
        if self.waits_for_nodes() {
            run.members()
        } else {
            self.nodes.iter().map(|(_, members)| members).sum()
        }
    }

    /// Returns whether a start on `node` redeems the claim.
    pub(super) fn covers(&self, node: NodeId) -> bool {
        self.waits_for_nodes() || self.nodes.iter().any(|(claimed, _)| *claimed == node)
    }
}

/// The claim of a run for which its pool has rented single nodes. It keeps the run's quota and slots from other pools.
/// Within the pool, the order of the queue decides who gets the new nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QuotaClaim {
    pub pool: PoolId,
    /// The time at which the nodes were requested.
    pub since: Millis,
    /// The number of the run's elements that should start on them.
    pub elements: u32,
    /// Whether other runs are stopped for the run once the nodes are ready. No trial foresees that start.
    pub is_for_stops: bool,
}

impl State {
    pub(super) fn build_claim(&self, pool: PoolId, places: Vec<Place>) -> PreemptionClaim {
        let has_id = self.has_reached(migration::PREPAID_CLAIMS);
        PreemptionClaim {
            pool,
            since: self.now,
            nodes: count_by_node(&places),
            places,
            is_restart: false,
            is_refused: false,
            newest_run: if has_id { self.runs.newest() } else { RunId::default() },
        }
    }

    /// Returns whether a run can have a claim: it waits, or it is stopping in order to move or to be resized.
    pub fn may_claim(&self, run: &Run) -> bool {
        run.startable() > 0
            || self.is_resizing(run)
            || self.is_stopping_for(run, StopCause::Relocated)
            || self.is_stopping_for(run, StopCause::Economizing)
    }

    fn is_stopping_for(&self, run: &Run, cause: StopCause) -> bool {
        let has_cause = |fence| self.attempt(fence).is_some_and(|attempt| attempt.stopping == Some(cause));
        run.elements.placed().any(|(_, fence)| has_cause(fence))
    }

    /// Returns the claim of the run `id` together with that run, if the run still waits for it.
    pub(crate) fn find_live_claim(&self, id: RunId) -> Option<(&PreemptionClaim, &Run)> {
        let claim = self.claim(id)?;
        let run = self.run(id).filter(|run| self.may_claim(run))?;

        // A run that moves to cheaper VMs changes its pool once it has stopped.
        (run.pool == claim.pool || self.is_stopping_for(run, StopCause::Economizing)).then_some((claim, run))
    }

    /// Returns whether the claim of the run `id` has paid for a start in `places`.
    pub(crate) fn is_prepaid(&self, id: RunId, places: &[Place]) -> bool {
        self.has_reached(migration::PREPAID_CLAIMS)
            && self.find_live_claim(id).is_some_and(|(claim, run)| {
                places.len() as u32 <= claim.count_members(run)
                    && places.iter().all(|place| claim.covers(place.node))
            })
    }

    /// Returns how many slots of its workspace the claim of the run `id` holds. A run that restarts has some of them in its
    /// stopping attempts.
    pub(crate) fn count_claimed_slots(&self, id: RunId) -> u32 {
        let Some((claim, run)) = self.find_live_claim(id) else { return 0 };
        let members = claim.count_members(run);
        if !claim.is_restart {
            return members;
        }

        let attempts = run.elements.placed().filter_map(|(_, fence)| self.attempt(fence));
        members.saturating_sub(attempts.filter(|attempt| attempt.stopping.is_some()).count() as u32)
    }

    /// Returns the claim of `run`, if it has one.
    pub fn claim(&self, run: RunId) -> Option<&PreemptionClaim> {
        self.claims.get(&run)
    }

    /// Returns all claims, in the order of their runs.
    pub fn claims(&self) -> impl Iterator<Item = (RunId, &PreemptionClaim)> {
        self.claims.iter()
    }

    /// Returns all claims on quota alone, in the order of their runs.
    pub fn quota_claims(&self) -> impl Iterator<Item = (RunId, QuotaClaim)> {
        self.quota_claims.iter().map(|(run, claim)| (run, *claim))
    }

    pub(crate) fn has_quota_claim(&self, run: RunId) -> bool {
        self.quota_claims.contains(&run)
    }

    /// Returns whether the run `id` stays in its pool and partition, because a start is being prepared for it there.
    pub(crate) fn is_promised_start(&self, id: RunId) -> bool {
        self.claims.contains(&id) || self.quota_claims.get(&id).is_some_and(|claim| claim.is_for_stops)
    }

    /// Returns whether the run `id` still waits in `pool`.
    pub(crate) fn waits_in(&self, id: RunId, pool: PoolId) -> bool {
        self.run(id).is_some_and(|run| run.pool == pool && run.startable() > 0)
    }

    /// Returns the run that has the first reservation in `pool`, and which therefore keeps its turn when shares
    /// change. The run may have been held or cancelled since it was pinned.
    pub fn pinned_run(&self, pool: PoolId) -> Option<RunId> {
        self.pool(pool)?.pinned_run
    }
}
