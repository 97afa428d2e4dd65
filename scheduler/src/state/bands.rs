//! The band of a run's priority, and the band to which waiting raises it.

use super::State;
use super::runs::Run;
use crate::command::{PoolSettings, QueueOrder};
use crate::ids::RunId;
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::policy::{Band, Preemption};
use crate::time::Millis;

/// Returns the time that a run waits before it is promoted to the next band.
fn promotion() -> Millis {
    if mutants::is(Mutant::RiseEarly) { Millis::seconds(60) } else { agreed::PROMOTION }
}

impl Run {
    /// Returns the band of the run's priority, which alone decides who may preempt whom.
    pub fn own_band(&self) -> Band {
        Band::of(self.priority)
    }

    /// Returns the band in which the run waits in `pool`.
    ///
    /// Where a higher band preempts, waiting moves a run ahead only within its own band. It would otherwise start before
    /// runs that stop it at once.
    pub fn queue_band(&self, pool: &PoolSettings) -> Band {
        if pool.policy.preemption == Preemption::None { self.band } else { self.own_band() }
    }

    /// Returns the time at which the run is promoted to the next band if it is still waiting. Returns `Millis::NEVER`
    /// in the highest band and in strict order.
    pub fn rises_at(&self, order: QueueOrder) -> Millis {
        match (order, self.band) {
            (QueueOrder::Strict, _) | (_, Band::High) => Millis::NEVER,
            (QueueOrder::Fair | QueueOrder::People, Band::Low | Band::Medium) => {
                self.waits_since.after(promotion())
            }
        }
    }
}

impl State {
    /// Returns the band in which the run `id` waits in its pool.
    pub(crate) fn find_queue_band(&self, id: RunId) -> Option<Band> {
        let run = self.run(id)?;
        Some(run.queue_band(&self.pool(run.pool)?.settings))
    }
}
