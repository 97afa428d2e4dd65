//! Builds the capacity planner's model from a scenario file, a trace or the history of a cluster, and has it simulated.
//!
//! The planner itself opens no file and knows no server. This crate brings it both, and prints nothing. Make a [`Study`],
//! let it answer questions, and take its report.

mod caution;
mod error;
mod file;
mod history;
mod one_pool;
mod policy;
mod recommendations;
mod report;
mod settings;
mod sizes;
mod study;
mod trace;

pub use error::PlanError;
pub use file::list_named_files;
pub use one_pool::OnePool;
pub use report::ReportDepth;
pub use settings::{StudyProgress, StudySettings};
pub use sizes::Sizes;
pub use study::Study;
