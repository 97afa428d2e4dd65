//! The data types that Tidegate's scheduler shares with its agents, clients and stores: identifiers, times, resources,
//! jobs, messages, events and refusals, and the format in which they are stored.
//!
//! The types have their own crate so that a change to a scheduling rule does not rebuild the code that only reads or
//! sends them. Like the core, this crate reads no clock, does no I/O, starts no thread and awaits nothing.
//!
//! # Stability
//!
//! `tidegate-scheduler` re-exports these types, and its documentation says what is promised of them. Programs should
//! import them from there. Items that are hidden from the documentation are public only so that the core can use them.

pub mod access;
pub mod action;
pub mod allowance;
pub mod asset;
pub mod booking;
pub mod build_tools;
mod constructors;
#[doc(hidden)]
pub mod csv;
pub mod duration;
pub mod event;
pub mod gpu_model;
pub mod gpu_record;
pub mod gpus;
pub mod ids;
pub mod isolation;
pub mod job;
pub mod limits;
pub mod machine;
pub mod message;
#[doc(hidden)]
pub mod names;
pub mod notification;
pub mod partition;
pub mod policy;
pub mod refusal;
pub mod replica;
pub mod resources;
pub mod run_quota;
pub mod run_rules;
pub mod serving;
pub mod settings;
pub mod sorting;
pub mod stall;
pub mod stored;
pub mod sweep;
pub mod time;
pub mod version;
