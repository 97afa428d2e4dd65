//! Whether a sentence may give the cost of a week, and what it says instead.

use std::collections::BTreeMap;

use super::text::{number, span, value};
use super::{SeedBand, Unit};
use crate::cluster::CostWindow;
use crate::scenario::Scenario;
use crate::workload::reading::MUCH_WORK;

/// Nodes may be paid for so many times their hours in the window, since the last jobs end after it.
const SLACK: f64 = 1.02;

/// Why the cost a week of a plan is no bill.
pub(crate) const OUTGROWN: &str = "The work does not fit into the time in which it came, so its cost a week is that of more nodes \
                                   than these.";

/// The nodes that such jobs keep busy if they go on, in words; `None` if the scenario has as many. `vm_hours` are the paid
/// ones of each pool. Pools of one size count together, since one may be the fallback of another.
pub(crate) fn nodes_needed(
    scenario: &Scenario,
    window: CostWindow,
    vm_hours: impl Fn(usize) -> f64,
) -> Option<String> {
    let mut sizes: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    for (at, pool) in scenario.pools.iter().enumerate() {
        let quota = scenario.size(&pool.size).and_then(|size| scenario.within_quota(pool, size));
        let (busy, nodes) = sizes.entry(pool.size.trim_start_matches("Standard_")).or_default();
        *busy += vm_hours(at) / (window.weeks() * 168.0);
        *nodes += u64::from(pool.max_nodes).min(quota.unwrap_or(u64::MAX)) as f64;
    }
    let needed =
        sizes.iter().filter(|(_, (busy, nodes))| *busy > nodes * SLACK).map(|(size, (busy, nodes))| {
            let of = if sizes.len() > 1 { format!(" of {size}") } else { String::new() };
            format!("{} nodes{of}", number(busy.round().max(nodes + 1.0)))
        });
    let needed: Vec<String> = needed.collect();
    (!needed.is_empty() && !window.is_batch()).then(|| needed.join(" and "))
}

/// Whether a sentence gives the cost of a week or a month.
pub(crate) fn has_rate(window: CostWindow, needed: Option<&str>) -> bool {
    !window.is_batch() && !window.is_history && needed.is_none()
}

/// The cost of all jobs, with their window.
pub(crate) fn format_total_cost(dollars: f64, window: CostWindow) -> String {
    let cost = value(Unit::Dollars, dollars);
    // The window of a batch may be its run time.
    let time = if window.is_batch() {
        "less than a day".to_owned()
    } else {
        span(window.length().0 as f64 / 1000.0)
    };
    format!("{cost} for these runs, which came in {time}")
}

/// What a sentence says in place of a cost that would leave out this part of the work, if that is much.
pub(crate) fn no_price(never_starts: f64) -> Option<String> {
    (never_starts > MUCH_WORK).then(|| {
        format!("no price, since it would leave out {} of the work", value(Unit::Part, never_starts))
    })
}

/// What stands before a cost.
pub(crate) fn cost_prefix(cost: &SeedBand) -> &'static str {
    if cost.at_least { "at least " } else { "" }
}

/// What follows the cost in a sentence.
pub(crate) fn if_they_go_on(needed: Option<&str>) -> String {
    needed
        .map(|nodes| format!(" (if runs keep coming like this, they need about {nodes})"))
        .unwrap_or_default()
}
