//! Commands that start servers and machines, and that show or drain a whole cluster.

pub(crate) mod backup;
pub(crate) mod config;
pub(crate) mod controller;
pub(crate) mod doctor;
#[cfg(feature = "server")]
pub(crate) mod down;
pub(crate) mod drill;
mod majority;
pub(crate) mod server_drain;
pub(crate) mod status;
#[cfg(feature = "server")]
pub(crate) mod up;
#[cfg(feature = "server")]
pub(crate) mod worker;
