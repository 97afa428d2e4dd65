//! Checks the guarantees about the log and the replicated state.

pub(crate) mod acknowledged_is_visible;
pub(crate) mod committed_is_durable;
pub(super) mod index_is_derived;
pub(super) mod old_releases_can_read;
pub(crate) mod one_leader_per_term;
pub(crate) mod promises_are_durable;
pub(crate) mod replicas_agree;
pub(super) mod state_is_consistent;
