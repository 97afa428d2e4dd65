//! Guarantees about what rented VMs cost.

pub(super) mod prices_are_bounded;
pub(super) mod savings_lose_no_work;
