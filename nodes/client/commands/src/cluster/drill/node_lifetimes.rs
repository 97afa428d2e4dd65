//! Draws random lifetimes for nodes. A lifetime depends only on the seed and the node's name, so that a drill can be
//! repeated.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The time units accepted in a rate, each with its length in seconds. They are the same as in the `eviction_rate` of
/// pools.
const UNITS: [(&str, f64); 4] = [("s", 1.0), ("min", 60.0), ("h", 3600.0), ("d", 86_400.0)];

/// The percentage of nodes that are evicted in one unit of time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct DrillRate {
    percent: f64,
    unit: (&'static str, f64),
}

impl FromStr for DrillRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<DrillRate, &'static str> {
        const EXPECTED: &str = "give a percentage and a unit of time, such as 20%/h or 5%/min";
        let (percent, unit) = text.split_once("%/").ok_or(EXPECTED)?;
        let percent: f64 = percent.trim().parse().map_err(|_| EXPECTED)?;
        let unit = *UNITS.iter().find(|(name, _)| *name == unit.trim()).ok_or(EXPECTED)?;
        let is_valid = percent.is_finite() && percent > 0.0;
        is_valid.then_some(DrillRate { percent, unit }).ok_or(EXPECTED)
    }
}

impl fmt::Display for DrillRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%/{}", self.percent, self.unit.0)
    }
}

/// The eviction schedule of a drill: the nodes seen so far, each with the time at which it is to be evicted.
pub(super) struct NodeLifetimes {
    seed: u64,
    rate: DrillRate,
    due: BTreeMap<String, Option<Duration>>,
}

impl NodeLifetimes {
    pub(super) fn new(seed: u64, rate: DrillRate) -> NodeLifetimes {
        NodeLifetimes { seed, rate, due: BTreeMap::new() }
    }

    /// Returns the lifetime of `node`, counted from when the node is first seen, or `None` if the lifetime is
    /// unbounded. Lifetimes are exponentially distributed, so a node's age does not change its risk of eviction.
    pub(super) fn lifetime(&self, node: &str) -> Option<Duration> {
        // Hash the name with FNV-1a, which gives the same result on every machine.
        let name = node.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        let random: f64 = StdRng::seed_from_u64(self.seed ^ name).random();
        let rate_per_second = self.rate.percent / 100.0 / self.rate.unit.1;
        // A lifetime that overflows `Duration` is treated as infinite.
        Duration::try_from_secs_f64(-(1.0 - random).ln() / rate_per_second).ok()
    }

    /// Returns `true` if `node` is due for eviction at `now`. The first call for a node starts that node's lifetime.
    pub(super) fn is_due(&mut self, node: &str, now: Duration) -> bool {
        if !self.due.contains_key(node) {
            let due = self.lifetime(node).and_then(|lifetime| now.checked_add(lifetime));
            self.due.insert(node.to_owned(), due);
        }
        self.due.get(node).copied().flatten().is_some_and(|due| due <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_rates_are_parsed() {
        for text in ["20%/h", "0.5%/min", "100%/s", "3%/d"] {
            assert_eq!(text.parse::<DrillRate>().unwrap().to_string(), text);
        }
        for text in ["20", "20%", "20/h", "0%/h", "-1%/h", "NaN%/h", "20%/year"] {
            assert!(text.parse::<DrillRate>().unwrap_err().contains("20%/h"), "{text}");
        }
    }

    #[test]
    fn eviction_rate_determines_the_fraction_of_evicted_nodes() {
        let lifetimes = NodeLifetimes::new(7, "20%/h".parse().unwrap());
        let hour = Duration::from_secs(3600);
        let gone = (0..10_000).filter(|n| lifetimes.lifetime(&format!("n{n}")).unwrap() < hour).count();
        // The expected fraction is 1 - e^-0.2, since a node is evicted only once.
        assert!((1713..1913).contains(&gone), "{gone}");
    }

    #[test]
    fn the_same_seed_evicts_the_same_nodes() {
        let rate: DrillRate = "50%/h".parse().unwrap();
        let mut one = NodeLifetimes::new(1, rate);
        let mut other = NodeLifetimes::new(1, rate);
        let early = Duration::ZERO;
        let late = Duration::from_secs(3600);
        let nodes: Vec<String> = (0..100).map(|n| format!("n{n}")).collect();
        assert!(!nodes.iter().any(|node| one.is_due(node, early) || other.is_due(node, early)));
        let due =
            |lifetimes: &mut NodeLifetimes| nodes.iter().filter(|node| lifetimes.is_due(node, late)).count();
        let gone = due(&mut one);
        assert!(gone > 20 && gone == due(&mut other), "{gone}");
        // The lifetime of a later node starts when the node is first seen.
        assert!(!one.is_due("late", late));
        let seeds: std::collections::BTreeSet<_> =
            (0..10).map(|seed| NodeLifetimes::new(seed, rate).lifetime("n1")).collect();
        assert_eq!(seeds.len(), 10);
    }
}
