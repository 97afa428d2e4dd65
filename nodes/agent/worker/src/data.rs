//! Stages the inputs, outputs and mounts that are in datastores.
//!
//! An attempt that has any of them gets a process of its own, `tidegate transfer`. That process outlives the agent, and
//! it alone touches the stores and mounts. So a restart of the agent ends no transfer, and a store that hangs holds up
//! no other run.
//!
//! ```text
//! client ── orders, in a FIFO ──▶ process ── staging ─┬─ cache    downloads, once for the machine
//!        ◀── status, in a file ──         └─ activity └─ mounts   outside every folder that is ever deleted
//! ```

mod activity;
mod cache;
mod client;
mod files;
mod mounts;
mod process;
mod staging;
mod stamps;
mod unsent;

pub(crate) use cache::discard_downloads;
pub(crate) use client::{
    OutputUploads, UNSENT, ensure_rclone, finish, is_staged, may_have_data, release, stage, watch,
};
pub(crate) use files::{MOUNTS, TransferStatus, output_key};
pub use process::run_transfers;
pub(crate) use unsent::UnsentOutput;
