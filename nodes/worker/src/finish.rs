//! Stores what an attempt left behind, and makes its report.

mod checkpoint;
mod disk_filled;
mod logs;
mod outputs;
mod report;
mod tree_collector;
mod upload;

pub(crate) use checkpoint::LastCheckpoint;
pub(crate) use outputs::collect_folder;
pub(crate) use report::{CollectedResults, Effort, FinishedReport, collect, make_report, without_results};
pub(crate) use upload::store;
