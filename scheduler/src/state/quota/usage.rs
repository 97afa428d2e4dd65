//! The vCPUs that count against an allowance, by the stage of their nodes.

use serde::{Deserialize, Serialize};

/// The stage of a node, as quota counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The node was requested.
    Reserved,
    /// The provider is creating the VM.
    Provisioning,
    /// The VM exists.
    Bound,
}

/// The number of vCPUs that count against one allowance, by the stage of their nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub reserved: u64,
    pub provisioning: u64,
    pub bound: u64,
}

impl Usage {
    /// Returns the number of vCPUs in all stages together.
    pub fn total(&self) -> u64 {
        self.reserved + self.provisioning + self.bound
    }

    pub(super) fn stage_mut(&mut self, stage: Stage) -> &mut u64 {
        match stage {
            Stage::Reserved => &mut self.reserved,
            Stage::Provisioning => &mut self.provisioning,
            Stage::Bound => &mut self.bound,
        }
    }
}
