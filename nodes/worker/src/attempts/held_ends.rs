//! Sends the ends of attempts together while the node has more to start than its processors can do.
//!
//! Each message of ends costs the controllers two synced log entries, however many ends it has. A slot stays unused while its end is
//! held, which costs nothing as long as other attempts wait for a processor.

use super::{Action, AttemptStage, Attempts, Parcel};

/// So many attempts for each processor keep it busy until the next ones arrive.
const STARTING_PER_CORE: usize = 4;

impl Attempts {
    /// Sends an end to the leader, at the latest with the next phases.
    pub(super) fn deliver(&mut self, parcel: Parcel) {
        self.held_ends.push(parcel);
        let enough = self.held_ends.len().max(STARTING_PER_CORE * self.settings.cores);
        let mut starting = self.known.values().filter(|attempt| {
            matches!(
                attempt.stage,
                AttemptStage::Waiting | AttemptStage::Preparing | AttemptStage::Starting(_)
            )
        });
        match starting.nth(enough) {
            Some(_) => self.actions.push(Action::ReportPhasesSoon),
            None => self.deliver_held_ends(),
        }
    }

    pub(super) fn deliver_held_ends(&mut self) {
        self.actions.extend(self.held_ends.drain(..).map(Action::Deliver));
    }
}
