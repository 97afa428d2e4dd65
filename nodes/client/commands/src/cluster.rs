//! Commands that show, configure, back up or drain a whole cluster.

pub mod backup;
pub(crate) mod config;
pub mod controller;
pub(crate) mod doctor;
pub(crate) mod drill;
mod majority;
pub(crate) mod server_drain;
pub(crate) mod status;
