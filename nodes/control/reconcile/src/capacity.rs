//! Describes pools, quotas and bookings as users see them, for routes and for policies.

pub mod booking_view;
mod pool_rules;
pub mod pools;
pub mod quota_warnings;
pub mod run_quotas;
pub mod unknown_names;
pub mod vm_quotas;
