//! Routes of runs: submitting, watching and changing them.

pub(crate) mod artifacts;
pub(crate) mod batch;
pub(crate) mod change;
pub(crate) mod control;
pub(crate) mod dry_run;
pub(crate) mod element_summary;
pub(crate) mod elements;
pub(crate) mod exec;
pub(crate) mod explain;
pub(crate) mod keep;
pub(crate) mod lend;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod many;
pub(crate) mod outputs;
mod pipeline_preview;
pub(crate) mod resubmit;
mod retry;
pub(crate) mod show;
pub(crate) mod stacks;
pub(crate) mod stored_job;
pub(crate) mod submit;
pub(crate) mod top;
pub(crate) mod tracked;
pub(crate) mod tree;
pub(crate) mod trials;
pub(crate) mod wait;
