//! Maintains the cluster itself: its members, its CA, its machine version and the retention of ended runs.

pub mod authority;
pub(super) mod copies;
pub mod membership;
pub(super) mod retention;
pub mod version;
