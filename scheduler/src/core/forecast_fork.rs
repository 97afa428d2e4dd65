//! Creates the fork on which forecasts are computed.

use super::Core;
use crate::forecast::Fork;
use crate::plan::DrainMode;

impl Fork {
    /// Creates a fork of the current state of `core`. On a follower, the set of silent nodes is the one received from
    /// the leader.
    pub fn of(core: &Core) -> Fork {
        let starts_nothing = core.leader_status().is_draining || core.state().is_standby();
        Fork {
            state: core.state().fork(),
            queues: core.index().fork_queues(),
            now: core.cluster_now(),
            wall: core.moment.wall,
            silent: core.watch().silent().clone(),
            drain: if starts_nothing { DrainMode::Wait } else { DrainMode::No },
            limits: core.limits.clone(),
            boots: Default::default(),
        }
    }
}
