//! Commands about pools, their nodes, sizes and quota.

pub(crate) mod cost;
pub(crate) mod node;
pub(crate) mod pool;
pub(crate) mod provider;
pub(crate) mod quota;
pub(crate) mod size;
