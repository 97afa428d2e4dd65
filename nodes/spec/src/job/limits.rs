//! The time limit of a run.

use serde::Serialize;

use crate::error::SpecError;
use crate::fields::{Field, MAX_SECONDS, MapSchema};
use crate::tree::Value;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct JobLimits {
    /// The longest run time of one attempt in seconds; 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

pub(crate) const SCHEMA: MapSchema = MapSchema { known: &["timeout"], read_only: &[] };

impl JobLimits {
    pub(crate) fn read(field: &Field<'_>) -> Result<JobLimits, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let seconds = |field: &Field<'_>| match &field.node.value {
            Value::Text(text) if text.starts_with(|first: char| first.is_ascii_digit()) => field.duration(0),
            _ => field.integer(0, MAX_SECONDS as i64).map(i64::unsigned_abs),
        };
        Ok(JobLimits { timeout: fields.read("timeout", seconds)? })
    }
}
