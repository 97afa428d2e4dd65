//! Checks the guarantees about quota, budgets, limits and usage.

pub(super) mod budgets_restart;
pub(super) mod limits_are_kept;
pub(super) mod limits_are_rechecked;
pub(super) mod quota_is_kept;
pub(super) mod use_is_counted;
