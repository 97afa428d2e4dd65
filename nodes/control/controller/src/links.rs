//! The links to nodes and to other controllers, and the traffic on them other than the core's messages.

pub(crate) mod connections;
pub(crate) mod enter;
pub(crate) mod live_log;
pub(crate) mod machines;
pub(crate) mod markers;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod peers;
pub(crate) mod refusal_log;
pub(crate) mod samples;
pub(crate) mod session_files;
pub(crate) mod stacks;
pub(crate) mod tunnels;
