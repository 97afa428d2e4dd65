//! Estimates how long a new node takes to become ready.

use crate::command::PoolSettings;
use crate::state::State;
use crate::state::pools::Pool;
use crate::time::Millis;

/// The boot time that is assumed if no pool has a measurement and the provider states none.
const UNKNOWN: Millis = Millis::seconds(60);

/// A source of boot time estimates. It uses measured times, or the time that the provider states for a pool without a
/// measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootTimes {
    pub(super) stated: Option<fn(&PoolSettings) -> Option<Millis>>,
}

impl BootTimes {
    /// Returns the expected time from the request for a node of `pool` until the node is ready.
    pub(super) fn of(&self, state: &State, pool: &Pool) -> Millis {
        if pool.boot_time.0 > 0 {
            return pool.boot_time;
        }

        let settings = &pool.settings;
        let measured = |same: &dyn Fn(&PoolSettings) -> bool| {
            let others = state.pools().filter(|(_, other)| other.boot_time.0 > 0 && same(&other.settings));
            // Of several pools the slowest, so that a run is not expected too early.
            others.map(|(_, other)| other.boot_time).max()
        };
        let same_provider =
            |other: &PoolSettings| (&other.region, &other.provider) == (&settings.region, &settings.provider);

        // Use the most specific source that has a time.
        measured(&same_provider)
            .or_else(|| self.stated.and_then(|stated| stated(settings)))
            .or_else(|| measured(&|other| other.region == settings.region))
            .unwrap_or(UNKNOWN)
    }
}
