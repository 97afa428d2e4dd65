//! Where the environment of a run can be built.
//!
//! Machines that joined differ, so a run waits for one that has its tools. The VMs of a pool are alike, and waiting would
//! rent one after another. A run therefore starts on any of them and fails there, and the pool refuses later runs.

use super::State;
use super::pools::Pool;
use crate::build_tools::BuildTools;
use crate::ids::{NodeId, PoolId, RunId};

impl State {
    fn list_needed_tools(&self, run: RunId) -> BuildTools {
        self.settings(run).map_or(BuildTools::NONE, |settings| settings.build_tools)
    }

    /// Returns the tools whose lack keeps `run` off `node`.
    pub(crate) fn find_missing_tools(&self, node: NodeId, run: RunId) -> BuildTools {
        let needed = self.list_needed_tools(run);
        if needed.is_empty() || !self.is_own_machine(node) {
            return BuildTools::NONE;
        }
        needed.intersection(self.node(node).and_then(|node| node.missing_tools).unwrap_or_default())
    }

    /// Returns whether the VMs of `pool` are known to lack a tool that `run` needs.
    pub(crate) fn lacks_tools_for(&self, pool: &Pool, run: RunId) -> bool {
        pool.missing_tools.overlaps(self.list_needed_tools(run))
    }

    /// Returns those of the `needed` tools that the nodes of the pool `id` lack. The set is empty if one node has them
    /// all, or if none has reported yet.
    pub fn find_tools_missing_in_pool(&self, id: PoolId, needed: BuildTools) -> BuildTools {
        if !self.machines.has_pool(id) {
            return self.pool(id).map_or(BuildTools::NONE, |pool| pool.missing_tools.intersection(needed));
        }

        let machines = self.machines.nodes().filter(|(_, machine)| !machine.is_revoked);
        let mut missing = BuildTools::NONE;
        for node in machines.filter_map(|(node, _)| self.node(node)).filter(|node| node.pool == id) {
            let own = node.missing_tools.unwrap_or_default().intersection(needed);
            if own.is_empty() {
                return BuildTools::NONE;
            }
            missing = missing.union(own);
        }
        missing
    }
}
