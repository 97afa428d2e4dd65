//! Decides how many nodes each pool needs, and releases the others.

pub(super) mod coming_room;
pub(super) mod node_count;
pub(super) mod node_request;
pub(super) mod pool_growth;
pub(super) mod quota_claims;
pub(super) mod rental_trials;
pub(super) mod scale;
pub(super) mod serverless_pools;
mod wanted_nodes;
