//! Nodes: one VM each, from the reservation of its quota until the provider confirms that the VM is gone.

use crate::build_tools::BuildTools;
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
    /// The time at which the current phase started or, for an idle node, at which it became idle.
    pub since: Millis,
    /// The time at which the node was requested.
    pub requested: Millis,
    /// Free capacity for runs.
    pub free: Resources,
    /// Free capacity of each GPU.
    pub gpus: Gpus,
    /// The expected end of the node's last attempt, or `Millis::NEVER` if any attempt has no `expected_time`.
    pub clears: Millis,
    /// The node's domain, as reported by the provider. Nodes of one domain are near each other.
    pub domain: Box<str>,
    /// The address at which other nodes can reach this node. Empty until its agent reports it.
    pub address: Box<str>,
    pub attempts: BTreeSet<Fence>,
    /// The incarnation number that the agent reports, or 0 before the agent has attached. A new value means that the
    /// node was recreated.
    pub incarnation: u64,
    /// The node's own capacity, in a pool of unequal machines. `None` for other nodes, which have the capacity of their
    /// pool's VM size.
    #[serde(default)]
    pub size: Option<Resources>,
    /// The time at which the runs that remain on a drained node are stopped, if any. This is wall time, because the
    /// cluster time can fall behind when the leader changes.
    #[serde(default)]
    pub drain_deadline: Option<WallMicros>,
    /// The reason why a health check of a local node fails, if one does. The problem of a machine that joined is stored
    /// in its `MachineNode`.
    #[serde(default)]
    pub problem: Option<Box<str>>,
    /// The protocol version of the node's agent. With `None`, the agent counts as current: the node is new and gets the
    /// controller's program, or its driver has no agents of other releases.
    #[serde(default)]
    pub agent_protocol: Option<u32>,
    /// The build tools that the node lacks. Until its agent reports them, the node counts as having all.
    #[serde(default)]
    pub missing_tools: Option<BuildTools>,
}

/// The phase of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodePhase {
    /// The node's quota is reserved.
    Requested,
    /// The provider is creating the VM.
    Booting,
    /// The node's agent has attached.
    Ready,
    /// No run starts on the node any more. Its runs were requested to stop, except in a fair-share drain.
    Draining { why: Draining },
    /// No run can use the node, and it is to be released.
    Unusable { reason: String },
    /// The node is being released. Its quota counts until the VM is gone.
    Leaving,
    /// A client drained the node: no run starts on it any more, its runs are left to finish, and it is kept until a
    /// client resumes it.
    Cordoned {
        /// Whether the node was drained with its pool, and so is resumed with the pool.
        with_pool: bool,
        /// The reason that the client gave. May be empty.
        reason: String,
    },
}

/// The reason why a node is draining.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Draining {
    /// The provider is evicting the VM.
    Evicted,
    /// Another account reclaims the quota.
    Reclaimed,
    /// Fair-share drain: the node is released when its runs have ended by themselves.
    GivesWay,
}

impl Node {
    /// Creates a node of `pool` that was requested at `now`, with all of `capacity` free.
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
            agent_protocol: None,
            missing_tools: None,
        }
    }

    /// Returns the node's total capacity. `pool` must be the node's pool.
    pub fn capacity<'a>(&'a self, pool: &'a Pool) -> &'a Resources {
        self.size.as_ref().unwrap_or(pool.capacity())
    }

    /// Returns `true` if runs may start on the node.
    pub fn is_ready(&self) -> bool {
        self.phase == NodePhase::Ready
    }

    /// Returns `true` if the node's agent has attached, so that the node may have runs and must send heartbeats.
    pub fn is_up(&self) -> bool {
        matches!(self.phase, NodePhase::Ready | NodePhase::Draining { .. } | NodePhase::Cordoned { .. })
    }

    /// Returns `true` if the node is in a fair-share drain.
    pub fn gives_way(&self) -> bool {
        self.phase == NodePhase::Draining { why: Draining::GivesWay }
    }

    /// Returns `true` if a client drained the node, alone or with its pool.
    pub fn is_cordoned(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned { .. })
    }

    /// Returns `true` if the node is requested or booting.
    pub fn is_coming(&self) -> bool {
        matches!(self.phase, NodePhase::Requested | NodePhase::Booting)
    }

    /// Returns `true` if runs may start on the node now, or once it is ready.
    pub fn serves(&self) -> bool {
        self.is_ready() || self.is_coming()
    }

    /// Returns `true` if the node is ready and has no run.
    pub fn is_idle(&self) -> bool {
        self.is_ready() && self.attempts.is_empty()
    }

    /// Returns the stage in which the node's vCPUs count against quota.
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
