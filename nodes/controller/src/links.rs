//! The links to nodes and to other controllers, and what travels on them besides the messages of the core.

pub(crate) mod connections;
pub(crate) mod enter;
pub(crate) mod live_log;
pub(crate) mod machines;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod peers;
pub(crate) mod refusal_log;
pub(crate) mod samples;
pub(crate) mod stacks;
