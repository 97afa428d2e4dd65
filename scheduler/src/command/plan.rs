//! The commands that record the planner's decisions.

use super::Rearrangement;
use crate::event::ReleaseReason;
use crate::gpus::Devices;
use crate::ids::{ControllerId, Fence, NodeId, OfferId, PoolId, RunId, Slot, WorkspaceId};
use crate::message::StopCause;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A decision of the planner. `apply` refuses it if it no longer fits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PlanCommand {
    Start {
        slot: Slot,
        node: NodeId,
        devices: Devices,
    },
    StartGang {
        run: RunId,
        /// One placement for each element, in order. An elastic run gets as many elements as there are placements.
        places: Vec<Place>,
    },
    RequestNode {
        pool: PoolId,
    },
    /// Requests all nodes that a gang is missing. Either all are requested, or none.
    RequestNodes {
        pool: PoolId,
        count: u32,
    },
    /// Stops attempts so that a more entitled run can start. The stopped elements are queued again.
    ///
    /// Only old logs have this command, `Claim`, `Displace` and `Resize`. `Rearrange` has replaced them.
    Preempt {
        /// The run that is to start.
        run: RunId,
        victims: Vec<Fence>,
    },
    /// Reclaims quota: drains a node and stops its runs.
    ReclaimNode {
        node: NodeId,
        /// The pool that gets the quota.
        pool: PoolId,
    },
    /// Fair-share drain: no run starts on the node any more, and it is released when its runs have ended.
    GiveWay {
        node: NodeId,
        /// The pool that gets the quota.
        pool: PoolId,
    },
    /// Cancels a fair-share drain, because the quota is no longer needed or another node is drained instead. Also ends the
    /// quarantine of a failing node.
    Stay {
        node: NodeId,
    },
    /// Stops a run on dedicated VMs that is ahead of its deadline. It returns to its low-priority pool.
    Postpone {
        run: RunId,
    },
    /// Queues a run for another pool of its workspace. None of its elements may be on a node, unless it is an array that
    /// moves between its offers.
    Move {
        run: RunId,
        pool: PoolId,
    },
    /// Releases a node that is idle, broken or no longer needed.
    ReleaseNode {
        node: NodeId,
        reason: ReleaseReason,
    },
    /// Removes a controller that has left the cluster from the table of controllers.
    ForgetController {
        id: ControllerId,
    },
    /// Raises runs that have waited for a day to the next priority band.
    Promote {
        runs: Vec<RunId>,
    },
    /// Raises the machine version; every controller must support the new one.
    RaiseVersion {
        to: u32,
    },
    /// Removes runs that ended long ago from the state.
    Forget {
        runs: Vec<RunId>,
    },
    /// Stops the runs on a drained node whose deadline has passed.
    Vacate {
        node: NodeId,
    },
    /// Stops an attempt, and the rest of its gang, because it has triggered a [stall rule](crate::stall::StallRule).
    StopStalled {
        fence: Fence,
    },
    /// Reserves, for a waiting run, the resources that stopping attempts will free on `nodes`. The claim lasts until
    /// the run starts.
    Claim {
        run: RunId,
        /// The claimed nodes, each with the number of the run's members that it will host.
        nodes: Vec<(NodeId, u32)>,
    },
    /// Ends the claim of a run that no longer waits, or that can no longer start on the claimed nodes.
    ReleaseClaim {
        run: RunId,
    },
    /// Stops attempts, together with the rest of their gangs, because a booking needs their resources, or because they
    /// yield or move.
    Displace {
        /// The waiting run that gets the victims' resources, or `None` if a booking gets them.
        by: Option<RunId>,
        victims: Vec<Fence>,
        cause: StopCause,
    },
    /// Assigns specific GPUs to a booking that reserves a number of GPUs.
    AssignBooking {
        pool: PoolId,
        name: String,
        /// The revision of the booking for which the GPUs were chosen.
        revision: u64,
        gpus: BTreeMap<NodeId, Devices>,
    },
    /// Queues runs whose earliest start time has been reached.
    Begin {
        runs: Vec<RunId>,
    },
    /// Stops all members of an elastic run, and keeps the places of its minimum for its restart.
    Resize {
        run: RunId,
        /// The waiting run that needs the borrowed members' places or quota, or `None` if the run is to grow.
        by: Option<RunId>,
    },
    /// Stops runs and stores claims, either all of them or none. From machine version 6 on, it replaces `Preempt`,
    /// `Displace`, `Resize` and `Claim`.
    Rearrange(Box<Rearrangement>),
    /// Sets or clears the [pinned run](crate::State::pinned_run) of a pool.
    Pin {
        pool: PoolId,
        run: Option<RunId>,
    },
    /// Records that an attempt has exceeded its expected time, so that its owner's runs are backfilled by their time
    /// limits for a while.
    RecordOverrun {
        fence: Fence,
    },
    /// Queues a run in another of the partitions that admitted it. None of its elements may be on a node.
    SwitchPartition {
        run: RunId,
        partition: String,
    },
    /// Stores the claim of a run that the same entry has moved, or for which it has requested nodes. It needs
    /// [`PREPAID_CLAIMS`](crate::version::PREPAID_CLAIMS).
    ClaimStart {
        run: RunId,
        /// The pool in which the run must wait.
        pool: PoolId,
        /// The place of each member, or none if the run waits for new nodes.
        places: Vec<Place>,
    },
    /// Creates the serverless pool that holds the VMs of an offer.
    OpenOffer {
        workspace: WorkspaceId,
        offer: OfferId,
        /// The team against whose quota the VMs count.
        team: Option<String>,
    },
    /// Stops a run that has just saved, and claims a place for it that costs less.
    Relocate(Box<Relocation>),
    /// Stores the [claim on quota](crate::state::claims::QuotaClaim) of a run for which the same entry has requested nodes.
    ClaimQuota {
        run: RunId,
        /// The pool in which the run must wait.
        pool: PoolId,
        /// The number of elements that should start on the new nodes.
        elements: u32,
        is_for_stops: bool,
    },
    /// Ends such a claim.
    ReleaseQuota {
        run: RunId,
    },
}

/// The move of a running element, or of a whole gang, to cheaper VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Relocation {
    pub run: RunId,
    /// The attempt, or those of all members of the gang.
    pub fences: Vec<Fence>,
    /// The pool in which the run continues.
    pub pool: PoolId,
    /// The place of each member there, or none if the same entry requests a node.
    pub places: Vec<Place>,
    pub purpose: RelocationPurpose,
}

/// Why a run costs less after a [`Relocation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelocationPurpose {
    /// It leaves dedicated VMs for low-priority ones.
    Return,
    /// Its VM is being emptied.
    Merge {
        /// The element's part of what that saves, in millionths of a US dollar an hour.
        hourly_saving: u64,
    },
}

/// The node and the GPUs for a member of a gang.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub node: NodeId,
    pub devices: Devices,
}
