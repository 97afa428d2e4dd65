//! The commands of the program, one module each.

pub(crate) mod access;
pub(crate) mod apply;
pub(crate) mod assets;
mod batch_ai;
pub(crate) mod capacity;
pub(crate) mod checkpoint;
pub(crate) mod cluster;
mod command_faults;
pub(crate) mod completions;
pub(crate) mod convert;
pub(crate) mod internal;
pub(crate) mod man;
pub(crate) mod metric;
#[cfg(feature = "server")]
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod run;
#[cfg(feature = "server")]
pub(crate) mod sim;
pub(crate) mod slurm_tools;
pub(crate) mod spec;
pub(crate) mod ssh;
pub(crate) mod submit;
pub(crate) mod tensorboard;
pub(crate) mod top;
mod warnings;
