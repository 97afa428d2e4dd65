//! Explains why a serverless run has none of its other offers, and what a higher bound on its price would change.
//!
//! A serverless run names no pool. An *offer* is a VM size and tier that could be rented for it, and has a pool of its own.
//! The run's *bound* is the most that it may pay in an hour.

use crate::duration::format_span;
use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::wording::money;
use crate::ids::RunId;
use crate::plan::offers::{OfferObstacles, find_offer_obstacles};
use crate::state::pools::Pool;
use crate::state::runs::Run;
use std::fmt;

/// The number of sizes that a sentence names.
const NAMED_SIZES: usize = 3;
/// The price below which cents are too coarse to tell a bound from the price that exceeds it.
const SMALL_PRICE: u64 = 50_000;

/// Returns why the run `id` gets no VM of another offer than that of its `pool`. The list is empty unless the run is
/// serverless.
pub(super) fn find_offer_reasons(
    present: &mut IndexedFork,
    (id, run): (RunId, &Run),
    pool: &Pool,
) -> Vec<Blocker> {
    if pool.offer.is_none() {
        return Vec::new();
    }

    // The obstacles depend on what the planner would do now, and it plans only pools that are marked dirty.
    present.index.mark_dirty(run.pool);
    let plan = present.plan();
    let OfferObstacles { out_of_stock, at_limit, booting, kept_for, beyond_bound } =
        find_offer_obstacles(&present.fork.plan_input(), &present.index, id, &plan);

    let state = present.state();
    let mut reasons = Vec::new();
    // The provider has refused these sizes, or quota or a spending limit has no room for them.
    if !out_of_stock.is_empty() || !at_limit.is_empty() {
        reasons.push(Blocker::OtherOffers { out_of_stock, at_limit });
    }
    if let Some(pool) = booting.and_then(|pool| state.pool(pool)) {
        reasons.push(Blocker::BootingElsewhere { pool: pool.settings.name.clone() });
    }
    // What could still be rented is kept for a run that is ahead.
    if let Some(earlier) = kept_for.and_then(|run| state.run(run)) {
        reasons.push(Blocker::KeptRental { run: earlier.name.to_string() });
    }
    // The cheapest size that could be rented now costs too much. `part` is what one element would pay of it.
    if let Some(dear) = beyond_bound {
        reasons.push(Blocker::PriceBound {
            size: dear.size.name,
            hourly_micros: dear.part,
            bound_micros: dear.bound,
            boot_ms: dear.boot_time.0,
        });
    }
    reasons
}

pub(in crate::forecast) fn write_offer_reason(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    match blocker {
        Blocker::OtherOffers { out_of_stock, at_limit } => {
            let groups = [(out_of_stock, "out of stock"), (at_limit, "beyond a quota or a spending limit")];
            let parts = groups.iter().filter(|(sizes, _)| !sizes.is_empty());
            let parts = Vec::from_iter(parts.map(|(sizes, why)| format!("{why} ({})", format_sizes(sizes))));
            write!(f, "the other sizes within its price bound are {}", parts.join(" or "))
        }
        Blocker::BootingElsewhere { pool } => write!(f, "a VM that would suit it is booting in pool {pool}"),
        Blocker::KeptRental { run } => write!(f, "the next VM is rented for run {run}, which is ahead of it"),
        Blocker::PriceBound { size, hourly_micros, bound_micros, boot_ms } => {
            // Round up, so that the value that is named is enough.
            let step = if *hourly_micros < SMALL_PRICE { 100 } else { 10_000 };
            let price = format_price(hourly_micros.next_multiple_of(step));
            write!(
                f,
                "it may cost {} an hour; with `tidegate.max_price: {}` it could start in about {} on {size}, at {price} an hour",
                format_price(*bound_micros),
                price.trim_start_matches('$'),
                format_span((*boot_ms).max(1000)),
            )
        }
        _ => Ok(()),
    }
}

fn format_price(micros: u64) -> String {
    if micros < SMALL_PRICE { format!("$0.{:04}", micros / 100) } else { money(micros) }
}

fn format_sizes(sizes: &[String]) -> String {
    let named = sizes[..sizes.len().min(NAMED_SIZES)].join(", ");
    match sizes.len().saturating_sub(NAMED_SIZES) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
