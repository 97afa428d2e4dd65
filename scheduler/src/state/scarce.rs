//! Shortages that providers reported, and when to ask again.
//!
//! A size that is out of stock concerns one pool. A used-up quota of the provider concerns all pools of the
//! family, and throttling all pools of the region. Each has its own pauses, so that one shortage does not
//! delay other requests.

/// The names at release 0037fe1.
#[doc(hidden)]
pub use self::{ProviderShortage as Scarce, ProviderShortages as Scarcities};
use crate::limits::agreed;
use crate::resources::Tier;
use crate::state::pools::Pool;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a shortage concerns, beyond a single pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// The provider's own quota for a family.
    Family { region: String, family: String, tier: Tier },
    /// The provider gets too many requests.
    Provider { region: String },
}

/// A shortage, and when to ask again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderShortage {
    /// Refusals in a row.
    pub refusals: u32,
    /// No pool asks before this moment.
    pub retry_at: Millis,
    /// What the provider said.
    pub reason: String,
}

/// All present shortages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderShortages(BTreeMap<Source, ProviderShortage>);

/// The shortages that can concern a pool, besides the stock of its own size.
fn sources(pool: &Pool) -> [Source; 2] {
    let region = &pool.settings.region;
    let family = pool.settings.size.family.clone();
    [
        Source::Family { region: region.clone(), family, tier: pool.settings.tier },
        Source::Provider { region: region.clone() },
    ]
}

impl ProviderShortages {
    /// Records a refusal. The pause grows with each one in a row.
    pub fn refused(&mut self, source: Source, now: Millis, reason: String) {
        let scarce = self.0.entry(source).or_default();
        // Requests that were made together are refused together, and count once.
        if scarce.refusals == 0 || scarce.retry_at <= now {
            scarce.retry_at = now.after(agreed::pause(scarce.refusals));
            scarce.refusals += 1;
        }
        // The refusal may arrive late: wait from now on, too.
        scarce.retry_at = scarce.retry_at.max(now.after(agreed::pause(0)));
        scarce.reason = reason;
    }

    /// Ends all shortages that concern a pool, because it got a node. Returns whether there were any.
    pub fn granted(&mut self, pool: &Pool) -> bool {
        let before = self.0.len();
        if before > 0 {
            for source in &sources(pool) {
                self.0.remove(source);
            }
        }
        self.0.len() < before
    }

    /// The shortage that keeps this pool waiting longest, besides the stock of its own size.
    pub fn of(&self, pool: &Pool) -> Option<(&Source, &ProviderShortage)> {
        if self.0.is_empty() {
            return None;
        }
        let found = sources(pool).into_iter().filter_map(|source| self.0.get_key_value(&source));
        found.max_by_key(|(_, scarce)| scarce.retry_at)
    }
}
