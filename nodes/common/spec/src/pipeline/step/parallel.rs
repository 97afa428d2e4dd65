//! Compiles a parallel step to two ordinary ones: an array of shards, and a command that merges their results.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{DEFAULTS, OF_STEP, STRUCTURE, StepDraft, output_kind};
use crate::diagnostics::error::SpecError;
use crate::job::{ArrayElements, DataKind, malformed};
use crate::keys::JOB_KEYS;
use crate::pipeline::compile::{COMPONENT_KEYS, PipelineDraft, PlanCompiler};
use crate::pipeline::expression::{InputValue, InputValues, ParentValues, StepPorts};
use crate::pipeline::mini_batches::{self, MiniBatchTask, OUTPUTS, SETTINGS, SHARDS};
use crate::pipeline::{not_yet, present, read_entries};
use crate::reader::fields::{Field, Fields};
use crate::reader::tree::YamlNode;
use crate::values::literal::Literal;

/// The keys that both a parallel component and its step can have, beside [`SETTINGS`] and [`DEFAULTS`].
const TASK: &[&str] = &["task", "input_data", "queue_settings"];
/// The keys that a parallel job has beyond those of a step.
const OF_JOB: &[&str] = &["name", "experiment_name", "parent_job_name", "settings"];

impl PlanCompiler<'_> {
    /// Compiles a parallel step that has a `task` of its own. A step without a name is the whole job.
    pub(super) fn parallel_step(
        &mut self,
        step: &Fields<'_>,
        mut draft: StepDraft,
        pipeline: &PipelineDraft,
    ) -> Result<StepPorts, SpecError> {
        let is_job = draft.inherited.name.is_empty();
        let mut keys = [TASK, SETTINGS, DEFAULTS, OF_STEP].concat();
        let known = [&keys[..], STRUCTURE, if is_job { OF_JOB } else { &[] }].concat();
        if let Some((key, field)) = step.map.entries()?.into_iter().find(|(key, _)| !known.contains(key)) {
            return Err(field.unknown_key(key, &known));
        }
        for (name, output) in read_entries(step, "outputs")? {
            draft.outputs.insert(name.to_owned(), output_kind(&output, pipeline)?);
        }
        // For a standalone job, `compute` comes from the pipeline settings instead, where `--pool` can override it.
        keys.retain(|key| !is_job || !["compute", "display_name", "description"].contains(key));
        draft.take(step, &keys, &pipeline.values)?;
        if is_job {
            JOB_KEYS.remove_from_map(&mut draft.job, |key| key.is_of_parent);
        }
        self.split(&step.map, draft)
    }

    /// Compiles a parallel component, with the step `caller` that uses it if there is one.
    pub(super) fn parallel_component(
        &mut self,
        component: &Field<'_>,
        caller: Option<(&Field<'_>, &PipelineDraft)>,
        mut draft: StepDraft,
    ) -> Result<StepPorts, SpecError> {
        let keys = [TASK, SETTINGS, DEFAULTS].concat();
        if present(&Fields::of(component)?, "task").is_none() {
            let what = "a parallel component without a `task`, such as a prompt flow";
            return Err(not_yet(component, what, "write a `task` with an `entry_script`"));
        }
        let fields = self.lenient(component, &[COMPONENT_KEYS, &keys].concat())?;
        let given = std::mem::take(&mut draft.inputs);
        draft.inherited.read_determinism(&fields)?;
        draft.inputs = self.bind_inputs(&fields, caller.map(|(step, _)| (step, &given)))?;
        draft.outputs = self.read_outputs(&fields)?;
        draft.take(&fields, &keys, &ParentValues::default())?;
        let Some((step, pipeline)) = caller else { return self.split(component, draft) };
        let fields = self.lenient(step, &[STRUCTURE, &keys, OF_STEP].concat())?;
        draft.take(&fields, &[&keys, OF_STEP].concat(), &pipeline.values)?;
        self.split(step, draft)
    }

    fn split(&mut self, step: &Field<'_>, mut shards: StepDraft) -> Result<StepPorts, SpecError> {
        shards.refuse_array(
            "a parallel step divides its input itself; set `resources.instance_count` instead",
        )?;
        let task = shards.take_task(step)?;
        let given = shards.inputs.clone();
        let name = std::mem::take(&mut shards.inherited.name);
        let mut merge = shards.build_merge_step(&task);
        (shards.inherited.name, merge.inherited.name) = match name.as_str() {
            "" => ("shards".to_owned(), "merge".to_owned()),
            _ => (format!("{name}-shards"), name),
        };
        shards.turn_into_shard(&task);
        let mut made = self.finish(step, shards)?.outputs;
        if let Some(planned) = self.steps.last_mut() {
            planned.job.tidegate.array = Some(ArrayElements::Indices(format!("0-{}", task.shards - 1)));
        }
        merge.inputs.extend(made.shift_remove_entry(SHARDS));
        Ok(StepPorts { inputs: given, outputs: self.finish(step, merge)?.outputs })
    }
}

