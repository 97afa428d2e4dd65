//! Decides whether a cost may be stated as a weekly or monthly rate, and formats what is stated instead.

use std::collections::BTreeMap;

use super::text::{number, span, value};
use super::{SeedBand, Unit};
use crate::cluster::CostWindow;
use crate::scenario::Scenario;
use crate::workload::reading::MUCH_WORK;

/// The factor by which the paid hours of nodes may exceed their hours in the window, since the last jobs end after the
/// window.
const SLACK: f64 = 1.02;

/// The caveat that explains why a plan's weekly cost is not what its nodes would be billed.
pub(crate) const OUTGROWN: &str = "The work does not fit into the time in which it came, so its cost a week is that of more nodes \
                                   than these.";

/// Describes the nodes that the jobs would keep busy if they kept arriving at this rate. Returns `None` if the scenario
/// has that many nodes, or if the jobs are a batch.
///
/// `vm_hours` returns the paid hours of each pool. Pools of the same size count together, since one may be the fallback
/// of another.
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

/// Returns `true` if the cost may be stated per week or month. `needed` is the result of `nodes_needed`.
pub(crate) fn has_rate(window: CostWindow, needed: Option<&str>) -> bool {
    !window.is_batch() && !window.is_history && needed.is_none()
}

/// Formats the total cost of all jobs, together with the length of the window in which they arrived.
pub(crate) fn format_total_cost(dollars: f64, window: CostWindow) -> String {
    let cost = value(Unit::Dollars, dollars);
    // The window of a batch may be its run time instead of its arrival period, so do not print its length.
    let time = if window.is_batch() {
        "less than a day".to_owned()
    } else {
        span(window.length().0 as f64 / 1000.0)
    };
    format!("{cost} for these runs, which came in {time}")
}

/// Returns the text that replaces a cost if the fraction `never_starts` of the work, which the cost would leave out,
/// exceeds `MUCH_WORK`. Otherwise returns `None`.
pub(crate) fn no_price(never_starts: f64) -> Option<String> {
    (never_starts > MUCH_WORK).then(|| {
        format!("no price, since it would leave out {} of the work", value(Unit::Part, never_starts))
    })
}

/// Returns the prefix `at least ` if `cost` is only a lower bound, and otherwise an empty string.
pub(crate) fn cost_prefix(cost: &SeedBand) -> &'static str {
    if cost.at_least { "at least " } else { "" }
}

/// Returns the remark that follows the cost in a sentence and names the `needed` nodes, or an empty string if `needed`
/// is `None`.
pub(crate) fn if_they_go_on(needed: Option<&str>) -> String {
    needed
        .map(|nodes| format!(" (if runs keep coming like this, they need about {nodes})"))
        .unwrap_or_default()
}
