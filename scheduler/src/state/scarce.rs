//! Tracks the shortages that providers have reported, and when to retry.
//!
//! A size that is out of stock affects one pool. An exhausted quota of the provider affects all pools that share it,
//! and throttling affects all pools of the region. Each shortage has its own back-off, so that one does not delay
//! unrelated requests.

use crate::limits::agreed;
use crate::resources::Tier;
use crate::state::pools::Pool;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The scope of a shortage that affects more than a single pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// The provider's own quota for a family.
    Family { region: String, family: String, tier: Tier },
    /// The provider gets too many requests.
    Provider { region: String },
    /// The provider's own quota for all families of a tier.
    Tier { region: String, tier: Tier },
    /// The provider's own quota of something else than vCPUs.
    Region { region: String },
}

/// A shortage at a provider, and the time at which to retry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderShortage {
    /// The number of consecutive refusals.
    pub refusals: u32,
    /// The earliest time at which an affected pool may request a node again.
    pub retry_at: Millis,
    /// The provider's error message.
    pub reason: String,
}

/// All current shortages at providers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderShortages(BTreeMap<Source, ProviderShortage>);

/// Returns the sources of shortage that can affect `pool`, other than the stock of its own size.
fn sources(pool: &Pool) -> [Source; 4] {
    let region = &pool.settings.region;
    let family = pool.settings.size.family.clone();
    [
        Source::Family { region: region.clone(), family, tier: pool.settings.tier },
        Source::Provider { region: region.clone() },
        Source::Tier { region: region.clone(), tier: pool.settings.tier },
        Source::Region { region: region.clone() },
    ]
}

impl ProviderShortages {
    /// Records a provider's refusal. The back-off grows with each consecutive refusal.
    pub fn refused(&mut self, source: Source, now: Millis, reason: String) {
        let scarce = self.0.entry(source).or_default();

        // Concurrent requests are refused together, so they increase the back-off only once.
        if scarce.refusals == 0 || scarce.retry_at <= now {
            scarce.retry_at = now.after(agreed::pause(scarce.refusals));
            scarce.refusals += 1;
        }

        // The refusal may arrive late, so also wait at least the minimum back-off from now.
        scarce.retry_at = scarce.retry_at.max(now.after(agreed::pause(0)));
        scarce.reason = reason;
    }

    /// Ends all shortages that affect `pool`, because it got a node. Returns whether there were any.
    pub fn granted(&mut self, pool: &Pool) -> bool {
        let before = self.0.len();
        if before > 0 {
            for source in &sources(pool) {
                self.0.remove(source);
            }
        }
        self.0.len() < before
    }

    /// Returns the shortage that keeps `pool` waiting longest, other than the stock of its own size, or `None` if there
    /// is none.
    pub fn of(&self, pool: &Pool) -> Option<(&Source, &ProviderShortage)> {
        if self.0.is_empty() {
            return None;
        }
        let found = sources(pool).into_iter().filter_map(|source| self.0.get_key_value(&source));
        found.max_by_key(|(_, scarce)| scarce.retry_at)
    }
}
