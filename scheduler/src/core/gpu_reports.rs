//! Writes agents' reports about their GPUs to the log when the reports have changed.

use super::Core;
use crate::command::{Command, Observation};
use crate::gpu_record::{GpuHealth, GpuRecord};
use crate::gpus::Devices;
use crate::ids::NodeId;
use crate::limits::agreed;
use crate::version;

impl Core {
    /// Handles an agent's report about its GPUs, and logs it if it has changed.
    ///
    /// A report can be dropped because an earlier one has not been applied yet. That only delays the update, because
    /// agents repeat their report after each check.
    pub(super) fn on_gpus(&mut self, node: NodeId, mut records: Vec<GpuRecord>) {
        let Some(known) = self.state.node(node) else { return };
        let count = known.gpus.free().len();
        records.truncate(count);
        for record in &mut records {
            record.is_foreign_use_small &= self.state.version() >= version::SMALL_FOREIGN_USE;
            record.links = record.links.intersection(Devices::first(count));
            let reason =
                if let GpuHealth::Unhealthy(reason) = &mut record.health { Some(reason) } else { None };
            for text in
                [&mut record.uuid, &mut record.model].into_iter().chain(reason).chain(&mut record.foreign_use)
            {
                *text = text.chars().filter(|c| !c.is_control()).take(agreed::LABEL_BYTES).collect();
            }
        }
        if records != self.state.gpu_records(node) {
            self.enqueue_once(Command::Observed(Observation::GpusReported { node, records }));
        }
    }
}
