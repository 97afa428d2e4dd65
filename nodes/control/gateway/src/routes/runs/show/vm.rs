//! Describes the VM of a running element.

use tidegate_api::RunVmView;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::state::runs::Attempt;
use tidegate_spec::HourlyPrice;

/// Returns the VM of the attempt `fence`, or `None` if its node is neither rented nor serverless.
pub(super) fn describe_vm(state: &State, fence: Fence) -> Option<RunVmView> {
    let attempt = state.attempt(fence)?;
    let node = state.node(attempt.node)?;
    let pool = state.pool(node.pool)?;
    let rented = state.rentals().vm(attempt.node);
    if rented.is_none() && pool.offer.is_none() {
        return None;
    }

    let settings = &pool.settings;
    let price =
        Some(rented.map_or(settings.size.hourly_price_micros, |vm| vm.price)).filter(|price| *price > 0);
    let weigh = |attempt: &Attempt| u128::from(attempt.granted().dominant_part(pool.capacity()).max(1));
    let all: u128 = node.attempts.iter().filter_map(|other| state.attempt(*other)).map(weigh).sum();
    let find_part = |price: u64| (u128::from(price) * weigh(attempt) / all.max(weigh(attempt))) as u64;

    Some(RunVmView {
        size: settings.size.name.clone(),
        tier: settings.tier.to_string(),
        account: rented.map(|_| settings.region.clone()),
        zone: rented.map(|_| node.domain.to_string()).filter(|zone| !zone.is_empty()),
        hourly_price: price.map(|price| HourlyPrice(price).dollars()),
        hourly_part: price.map(|price| HourlyPrice(find_part(price)).dollars()),
    })
}
