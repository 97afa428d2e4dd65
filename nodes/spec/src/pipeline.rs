//! Pipelines and their plans.

mod plan;

pub use plan::*;
