//! The plan of a pipeline: whole command jobs, with holes for the outputs of earlier steps.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use tidegate_scheduler::asset::AssetKind;

use super::expression::expressions;
use super::sweep::SweepSettings;
use crate::job::{CommandJob, DataInput, DataKind, InputMode, JobInput};

/// The most steps of a pipeline, with those of the pipelines in it.
pub const STEP_LIMIT: usize = 2000;

/// What a pipeline runs. It is stored as JSON, so later releases must be able to read it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PipelinePlan {
    /// Each comes after those that it needs. A pipeline in a pipeline is replaced by its steps.
    pub steps: Vec<PlannedStep>,
    /// The outputs of the pipeline itself, by name.
    pub outputs: IndexMap<String, StepOutput>,
    /// Whether steps that do not need a failed one still start.
    pub continue_on_step_failure: bool,
    /// No step is taken from an earlier run.
    pub force_rerun: bool,
    /// The run is a sweep, and its children are the trials of its only step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sweep: bool,
    /// The time limit of the whole pipeline in seconds. A sweep has its own in its rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

/// One command of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedStep {
    /// Its key under `jobs`. In a pipeline that is a step itself, it is `OUTER-INNER`.
    pub name: String,
    /// A command job without a name. An input that is a hole has a text as its value.
    #[serde(serialize_with = "serialize_job")]
    pub job: CommandJob,
    /// The inputs that are outputs of earlier steps, by name.
    pub holes: IndexMap<String, StepInput>,
    /// The positions of the steps that it waits for without reading their outputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<usize>,
    /// Whether an earlier result of the same job may stand for it.
    pub is_deterministic: bool,
    /// `NAME:VERSION` of the registered component that it runs.
    pub component: Option<String>,
    /// What is registered once the step has completed.
    pub models: Vec<ModelToRegister>,
    /// The step is a sweep, and `job` is its first trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sweep: Option<Box<SweepSettings>>,
}

/// A plan is named by the digest of its text, in which `array` is the last of a step's settings.
fn serialize_job<S: Serializer>(job: &CommandJob, serializer: S) -> Result<S::Ok, S::Error> {
    if job.tidegate.array.is_none() {
        return job.serialize(serializer);
    }
    let mut keys = json!(job);
    if let Some(Value::Object(settings)) = keys.get_mut("tidegate")
        && let Some((key, array)) = settings.shift_remove_entry("array")
    {
        settings.insert(key, array);
    }
    keys.serialize(serializer)
}

/// An output of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepOutput {
    /// The position in [`PipelinePlan::steps`].
    pub step: usize,
    /// `None` means what the step has written to `outputs/` and `logs/`.
    pub output: Option<String>,
}

/// An input that an earlier step makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepInput {
    pub from: StepOutput,
    /// The `type` of the input.
    pub kind: String,
    pub mode: Option<String>,
}

/// An output of a step that becomes a version of a model or of a data asset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelToRegister {
    /// As in [`StepOutput::output`].
    pub output: Option<String>,
    pub name: String,
    /// Without one, the next number is meant.
    pub version: Option<String>,
    /// The `type` of the asset.
    pub kind: String,
    /// The output is a folder with one file, which is the model.
    pub is_file: bool,
}

impl ModelToRegister {
    /// Whether the `type` of the output is that of a model. All other types are data.
    pub fn is_model(&self) -> bool {
        self.kind.ends_with("_model")
    }

    pub fn asset_kind(&self) -> AssetKind {
        if self.is_model() { AssetKind::MODEL } else { AssetKind::DATA }
    }
}

impl PipelinePlan {
    /// The settings and the trial, if the run is a sweep.
    pub fn sweep(&self) -> Option<(&SweepSettings, &PlannedStep)> {
        let step = self.steps.first().filter(|_| self.is_sweep)?;
        Some((step.sweep.as_deref()?, step))
    }

    /// The number of its steps, or the most trials.
    pub fn children(&self) -> u32 {
        self.sweep().map_or(self.steps.len() as u32, |(sweep, _)| sweep.rules.trials)
    }

    /// The digest of the plan that the stored body of a run names, if the run is a pipeline.
    pub fn address_in(body: &[u8]) -> Option<String> {
        #[derive(Deserialize)]
        struct BodyWithPlan {
            plan: String,
        }
        serde_json::from_slice::<BodyWithPlan>(body).ok().map(|body| body.plan)
    }
}

impl PlannedStep {
    /// The positions of the steps that must have completed before this one starts.
    pub fn needs(&self) -> BTreeSet<usize> {
        self.holes.values().map(|hole| hole.from.step).chain(self.depends_on.iter().copied()).collect()
    }

    /// The address of an output that its node writes to a datastore, and that is not stored with the run.
    /// That of a sweep has `${{name}}` for the trial.
    pub fn remote_output(&self, name: &str) -> Option<&str> {
        self.job
            .outputs
            .get(name)?
            .path
            .as_deref()
            .filter(|path| crate::DataAddress::own_path(path).is_none())
    }

    /// Whether the output of this name is a single file. That of an array never is.
    pub fn writes_file(&self, output: &str) -> bool {
        self.job.tidegate.array.is_none()
            && self.job.outputs.get(output).is_some_and(|output| output.kind() == DataKind::UriFile)
    }

    /// Why the same job may have another effect, if its file shows that.
    pub fn explain_difference(&self) -> Option<&'static str> {
        let texts = json!([self.job.command, self.job.environment_variables, self.job.tidegate]);
        if expressions(&texts.to_string()).any(|(_, segments)| segments == ["name"]) {
            return Some("it uses `${{name}}`, which is new in each run");
        }
        (!self.depends_on.is_empty())
            .then_some("it has `depends_on`, so it may read what is none of its inputs")
    }

    /// The whole job. `address` gives the content address of an output, `tree:sha256-…`.
    ///
    /// # Errors
    /// The first error of `address`.
    pub fn fill<E>(
        &self,
        mut address: impl FnMut(&StepOutput) -> Result<String, E>,
    ) -> Result<CommandJob, E> {
        let mut job = self.job.clone();
        for (name, hole) in &self.holes {
            // Compiling has checked the type and the mode.
            let mut input = DataInput::new(DataKind::named(&hole.kind), &address(&hole.from)?);
            input.mode = hole.mode.as_deref().and_then(InputMode::named);
            job.inputs.insert(name.clone(), JobInput::Data(input));
        }
        Ok(job)
    }
}
