//! Stores what an attempt left behind, and makes its report.

mod checkpoint;
mod disk_filled;
mod logs;
mod outputs;
mod report;
mod tree_collector;

pub(crate) use checkpoint::LastCheckpoint;
pub(crate) use logs::open_parts;
pub(crate) use outputs::collect_folder;
pub(crate) use report::{
    CollectedResults, Effort, FinishedReport, collect, make_report, store, without_results,
};
