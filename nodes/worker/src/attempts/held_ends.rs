//! Batches the reports of ended attempts while the node's processors are busy starting others.
//!
//! Each message of ends costs the controllers two synced log entries, however many ends it has. A slot stays unused while its end is
//! held, which costs nothing as long as other attempts wait for a processor.

use super::{Action, AttemptStage, Attempts, Parcel};

/// This many starting attempts per processor keep the node busy until the leader sends more.
const STARTING_PER_CORE: usize = 4;

impl Attempts {
    /// Sends a report to the leader now, or holds it until the next report of phases.
    pub(super) fn deliver(&mut self, parcel: Parcel) {
        self.held_ends.push(parcel);
        let enough = self.held_ends.len().max(STARTING_PER_CORE * self.settings.cores);
        let mut starting = self.known.values().filter(|attempt| {
            matches!(
                attempt.stage,
                AttemptStage::Waiting | AttemptStage::Preparing | AttemptStage::Starting(_)
            )
        });
        let has_more_than_enough = starting.nth(enough).is_some();
        if has_more_than_enough {
            self.actions.push(Action::ReportPhasesSoon);
        } else {
            self.deliver_held_ends();
        }
    }

    pub(super) fn deliver_held_ends(&mut self) {
        self.actions.extend(self.held_ends.drain(..).map(Action::Deliver));
    }
}
