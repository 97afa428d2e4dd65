//! The map `settings.continued_steps`, in which `tidegate continue` says what each step takes from an earlier pipeline.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{PipelineDocument, PlannedStep, instead, present, read_entries};
use crate::diagnostics::error::SpecError;
use crate::job::{SaveOrigin, parse_checkpoints};
use crate::reader::fields::{Fields, MapSchema};

pub(super) const KEY: &str = "continued_steps";
const ENTRY: MapSchema = MapSchema { known: &["run", "checkpoints"], read_only: &[] };

/// What a step takes from the run that it had in an earlier pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContinuedStep {
    /// That run, as `RUN` or `RUN@SAVE`.
    pub run: String,
    /// The step's `tidegate.checkpoints`. Without any, an unchanged step keeps its result, and a sweep its finished trials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<String>,
}

impl PipelineDocument {
    /// Removes what the steps of the pipeline `job` take from an earlier one. Returns it by the steps' names in the plan.
    pub fn take_continued_steps(job: &mut Value) -> Option<Map<String, Value>> {
        match job.get_mut("settings")?.as_object_mut()?.shift_remove(KEY)? {
            Value::Object(steps) => Some(steps),
            _ => None,
        }
    }

    pub fn set_continued_step(&mut self, name: &str, step: &ContinuedStep) {
        self.json["settings"][KEY][name] = serde_json::json!(step);
    }
}

/// Gives the compiled `steps` of the pipeline `job` their checkpoints and earlier runs.
pub(super) fn apply(job: &Fields<'_>, steps: &mut [PlannedStep]) -> Result<(), SpecError> {
    let Some(settings) = present(job, "settings") else { return Ok(()) };
    for (name, field) in read_entries(&Fields::of(&settings)?, KEY)? {
        let Some(position) = steps.iter().position(|step| step.name == name) else {
            let known = instead(name, steps.iter().map(|step| step.name.as_str()));
            return Err(field.contradiction(format!("the pipeline has no such step; {known}")));
        };
        let entry = field.read_map(&ENTRY)?;
        let run = entry.required("run")?.name("the name of a run")?;

        let step = &mut steps[position];
        match present(&entry, "checkpoints") {
            Some(checkpoints) => {
                step.job.tidegate.checkpoints = parse_checkpoints(&checkpoints)?;
                step.job.origin = Some(SaveOrigin::parse(&run));
            }
            None => step.completed_run = Some(run),
        }
    }
    Ok(())
}
