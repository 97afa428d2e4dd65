//! Marks the cost of VMs that were rented in vain: they never became ready, or their gang did not start.

use crate::ids::{NodeId, PoolId};
use crate::state::State;
use crate::state::migration;
use std::sync::Arc;

impl State {
    /// Records that the VM of the node `id` is released because the gang that it waited for did not start.
    pub(in crate::state) fn blame_gang(&mut self, id: NodeId) {
        if self.has_reached(migration::FIRM_LIMITS)
            && let Some(vm) = self.rentals.vms.get_mut(&id)
        {
            vm.notes.is_of_unstarted_gang = true;
        }
    }

    /// Marks what a VM that is gone has cost since its last attempt, if that was in vain. The latest days are marked
    /// first, and none beyond its boots and idle time.
    pub(in crate::state) fn mark_cost_in_vain(&mut self, id: NodeId, pool: PoolId) -> Option<()> {
        let vm = self.rentals.vm(id).filter(|vm| vm.notes.is_of_unstarted_gang || !vm.was_ready)?;
        let is_of_gang = vm.notes.is_of_unstarted_gang;
        let mut left = vm.notes.unused;
        let key = self.cost_key(pool, None)?;

        for day in Arc::make_mut(&mut self.rentals.ledger.days).values_mut().rev() {
            if left == 0 {
                break;
            }
            let Some(parts) = Arc::make_mut(day).get_mut(&key) else { continue };
            let unmarked =
                (parts.boot + parts.idle).saturating_sub(parts.failed_boots + parts.unstarted_gangs);
            let mut amount = left.min(unmarked);
            if is_of_gang {
                parts.unstarted_gangs += amount;
            } else {
                amount = amount.min(parts.boot.saturating_sub(parts.failed_boots));
                parts.failed_boots += amount;
            }
            left -= amount;
        }
        Some(())
    }
}
