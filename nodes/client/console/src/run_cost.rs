//! Formats what a run has cost.

use tidegate_api::{CostView, format_dollars as dollars};

/// Formats the cost of a run, including the part for lost work, and what it has saved.
pub fn format_run_cost(cost: &CostView) -> String {
    if has_no_price(cost) {
        return "unknown: its VM size has no price".to_owned();
    }
    let lost = (cost.lost > 0.0).then(|| format!(", of which {} for work that was lost", dollars(cost.lost)));
    let saved = cost.describe_savings().map(|savings| format!("; saved {savings}"));
    dollars(cost.total) + &lost.unwrap_or_default() + &saved.unwrap_or_default()
}

/// Returns `true` if `cost` is for VMs whose price is unknown: it is zero despite at least a second of VM time. A VM
/// with a price costs more than a billionth of a dollar in a second.
pub fn has_no_price(cost: &CostView) -> bool {
    cost.total == 0.0 && cost.vm_seconds >= 1.0
}
