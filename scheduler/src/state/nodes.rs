//! Nodes: one VM each, from the reservation of its quota until the provider confirms that the VM is gone.

use crate::gpus::Gpus;
use crate::ids::{Fence, PoolId};
use crate::resources::Resources;
use crate::state::pools::Pool;
use crate::state::quota::Stage;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One node of a pool.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Node {
    pub pool: PoolId,
    pub phase: NodePhase,
    /// Start of the phase. For an idle node, when it became idle.
    pub since: Millis,
    /// When the node was requested.
    pub requested: Millis,
    /// Free capacity for runs.
    pub free: Resources,
    /// Free capacity of each GPU.
    pub gpus: Gpus,
    /// Expected end of the node's last attempt; `NEVER` if any attempt has no `expected_time`.
    pub clears: Millis,
    /// Reported by the provider. Nodes of one domain are near to each other.
    pub domain: Box<str>,
    /// Where other nodes reach this one; empty until its agent reports it.
    pub address: Box<str>,
    pub attempts: BTreeSet<Fence>,
    /// Reported by the agent; 0 before it attached. A new value means that the node was recreated.
    pub incarnation: u64,
    /// What the node offers, in a pool of unequal machines. Other nodes offer what their pool says.
    #[serde(default)]
    pub size: Option<Resources>,
    /// When the runs that remain on a drained node are stopped. This is wall time, because the cluster's time can fall
    /// behind when the leader changes.
    #[serde(default)]
    pub drain_deadline: Option<WallMicros>,
    /// Why a health check of a local node fails. That of a machine is kept with the machine.
    #[serde(default)]
    pub problem: Option<Box<str>>,
}

/// The phase of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodePhase {
    /// Its quota is reserved.
    Requested,
    /// The provider is creating the VM.
    Booting,
    /// Its agent has attached.
    Ready,
    /// No run starts on it any more. Its runs were asked to stop, except in a fair-share drain.
    Draining { why: Draining },
    /// No run can use it; it is to be released.
    Unusable { reason: String },
    /// Being released. Its quota counts until the VM is gone.
    Leaving,
    /// A client drained it: no run starts on it any more, its runs end by themselves, and it is kept until a
    /// client resumes it.
    Cordoned {
        /// Drained and resumed with its pool.
        with_pool: bool,
        /// As the client gave it; may be empty.
        reason: String,
    },
}

/// Why a node is drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Draining {
    /// The provider takes the VM away.
    Evicted,
    /// Another account reclaims the quota.
    Reclaimed,
    /// Fair-share drain: the node is released when its runs have ended by themselves.
    GivesWay,
}

impl Node {
    /// A node that was just requested.
    pub fn requested(pool: PoolId, capacity: Resources, now: Millis) -> Node {
        Node {
            pool,
            phase: NodePhase::Requested,
            since: now,
            requested: now,
            free: capacity,
            gpus: Gpus::idle((capacity.gpu_milli / 1000) as usize).unwrap_or_default(),
            clears: Millis::default(),
            domain: Box::default(),
            address: Box::default(),
            attempts: BTreeSet::new(),
            incarnation: 0,
            size: None,
            drain_deadline: None,
            problem: None,
        }
    }

    /// What the node offers when it is empty. `pool` is its pool.
    pub fn capacity<'a>(&'a self, pool: &'a Pool) -> &'a Resources {
        self.size.as_ref().unwrap_or(pool.capacity())
    }

    /// Whether runs may start on it.
    pub fn is_ready(&self) -> bool {
        self.phase == NodePhase::Ready
    }

    /// Whether its agent has attached, so that it may have runs and must send heartbeats.
    pub fn is_up(&self) -> bool {
        matches!(self.phase, NodePhase::Ready | NodePhase::Draining { .. } | NodePhase::Cordoned { .. })
    }

    /// Whether it is in a fair-share drain.
    pub fn gives_way(&self) -> bool {
        self.phase == NodePhase::Draining { why: Draining::GivesWay }
    }

    /// Whether a client drained it, alone or with its pool.
    pub fn is_cordoned(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned { .. })
    }

    /// Whether it is requested or booting.
    pub fn is_coming(&self) -> bool {
        matches!(self.phase, NodePhase::Requested | NodePhase::Booting)
    }

    /// Whether runs may start on it now, or once it is ready.
    pub fn serves(&self) -> bool {
        self.is_ready() || self.is_coming()
    }

    /// Whether it is ready and has no run.
    pub fn is_idle(&self) -> bool {
        self.is_ready() && self.attempts.is_empty()
    }

    /// How its vCPU count against quota.
    pub fn stage(&self) -> Stage {
        match self.phase {
            NodePhase::Requested => Stage::Reserved,
            NodePhase::Booting => Stage::Provisioning,
            NodePhase::Ready
            | NodePhase::Draining { .. }
            | NodePhase::Unusable { .. }
            | NodePhase::Leaving
            | NodePhase::Cordoned { .. } => Stage::Bound,
        }
    }
}
