//! Applies the reports about individual GPUs, and their drains. Runs that already use an affected GPU continue.

mod failures;
pub(crate) mod optional;

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::gpu_record::GpuRecord;
use crate::ids::NodeId;
use crate::limits::agreed;
use crate::refusal::Refusal;
use crate::state::gpus::GpuInventory;
use std::sync::Arc;

impl State {
    pub(super) fn on_gpus_reported(
        &mut self,
        id: NodeId,
        records: &[GpuRecord],
        context: &mut ApplyContext<'_>,
    ) {
        let Some(count) = self.node(id).map(|node| node.gpus.free().len()) else { return };
        let records = &records[..records.len().min(count)];
        let list_kinds = |records: &[GpuRecord]| -> Vec<(String, u64)> {
            records.iter().map(|record| (record.model.clone(), record.memory_mib)).collect()
        };
        let changes_models = list_kinds(records) != list_kinds(self.gpu_records(id));

        self.change_inventory(id, &|inventory| inventory.records = Arc::new(records.to_vec()), context);
        if changes_models && !self.run_quota.is_empty() {
            // Recount, because the node's attempts will be refunded under the new GPU models and so must be charged
            // under them too.
            self.run_quota = self.recount_quota();
            context.touch(IndexUpdate::Quota);
        }
    }

    /// Drains a GPU with the given `reason`, or resumes it if `reason` is `None`.
    pub(super) fn set_gpu_drain(
        &mut self,
        id: NodeId,
        device: u8,
        reason: Option<&str>,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let count = self.node(id).ok_or(Refusal::UnknownNode(id))?.gpus.free().len() as u8;
        if device >= count {
            return Err(Refusal::UnknownGpu { node: id, device, count });
        }

        let change = |inventory: &mut GpuInventory| {
            if let Some(reason) = reason {
                inventory.drains.insert(device, reason.chars().take(agreed::REASON).collect());
            } else {
                inventory.drains.remove(&device);
            }
        };
        self.change_inventory(id, &change, context);
        Ok(Outcome::Done)
    }

    fn change_inventory(
        &mut self,
        id: NodeId,
        change: &dyn Fn(&mut GpuInventory),
        context: &mut ApplyContext<'_>,
    ) {
        let mut inventory = self.gpus.remove(&id).unwrap_or_default();
        change(&mut inventory);
        if inventory != GpuInventory::default() {
            self.gpus.insert(id, inventory);
        }
        context.touch(IndexUpdate::Node(id));
    }

    /// Marks the nodes with GPUs for an index update, because the rule for foreign use may have changed.
    pub(super) fn touch_gpu_nodes(&self, context: &mut ApplyContext<'_>) {
        for (id, _) in self.gpus.iter() {
            context.touch(IndexUpdate::Node(id));
        }
    }
}
