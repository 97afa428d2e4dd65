//! Runs servers in the foreground: announces them, and stops them on a signal.

mod announce;
mod clustered;
mod standalone;
mod stopping;

pub(crate) use announce::{RetentionPeriods, announce_up, login as announce_login};
pub(crate) use clustered::{REMOVED, run_controller};
pub(crate) use standalone::run_standalone;
pub(crate) use stopping::{OnSigterm, StopOptions, stop_runs};
pub(crate) use tidegate_server::{Signals, StopSignal};
