//! The plan of a pipeline: whole command jobs, with holes for the outputs of earlier steps.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use tidegate_types::asset::AssetKind;

use super::expression::expressions;
use super::sweep::SweepSettings;
use crate::job::{CommandJob, DataInput, DataKind, InputMode, JobInput};

/// The maximum number of steps of a pipeline, including those of nested pipelines.
pub const STEP_LIMIT: usize = 2000;

/// The compiled form of a pipeline. It is stored as JSON, so later releases must be able to read it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PipelinePlan {
    /// The steps, each after those that it needs. A nested pipeline is replaced by its steps.
    pub steps: Vec<PlannedStep>,
    /// The outputs of the pipeline itself, by name.
    pub outputs: IndexMap<String, StepOutput>,
    /// Whether steps that do not need a failed one still start.
    pub continue_on_step_failure: bool,
    /// Whether every step must run again, without reusing an earlier result.
    pub force_rerun: bool,
    /// Whether the run is a sweep, whose children are the trials of its only step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sweep: bool,
    /// The time limit of the whole pipeline in seconds. A sweep has its own in its rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

/// One command of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedStep {
    /// The step's key under `jobs`. In a nested pipeline, it is `OUTER-INNER`.
    pub name: String,
    /// The step's command job, without a name. An input that is a hole has a placeholder text as its value.
    #[serde(serialize_with = "serialize_job")]
    pub job: CommandJob,
    /// The inputs that are outputs of earlier steps, by name.
    pub holes: IndexMap<String, StepInput>,
    /// The positions of the steps that this step waits for without reading their outputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<usize>,
    /// `false` if the step, or something that contains it, says `is_deterministic: false`. Its result is then never reused.
    pub is_deterministic: bool,
    /// Whether the step, or something that contains it, says `is_deterministic: true`. Only then does it look for an
    /// earlier result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asks_for_reuse: bool,
    /// The `NAME:VERSION` of the registered component that the step runs, if any.
    pub component: Option<String>,
    /// The outputs that are registered as assets once the step has completed.
    pub models: Vec<ModelToRegister>,
    /// The sweep's settings if the step is a sweep, in which case `job` is its first trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sweep: Option<Box<SweepSettings>>,
    /// The run in which the step has completed in the pipeline that this one continues. For a sweep, it has the trials
    /// to keep, however it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_run: Option<String>,
}

/// Serializes a step's job with `array` as the last of its `tidegate` settings. The order matters because a plan is
/// named by the digest of its text.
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
    /// The name of the output. `None` means what the step has written to `outputs/` and `logs/`.
    pub output: Option<String>,
}

/// An input that an earlier step produces.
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
    /// The name of the output, as in [`StepOutput::output`].
    pub output: Option<String>,
    pub name: String,
    /// The version to register. `None` means the next number.
    pub version: Option<String>,
    /// The `type` of the asset.
    pub kind: String,
    /// Whether the output is a folder with one file, which is the model.
    pub is_file: bool,
}

impl ModelToRegister {
    /// Returns `true` if the output's `type` is that of a model. All other types are data.
    pub fn is_model(&self) -> bool {
        self.kind.ends_with("_model")
    }

    pub fn asset_kind(&self) -> AssetKind {
        if self.is_model() { AssetKind::MODEL } else { AssetKind::DATA }
    }
}

impl PipelinePlan {
    /// Returns the sweep's settings and its trial step, or `None` if the run is not a sweep.
    pub fn sweep(&self) -> Option<(&SweepSettings, &PlannedStep)> {
        let step = self.steps.first().filter(|_| self.is_sweep)?;
        Some((step.sweep.as_deref()?, step))
    }

    /// Returns the number of the plan's steps, or the maximum number of trials for a sweep.
    pub fn children(&self) -> u32 {
        self.sweep().map_or(self.steps.len() as u32, |(sweep, _)| sweep.rules.trials)
    }

    /// Returns the digest of the plan that a run's stored `body` names, or `None` if the run is not a pipeline.
    pub fn address_in(body: &[u8]) -> Option<String> {
        #[derive(Deserialize)]
        struct BodyWithPlan {
            plan: String,
        }
        serde_json::from_slice::<BodyWithPlan>(body).ok().map(|body| body.plan)
    }
}

impl PlannedStep {
    /// Returns the positions of the steps that must have completed before this one starts.
    pub fn needs(&self) -> BTreeSet<usize> {
        self.holes.values().map(|hole| hole.from.step).chain(self.depends_on.iter().copied()).collect()
    }

    /// Returns the address of the output `name` if the node writes it to a datastore, so that it is not stored with the
    /// run. For a sweep, the address has `${{name}}` for the trial.
    pub fn remote_output(&self, name: &str) -> Option<&str> {
        self.job
            .outputs
            .get(name)?
            .path
            .as_deref()
            .filter(|path| crate::DataAddress::own_path(path).is_none())
    }

    /// Returns `true` if `output` is a single file. The output of an array never is.
    pub fn writes_file(&self, output: &str) -> bool {
        self.job.tidegate.array.is_none()
            && self.job.outputs.get(output).is_some_and(|output| output.kind() == DataKind::UriFile)
    }

    /// Returns the reason why running the same job again may have another effect, if the step's file shows one.
    pub fn explain_difference(&self) -> Option<&'static str> {
        let texts = json!([self.job.command, self.job.environment_variables, self.job.tidegate]);
        if expressions(&texts.to_string()).any(|(_, segments)| segments == ["name"]) {
            return Some("it uses `${{name}}`, which is new in each run");
        }
        (!self.depends_on.is_empty())
            .then_some("it has `depends_on`, so it may read what is none of its inputs")
    }

    /// Returns the step's job with its holes filled. `address` returns the content address of an output,
    /// `tree:sha256-…`.
    ///
    /// # Errors
    /// The first error of `address`.
    pub fn fill<E>(
        &self,
        mut address: impl FnMut(&StepOutput) -> Result<String, E>,
    ) -> Result<CommandJob, E> {
        let mut job = self.job.clone();
        for (name, hole) in &self.holes {
            // The type and the mode were validated during compilation.
            let mut input = DataInput::new(DataKind::named(&hole.kind), &address(&hole.from)?);
            input.mode = hole.mode.as_deref().and_then(InputMode::named);
            job.inputs.insert(name.clone(), JobInput::Data(input));
        }
        Ok(job)
    }
}
