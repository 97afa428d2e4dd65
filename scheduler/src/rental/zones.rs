//! Chooses the zone of the next VM.

use crate::command::PoolSettings;
use crate::resources::Tier;
use crate::time::Millis;
use std::collections::BTreeMap;

/// How long a zone stays a pool's last choice after it has evicted a VM.
const AFTER_EVICTION: Millis = Millis::seconds(3600);

/// A VM size, its tier and a zone. A cloud has stock of each separately.
pub(super) type Market = (String, Tier, String);

pub(super) fn market(pool: &PoolSettings, zone: &str) -> Market {
    (pool.size.name.clone(), pool.tier, zone.to_owned())
}

/// The zones that are out of stock.
#[derive(Debug, Default)]
pub(super) struct ZoneHistory {
    /// When each market may be tried again, and the cloud's error message.
    closed: BTreeMap<Market, (Millis, String)>,
}

impl ZoneHistory {
    pub(super) fn close(&mut self, market: Market, until: Millis, reason: String) {
        self.closed.insert(market, (until, reason));
    }

    /// The first zone that is open and has not evicted lately, or else the open one that evicted longest ago. So the VMs of
    /// a gang are in one zone as long as it has them.
    pub(super) fn choose<'a>(
        &self,
        pool: &PoolSettings,
        zones: &'a [String],
        evicted: Option<&BTreeMap<String, Millis>>,
        now: Millis,
    ) -> Option<&'a String> {
        let is_open =
            |zone: &&String| self.closed.get(&market(pool, zone)).is_none_or(|(until, _)| *until <= now);
        let evicted = |zone: &&String| evicted?.get(*zone).filter(|at| now.since(**at) < AFTER_EVICTION);
        zones.iter().filter(is_open).min_by_key(evicted)
    }

    /// Why no zone is open.
    pub(super) fn reason(&self, pool: &PoolSettings, zones: &[String]) -> String {
        let last = zones.iter().filter_map(|zone| self.closed.get(&market(pool, zone))).max();
        let place = if zones.concat().is_empty() {
            "the region".to_owned()
        } else {
            format!("zone {}", zones.join(", "))
        };
        let last_reason = last.map_or("", |(_, reason)| reason);
        format!("{} {} is out of stock in {place}: {last_reason}", pool.tier, pool.size.name)
    }
}
