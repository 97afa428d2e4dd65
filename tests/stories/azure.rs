//! Real job files are accepted unchanged and end as expected.

mod data;
mod examples;
mod pipelines;
mod real_files;
pub(crate) mod stand_ins;
