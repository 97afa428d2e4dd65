//! Records the build tools that nodes lack, and refuses the runs whose environments no node could build.

use super::{ApplyContext, IndexUpdate, State};
use crate::Refusal;
use crate::build_tools::BuildTools;
use crate::ids::{NodeId, PoolId};
use crate::job::Submit;

impl State {
    pub(super) fn on_tools_reported(
        &mut self,
        id: NodeId,
        missing: BuildTools,
        context: &mut ApplyContext<'_>,
    ) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.missing_tools = Some(missing);
        let pool = node.pool;
        context.touch(IndexUpdate::Node(id));

        if self.rentals.pools.get(&pool).is_some() {
            self.set_missing_tools(pool, missing, context);
        }
    }

    /// Records what the VMs of a pool lack.
    pub(super) fn set_missing_tools(
        &mut self,
        id: PoolId,
        missing: BuildTools,
        context: &mut ApplyContext<'_>,
    ) {
        if let Some(pool) = self.pools.get_mut(&id).filter(|pool| pool.missing_tools != missing) {
            pool.missing_tools = missing;
            context.touch(IndexUpdate::Pool(id));
        }
    }

    /// Refuses a run if no node of the pool `id` has the tools for its environment. A run that waits for a machine can
    /// move, so it is accepted if a fallback may have them.
    pub(super) fn check_build_tools(&self, id: PoolId, submit: &Submit) -> Result<(), Refusal> {
        let needed = submit.settings.build_tools;
        if needed.is_empty() {
            return Ok(());
        }
        let Some(pool) = self.pools.get(&id) else { return Ok(()) };
        let missing = self.find_tools_missing_in_pool(id, needed);
        if missing.is_empty() {
            return Ok(());
        }

        let name = &pool.settings.name;
        let cause = if self.machines.has_pool(id) {
            let fallbacks = pool.settings.policy.fallbacks.iter();
            let mut fallbacks = fallbacks.filter_map(|name| self.find_pool(pool.workspace, name));
            if fallbacks.any(|(other, _)| self.find_tools_missing_in_pool(other, needed).is_empty()) {
                return Ok(());
            }
            format!("no machine of pool {name} has that; install it on one")
        } else {
            format!(
                "the VMs of pool {name} lack that; apply the pool with an `image` or a `setup` that has it"
            )
        };

        let reason = format!(
            "its environment needs {missing}, and {cause}, or ask for the machine's own packages with the environment `host`"
        );
        Err(Refusal::BadRun { run: submit.name.clone(), reason })
    }
}
