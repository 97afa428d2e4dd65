//! Chooses the zone of the next VM.

use crate::command::PoolSettings;
use crate::resources::Tier;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The time for which a zone stays a pool's last choice after it has evicted a VM, has run out of VMs,
/// or a VM has not booted in it.
const AVOIDED_FOR: Millis = Millis::seconds(3600);

/// A VM size, its tier and a zone. A cloud has separate stock for each combination.
pub(super) type Market = (String, Tier, String);

pub(super) fn market(pool: &PoolSettings, zone: &str) -> Market {
    (pool.size.name.clone(), pool.tier, zone.to_owned())
}

/// Returns the time of a zone's last `setback`, if that still counts. Zones are tried in the order of this value.
pub fn find_recent(setback: Option<&Millis>, now: Millis) -> Option<Millis> {
    setback.copied().filter(|at| now.since(*at) < AVOIDED_FOR)
}

/// The zones that are out of stock, or do not answer.
#[derive(Debug, Default)]
pub(super) struct ZoneHistory {
    /// The time at which each market may be tried again, and the cloud's error message.
    closed: BTreeMap<Market, (Millis, String)>,
    /// The time at which a request in each market was last given up without an answer, or gave no VM that joined.
    distrusted: BTreeMap<Market, Millis>,
}

impl ZoneHistory {
    pub(super) fn close(&mut self, market: Market, until: Millis, reason: String) {
        self.closed.insert(market, (until, reason));
    }

    /// Makes a market the last choice. It stays open, because the fault may be the whole region's, and end at any time.
    pub(super) fn distrust(&mut self, market: Market, now: Millis) {
        self.distrusted.insert(market, now);
    }

    /// Returns the time of the last eviction or unmet request in `zone`, if that is recent.
    fn find_setback(
        &self,
        pool: &PoolSettings,
        zone: &str,
        evicted: Option<&BTreeMap<String, Millis>>,
        now: Millis,
    ) -> Option<Millis> {
        let eviction = evicted.and_then(|all| all.get(zone));
        find_recent(eviction.max(self.distrusted.get(&market(pool, zone))), now)
    }

    /// Returns an open zone that has had no setback recently, or else the one whose last setback is the oldest. The
    /// lowest `rank` decides between equals, and then the order of `zones`. Returns `None` if no zone is open.
    pub(super) fn choose<'a>(
        &self,
        pool: &PoolSettings,
        zones: &'a [String],
        evicted: Option<&BTreeMap<String, Millis>>,
        now: Millis,
        rank: &dyn Fn(&str) -> i64,
    ) -> Option<&'a String> {
        let open = zones.iter().filter(|zone| self.is_open(pool, zone, now));
        open.min_by_key(|zone| (self.find_setback(pool, zone, evicted, now), rank(zone)))
    }

    /// Chooses a zone like [`ZoneHistory::choose`], for a pool that cannot spill into the next zone. A zone that ran
    /// out of stock recently comes last, or the pool would return to a zone that has only part of a gang.
    pub(super) fn choose_for_whole_pool<'a>(
        &self,
        pool: &PoolSettings,
        zones: &'a [String],
        evicted: Option<&BTreeMap<String, Millis>>,
        now: Millis,
    ) -> Option<&'a String> {
        zones.iter().filter(|zone| self.is_open(pool, zone, now)).min_by_key(|zone| {
            let reopened = self.closed.get(&market(pool, zone)).map(|(until, _)| until);
            (find_recent(reopened, now), self.find_setback(pool, zone, evicted, now))
        })
    }

    fn is_open(&self, pool: &PoolSettings, zone: &str, now: Millis) -> bool {
        self.closed.get(&market(pool, zone)).is_none_or(|(until, _)| *until <= now)
    }

    /// Returns a message that explains why none of `zones` is open.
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