fn programs() -> (String, InputValue) {
    let (name, text) = mini_batches::PROGRAMS_INPUT;
    (name.to_owned(), InputValue::Literal(Literal::Text(text.to_owned())))
}

impl StepDraft {
    /// Reads and removes the keys that a command job does not have, and gives the job the code and environment of its
    /// task.
    fn take_task(&mut self, step: &Field<'_>) -> Result<MiniBatchTask, SpecError> {
        let node = YamlNode::deserialize(&json!(self.job)).map_err(malformed)?;
        let task = MiniBatchTask::read(&Field::root(&node, step.source()), &self.inputs, &self.outputs);
        let task = task.map_err(|error| {
            let key = self.origin.map_key(error.place().key.as_deref().unwrap_or_default());
            SpecError::at_key(&key, error.problem().clone())
        })?;
        for (of_job, of_task) in
            [("code", "code"), ("environment", "environment"), ("command", "program_arguments")]
        {
            self.origin.moved.push((of_job.to_owned(), self.origin.map_key(&format!("task.{of_task}"))));
            let value = self.job["task"][of_task].clone();
            if !value.is_null() {
                self.job.insert(of_job.to_owned(), value);
            }
        }
        self.job.retain(|key, _| !SETTINGS.contains(&key.as_str()) && key != "task" && key != "input_data");
        if let Some(Value::Object(resources)) = self.job.get_mut("resources") {
            resources.shift_remove("instance_count");
        }
        Ok(task)
    }

    /// Builds the step that merges the shards' results, and that takes over the outputs. It has the shards'
    /// environment, which is known to have Python.
    fn build_merge_step(&self, task: &MiniBatchTask) -> StepDraft {
        let mut merge = StepDraft {
            job: self.job.clone(),
            origin: self.origin.clone(),
            inputs: InputValues::from_iter([programs()]),
            outputs: self.outputs.clone(),
            inherited: self.inherited.clone(),
            component: self.component.clone(),
        };
        merge.inherited.depends_on.clear();
        merge.job.insert("command".to_owned(), task.merge_command.as_str().into());
        if let Some(Value::Object(variables)) = merge.job.get_mut("environment_variables") {
            variables.retain(|_, value| !value.to_string().contains("${{"));
        }
        if let Some(Value::Object(settings)) = merge.job.get_mut("tidegate") {
            settings.retain(|key, _| !["prepare", "max_concurrent", "expected_time"].contains(&key.as_str()));
        }
        merge
    }

    /// Turns the draft into the job of a shard, whose only output goes to the step that merges.
    fn turn_into_shard(&mut self, task: &MiniBatchTask) {
        let mut variables = Map::new();
        for name in self.outputs.keys() {
            variables.insert(format!("AZURE_ML_OUTPUT_{name}"), format!("{OUTPUTS}/{name}").into());
        }
        for (name, value) in
            self.job.get("environment_variables").and_then(Value::as_object).into_iter().flatten()
        {
            let moved = value.as_str().map(|text| mini_batches::redirect_outputs(text, &self.outputs).into());
            variables.insert(name.clone(), moved.unwrap_or_else(|| value.clone()));
        }
        self.job.insert("environment_variables".to_owned(), variables.into());
        self.job.insert("command".to_owned(), task.shard_command.as_str().into());
        // The shards read the MLTable themselves, so mount or download its folder.
        if let Some(InputValue::Data(data)) = self.inputs.get_mut(&task.input) {
            data.mode = data.mode.take().map(|mode| match mode.to_lowercase().as_str() {
                "direct" | "eval_mount" => "ro_mount".to_owned(),
                "eval_download" => "download".to_owned(),
                _ => mode,
            });
        }
        self.inputs.extend([programs()]);
        self.outputs = [(SHARDS.to_owned(), Some(DataKind::UriFolder))].into();
    }
}
