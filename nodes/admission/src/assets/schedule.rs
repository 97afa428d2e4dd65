//! Schedules, which keep the content of their jobs. What a job names is pinned only when it is due.

use super::kind::{CheckedDefinition, Definition};
use crate::error::{AdmissionError, AdmissionFault};
use crate::reference::{reference, references_of_any};
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashSet;
use tidegate_api::ScheduleDefinition;
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::{DataPath, Trigger};

impl Definition for ScheduleDefinition {
    const KIND: AssetKind = AssetKind::SCHEDULE;

    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let schedule = ScheduleDefinition::deserialize(definition).map_err(|error| {
            AdmissionError::new(AdmissionFault::Definition(error.to_string()), "definition")
        })?;
        Trigger::from_json(&schedule.trigger)
            .map_err(|error| AdmissionFault::Spec { prefix: "definition.trigger.", errors: vec![error] })?;
        let mut references = references_of_any(&schedule.create_job, "definition.create_job")?;
        if let Some(times) = schedule.create_job["tidegate"]["code_times"].as_str() {
            references.push(reference(
                "definition.create_job.tidegate.code_times".to_owned(),
                &DataPath::parse(times),
            )?);
        }
        let mut seen = HashSet::new();
        references.retain(|reference| seen.insert(reference.content()));
        CheckedDefinition::new(&schedule, references)
    }
}
