//! Stores what an attempt left behind, and makes its report.

mod beside;
mod disk_filled;
mod logs;
mod outputs;
mod report;
mod tree_collector;
mod unsent;
mod upload;

pub(crate) use beside::{select as files_beside_outputs, size};
pub(crate) use report::{CollectedResults, Effort, FinishedReport, collect, make_report, without_results};
pub(crate) use upload::store;
