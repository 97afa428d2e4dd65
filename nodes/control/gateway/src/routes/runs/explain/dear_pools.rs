//! Keeps advice from leading a serverless run around the bound on its price.

use tidegate_scheduler::State;
use tidegate_scheduler::forecast::{Advice, Change};
use tidegate_scheduler::job::PriceBound;
use tidegate_scheduler::state::pools::SERVERLESS;

/// A suggested pool's VMs cost at most this multiple of those that the run waits for.
const MAX_PRICE_FACTOR: u64 = 2;

/// Drops the suggestions to name a pool, unless that costs about as much as the run's VM of `price`.
///
/// The run gets the pools of its other offers by itself, and its reasons say what a higher bound would gain.
pub(crate) fn drop_dear_pools(
    advice: &mut Advice,
    state: &State,
    workspace: &str,
    bound: PriceBound,
    price: u64,
) {
    let find_rent = |name: &str| {
        let (id, pool) = state.find_pool(state.workspace(workspace)?, name)?;
        state.rentals().pool(id).map(|_| pool.settings.size.hourly_price_micros)
    };
    let max = bound.max.unwrap_or(u64::MAX).min(price.saturating_mul(MAX_PRICE_FACTOR));
    let is_dear = |change: &Change| {
        let Change::Instead(instead) = change else { return false };
        instead.pool.as_ref().is_some_and(|pool| {
            bound.is_stated || pool.starts_with(SERVERLESS) || find_rent(pool).is_some_and(|rent| rent > max)
        })
    };
    advice.suggestions.retain(|suggestion| !suggestion.changes.iter().any(is_dear));
}
