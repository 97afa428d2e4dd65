//! The controller's actors. One each owns the core, the durable log and run history; there is one for each node's link and
//! one for each pool's provider. They do I/O for the core, and decide nothing about runs.

pub(crate) mod core;
pub(crate) mod disk;
pub(crate) mod history;
pub(crate) mod node_link;
mod pending_events;
pub(crate) mod pool;
pub(crate) mod snapshot;
