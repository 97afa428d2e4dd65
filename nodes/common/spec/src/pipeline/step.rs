//! Compiles one step of a pipeline to a command job.

mod parallel;
mod spark;
mod sweep;

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::compile::{COMPONENT_KEYS, Inherited, PipelineDraft, PlanCompiler};
use super::expression::{
    GivenData, GivenSource, InputValue, InputValues, ParentValues, StepPorts, expressions,
};
use super::ports::OutputKinds;
use super::size::ExpandedSize;
use super::{
    PipelineDocument, PlannedStep, STEP_LIMIT, StepInput, StepOutput, automl, not_yet, order, outputs,
    present, read_entries, too_many_steps,
};
use crate::addresses::data_path::PLACEHOLDER_TREE;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::diagnostics::supported::{find_unsupported, inputs_from_addresses};
use crate::job::spark::is_spark;
use crate::job::{CommandJob, DataKind, JobInput};
use crate::reader::fields::{Field, Fields, join_key_path};
use crate::reader::tree::shorten;
use crate::values::expand::Template;

/// The maximum length of a step's name, which inner steps and inputs repeat. Admission checks the exact limit, which
/// depends on the name of the run.
const LONGEST_NAME: usize = 1000;

/// The keys that both a command component and a step can give a job. The step's value wins.
const SHARED: &[&str] = &[
    "environment",
    "environment_variables",
    "resources",
    "distribution",
    "queue_settings",
    "limits",
    "tidegate",
];
/// The keys that a pipeline can give all of its steps.
pub(super) const DEFAULTS: &[&str] = &["environment_variables", "resources", "limits", "tidegate"];
/// The keys that a job gets from its component, or else from the step.
const PROGRAM: &[&str] = &["command", "code"];
/// The keys that a job gets only from the step.
const OF_STEP: &[&str] =
    &["display_name", "description", "tags", "properties", "compute", "identity", "services"];
/// The keys of every step that are not copied into its job unchanged.
const STRUCTURE: &[&str] =
    &["$schema", "type", "component", "inputs", "outputs", "comment", "is_deterministic", "depends_on"];

/// The name of the output that, if the command does not mention it, means all that the command writes to `outputs/` and
/// `logs/`.
const ARTIFACTS: &str = "artifacts";

const NO_COMPONENT: &str = "a step that is a pipeline needs a `component`: a file or a map with its `jobs`";

/// The places in the document from which the keys of a step's job come.
#[derive(Debug, Clone, Default)]
pub(super) struct StepOrigin {
    step: String,
    /// Pairs of a key in the job and its key in the document. A later pair overrides an earlier one.
    pub(super) moved: Vec<(String, String)>,
    /// The document's key of each of the step's models.
    pub(super) models: Vec<String>,
    /// Whether the step was written as a Spark step.
    pub(super) is_spark: bool,
}

impl StepOrigin {
    pub(super) fn map_key(&self, key: &str) -> String {
        let moved = self.moved.iter().rev().find_map(|(of_job, in_document)| {
            let rest = key.strip_prefix(of_job.as_str())?;
            (rest.is_empty() || rest.starts_with(['.', '['])).then(|| format!("{in_document}{rest}"))
        });
        moved.unwrap_or_else(
            || if key.is_empty() { self.step.clone() } else { join_key_path(&self.step, key) },
        )
    }
}

/// The command job of a step while it is being assembled.
#[derive(Default)]
struct StepDraft {
    job: Map<String, Value>,
    origin: StepOrigin,
    inputs: InputValues,
    outputs: OutputKinds,
    inherited: Inherited,
    component: Option<String>,
}

/// Returns `true` if a step or component is a pipeline. Fails unless its type is `pipeline`, `command`, `parallel` or
/// `spark`. `what` names it in the error.
pub(super) fn is_pipeline(field: &Field<'_>, what: &str) -> Result<bool, SpecError> {
    let fields = Fields::of(field)?;
    let Some(kind) = present(&fields, "type") else { return Ok(fields.get("jobs").is_some()) };
    let written = kind.text()?;
    match (written.to_lowercase().as_str(), nearest(&written, ["command", "pipeline", "parallel", "spark"])) {
        (known @ ("command" | "pipeline" | "parallel" | "spark"), _) => Ok(known == "pipeline"),
        (_, Some(near)) => Err(kind.contradiction(format!("unknown type; did you mean `{near}`?"))),
        _ => {
            let what = format!("{what} of type `{}`", shorten(&written));
            Err(not_yet(
                &kind,
                what,
                "the types are `command`, `parallel`, `spark` and `pipeline`, and for a step `sweep` and `automl`",
            ))
        }
    }
}

fn is_parallel(field: &Field<'_>) -> bool {
    PipelineDocument::is_parallel(&field.node.to_json())
}

impl PlanCompiler<'_> {
    /// Adds a step to the plan, or all its steps if it is a pipeline. Returns its inputs and its outputs.
    pub(super) fn step(
        &mut self,
        name: &str,
        step: &Field<'_>,
        pipeline: &PipelineDraft,
    ) -> Result<StepPorts, SpecError> {
        if automl::is_automl(&step.node.to_json()) {
            return self.compile_automl_step(name, step, pipeline);
        }
        let is_sweep = PipelineDocument::is_sweep(&step.node.to_json());
        let declares_pipeline = !is_sweep && is_pipeline(step, "a step")?;
        let fields = Fields::of(step)?;
        let mut draft = StepDraft { inherited: pipeline.inherited.clone(), ..StepDraft::default() };
        (draft.job, draft.origin) = pipeline.inherited.defaults.clone();
        for name in order::depends_on(&fields)? {
            let positions = pipeline.positions.get(&name.text()?).cloned();
            draft.inherited.depends_on.extend(positions.into_iter().flatten());
        }
        draft.origin.step.clone_from(&step.key);
        draft.inherited.name = match pipeline.inherited.name.as_str() {
            "" => name.to_owned(),
            outer => format!("{outer}-{name}"),
        };
        if draft.inherited.name.len() > LONGEST_NAME {
            return Err(step
                .contradiction("the name of this step is far too long for the name of its run; shorten it"));
        }
        draft.inherited.read_determinism(&fields)?;
        for (name, input) in read_entries(&fields, "inputs")? {
            check_for_parent(&input)?;
            draft.inputs.insert(name.to_owned(), pipeline.values.read_input(&input)?);
        }
        let component = match present(&fields, "component") {
            _ if is_sweep => return self.sweep_step(&fields, draft, pipeline),
            Some(component) => component,
            None if declares_pipeline => return Err(step.contradiction(NO_COMPONENT)),
            None if is_parallel(step) => return self.parallel_step(&fields, draft, pipeline),
            None => return self.inline_step(&fields, draft, pipeline),
        };
        self.with_component(&component, |this, component, registered| {
            draft.component = registered;
            if is_parallel(component) || is_parallel(step) {
                return this.parallel_component(component, Some((step, pipeline)), draft);
            }
            if is_pipeline(component, "a component")? {
                this.lenient(step, &[STRUCTURE, DEFAULTS, &["compute"]].concat())?;
                draft.inherited.add_defaults(&fields, &pipeline.values)?;
                if let Some(field) = present(&fields, "compute") {
                    let pool = pipeline.values.resolve_setting(&field, None)?.map(|pool| (pool, field.key));
                    draft.inherited.compute = pool.or(draft.inherited.compute);
                }
                let caller = Some((step, &draft.inputs));
                return this.compile_pipeline_component(component, caller, draft.inherited);
            }
            draft.origin.is_spark = is_spark(&component.node.to_json());
            let keys = [SHARED, OF_STEP, draft.spark_keys()].concat();
            this.lenient(step, &[STRUCTURE, &keys].concat())?;
            let given = std::mem::take(&mut draft.inputs);
            this.compile_command_component(component, Some((step, &given)), &mut draft)?;
            for (name, output) in read_entries(&fields, "outputs")? {
                if let Some(kind @ None) = draft.outputs.get_mut(name) {
                    *kind = output_kind(&output, pipeline)?;
                }
            }
            draft.take(&fields, &keys, &pipeline.values)?;
            this.finish(step, draft)
        })
    }

    fn inline_step(
        &mut self,
        step: &Fields<'_>,
        mut draft: StepDraft,
        pipeline: &PipelineDraft,
    ) -> Result<StepPorts, SpecError> {
        draft.origin.is_spark = is_spark(&step.map.node.to_json());
        let keys = [PROGRAM, SHARED, OF_STEP, draft.spark_keys()].concat();
        let known = [&keys[..], STRUCTURE].concat();
        for (key, field) in step.map.entries()?.into_iter().filter(|(key, _)| !known.contains(key)) {
            if !["name", "experiment_name"].contains(&key) {
                return Err(field.unknown_key(key, &known));
            }
            self.warn(field.error(SpecProblem::NoEffect { why: "it follows from that of the pipeline" }));
        }
        if present(step, "command").is_none() && !draft.origin.is_spark {
            return Err(step.map.contradiction("a step needs a `command` or a `component`"));
        }
        for (name, output) in read_entries(step, "outputs")? {
            draft.outputs.insert(name.to_owned(), output_kind(&output, pipeline)?);
        }
        draft.take(step, &keys, &pipeline.values)?;
        self.finish(&step.map, draft)
    }

    fn compile_command_component(
        &mut self,
        component: &Field<'_>,
        caller: Option<(&Field<'_>, &InputValues)>,
        draft: &mut StepDraft,
    ) -> Result<(), SpecError> {
        draft.origin.is_spark = is_spark(&component.node.to_json());
        let keys = [PROGRAM, SHARED, draft.spark_keys()].concat();
        let known = [COMPONENT_KEYS, &keys, &["additional_includes"]].concat();
        let fields = self.lenient(component, &known)?;
        fields.required(if draft.origin.is_spark { "entry" } else { "command" })?;
        for path in present(&fields, "additional_includes").map_or(Ok(Vec::new()), |paths| paths.list())? {
            path.node.to_json().as_str().ok_or_else(|| path.wrong_type("the path of a file or directory"))?;
        }
        draft.inherited.read_determinism(&fields)?;
        draft.inputs = self.bind_inputs(&fields, caller)?;
        draft.outputs = self.read_outputs(&fields)?;
        draft.origin.moved.push(("outputs".to_owned(), join_key_path(&component.key, "outputs")));
        draft.take(&fields, &keys, &ParentValues::default())
    }

    /// Checks a component that no step uses.
    pub(super) fn check_unused_component(&mut self, component: &Field<'_>) -> Result<(), SpecError> {
        if is_pipeline(component, "a component")? {
            return self.compile_pipeline_component(component, None, Inherited::default()).map(drop);
        }
        let mut draft = StepDraft::default();
        if is_parallel(component) {
            return self.parallel_component(component, None, draft).map(drop);
        }
        self.compile_command_component(component, None, &mut draft)?;
        self.finish(component, draft).map(drop)
    }

    /// Checks the job in `draft`, and adds it to the plan. Returns the step's inputs and outputs.
    fn finish(&mut self, step: &Field<'_>, mut draft: StepDraft) -> Result<StepPorts, SpecError> {
        if self.steps.len() >= STEP_LIMIT {
            return Err(too_many_steps(step));
        }
        if let Some((pool, key)) =
            draft.inherited.compute.take().filter(|_| !draft.job.contains_key("compute"))
        {
            draft.job.insert("compute".to_owned(), pool);
            draft.origin.moved.push(("compute".to_owned(), key));
        }
        if draft.origin.is_spark {
            self.convert_spark(step, &mut draft)?;
        }
        let holes = draft.add_inputs();
        let made = draft.add_outputs(self.steps.len());
        let in_document = |error: SpecError| {
            let key = draft.origin.map_key(error.place().key.as_deref().unwrap_or_default());
            SpecError::at_key(&key, error.problem().clone())
        };
        let mut job = parse_job(&Value::Object(draft.job), &draft.inputs).map_err(in_document)?;
        let access = crate::diagnostics::ignored::find_ignored_access(&job);
        for unused in access.into_iter().chain(crate::find_removed_keys(&job)) {
            self.warn(in_document(unused));
        }
        for (name, hole) in &holes {
            let source = &self.steps[hole.from.step].name;
            let output = hole.from.output.as_deref().unwrap_or(ARTIFACTS);
            let expression = format!("${{{{parent.jobs.{source}.outputs.{output}}}}}");
            job.inputs.insert(name.clone(), JobInput::from_text(&expression));
        }
        self.size = self.size.plus(ExpandedSize::of(&json!(job))).check(step)?;
        self.steps.push(PlannedStep {
            name: draft.inherited.name,
            job,
            holes,
            depends_on: draft.inherited.depends_on.into_iter().collect(),
            is_deterministic: !draft.inherited.always_runs,
            asks_for_reuse: draft.inherited.asks_for_reuse,
            component: draft.component,
            models: Vec::new(),
            sweep: None,
            completed_run: None,
        });
        self.origins.push(draft.origin);
        Ok(StepPorts { inputs: draft.inputs, outputs: made })
    }
}

/// Returns an error if an expression in `input` is missing its `parent.` prefix, and so would reach the command as
/// text.
fn check_for_parent(input: &Field<'_>) -> Result<(), SpecError> {
    let written = input.node.to_json().to_string();
    let slip = expressions(&written)
        .find(|(_, segments)| matches!(segments[..], ["inputs" | "outputs" | "jobs", _, ..]));
    slip.map_or(Ok(()), |(_, segments)| {
        let path = shorten(&segments.join("."));
        Err(input.contradiction(format!(
            "this expression means nothing in an input; did you mean `${{{{parent.{path}}}}}`?"
        )))
    })
}

impl Inherited {
    pub(super) fn read_determinism(&mut self, from: &Fields<'_>) -> Result<(), SpecError> {
        match from.read("is_deterministic", Field::boolean)? {
            Some(true) => self.asks_for_reuse = true,
            Some(false) => self.always_runs = true,
            None => {}
        }
        Ok(())
    }

    pub(super) fn add_defaults(&mut self, from: &Fields<'_>, parent: &ParentValues) -> Result<(), SpecError> {
        let (job, origin) = std::mem::take(&mut self.defaults);
        let mut draft = StepDraft { job, origin, ..StepDraft::default() };
        draft.take(from, DEFAULTS, parent)?;
        draft.refuse_array("only a step with a command can be an array; move this key to such a step")?;
        self.defaults = (draft.job, draft.origin);
        Ok(())
    }
}

/// Returns the type that a step gives `output`, or else the type of the pipeline's output that it is bound to.
fn output_kind(output: &Field<'_>, pipeline: &PipelineDraft) -> Result<Option<DataKind>, SpecError> {
    Ok(outputs::read(output)?.kind.or_else(|| *pipeline.outputs.get(&outputs::find_binding(output)?)?))
}

/// Parses and checks the job of a step. The keys of errors are those of the job.
fn parse_job(keys: &Value, inputs: &InputValues) -> Result<CommandJob, SpecError> {
    let refuse = |key: &str, what: String| Err(SpecError::at_key(key, SpecProblem::Contradiction { what }));
    let template = keys["command"].as_str().and_then(|command| Template::parse_parts(command).ok());
    for (absent, _) in inputs.iter().filter(|(_, value)| matches!(value, InputValue::Absent)) {
        let others = inputs.keys().filter(|name| *name != absent).map(String::as_str);
        let error = template.as_ref().and_then(|template| template.check_inputs(others).err());
        if error.is_some_and(|error| error.fragment == format!("inputs.{absent}")) {
            let what =
                format!("the input `{absent}` has no value; give it one, or put its part into `$[[ ]]`");
            return refuse("command", what);
        }
    }
    if let Some(key) = ["after", "hold", "begin"].iter().find(|key| !keys["tidegate"][key].is_null()) {
        let what = "a step is one run, which starts when the steps that make its inputs, and those in its `depends_on: [STEP]`, have completed; remove this key";
        return refuse(&format!("tidegate.{key}"), what.to_owned());
    }
    let job = CommandJob::from_json(keys)?;
    // Do not reject inputs from external addresses, because only the server knows whether it can resolve them.
    let addresses = inputs_from_addresses(&job);
    let is_address = |error: &SpecError| addresses.iter().any(|input| input.error.place() == error.place());
    job.check_input_paths()?;
    find_unsupported(&job).into_iter().find(|error| !is_address(error)).map_or(Ok(job), Err)
}

impl StepDraft {
    fn is_array(&self) -> bool {
        self.job.get("tidegate").is_some_and(|settings| !settings["array"].is_null())
    }

    fn refuse_array(&self, why: &str) -> Result<(), SpecError> {
        if !self.is_array() {
            return Ok(());
        }
        let problem = SpecProblem::Contradiction { what: why.to_owned() };
        Err(SpecError::at_key(&self.origin.map_key("tidegate.array"), problem))
    }

    /// Copies `keys` from `from` into the job, with their expressions replaced. Maps of settings that the job already
    /// has are merged key by key.
    fn take(&mut self, from: &Fields<'_>, keys: &[&str], parent: &ParentValues) -> Result<(), SpecError> {
        for (key, field) in keys.iter().filter_map(|key| Some((*key, present(from, key)?))) {
            // Substitute inputs at compile time only for these keys. Elsewhere the node does it, since only the node
            // knows their paths.
            let is_early = ["resources", "distribution", "limits", "queue_settings", "compute", "conf"]
                .contains(&key)
                || super::MINI_BATCH_SETTINGS.contains(&key);
            let Some(value) = parent.resolve_setting(&field, is_early.then_some(&self.inputs))? else {
                continue;
            };
            let replaces_map = ["environment", "entry"].contains(&key)
                || (key == "distribution" && !value["type"].is_null());
            match (self.job.get_mut(key), value) {
                (Some(Value::Object(earlier)), Value::Object(more)) if !replaces_map => {
                    let moved = more
                        .keys()
                        .map(|inner| (join_key_path(key, inner), join_key_path(&field.key, inner)));
                    self.origin.moved.extend(moved);
                    earlier.extend(more);
                }
                (_, value) => {
                    self.job.insert(key.to_owned(), value);
                    self.origin.moved.push((key.to_owned(), field.key));
                }
            }
        }
        Ok(())
    }

    /// Adds the inputs to the job. Returns those that earlier steps produce.
    fn add_inputs(&mut self) -> IndexMap<String, StepInput> {
        let mut inputs = Map::new();
        let mut holes = IndexMap::new();
        for (name, value) in &self.inputs {
            let input = match value {
                InputValue::Absent => continue,
                InputValue::Open => json!(""),
                InputValue::Literal(literal) => json!(literal),
                InputValue::Data(GivenData { source: GivenSource::Written(keys, at), kind, mode }) => {
                    self.origin.moved.push((format!("inputs.{name}"), at.clone()));
                    let mut keys = keys.clone();
                    keys.extend(kind.map(|kind| ("type".to_owned(), kind.name().into())));
                    keys.extend(mode.clone().map(|mode| ("mode".to_owned(), mode.into())));
                    keys.into()
                }
                InputValue::Data(GivenData { source: GivenSource::Step(from), kind, mode }) => {
                    let kind = kind.unwrap_or(DataKind::UriFolder).name().to_owned();
                    // Use a placeholder address, so that the job can be validated before the earlier step's output
                    // exists.
                    let mut input = json!({"type": kind, "path": PLACEHOLDER_TREE});
                    if let Some(mode) = mode {
                        input["mode"] = mode.as_str().into();
                    }
                    holes.insert(name.clone(), StepInput { from: from.clone(), kind, mode: mode.clone() });
                    input
                }
            };
            inputs.insert(name.clone(), input);
        }
        self.job.insert("inputs".to_owned(), inputs.into());
        holes
    }

    /// Adds the outputs to the job of the step at the position `step`. Returns them as later steps see them.
    fn add_outputs(&mut self, step: usize) -> InputValues {
        let mentions_artifacts =
            expressions(&json!(self.job).to_string()).any(|(_, segments)| segments == ["outputs", ARTIFACTS]);
        let mut outputs = Map::new();
        let mut made = InputValues::new();
        for (name, kind) in &self.outputs {
            let kind = kind.unwrap_or(DataKind::UriFolder);
            let output = (name != ARTIFACTS || mentions_artifacts).then(|| name.clone());
            outputs.extend(output.clone().map(|name| (name, json!({"type": kind.name()}))));
            let source = GivenSource::Step(StepOutput { step, output });
            // An array's output is always a folder with one directory per element, whatever type each element writes.
            let kind = if self.is_array() { DataKind::UriFolder } else { kind };
            made.insert(name.clone(), InputValue::Data(GivenData { source, kind: Some(kind), mode: None }));
        }
        let source = GivenSource::Step(StepOutput { step, output: None });
        let artifacts = GivenData { source, kind: Some(DataKind::UriFolder), mode: None };
        made.entry(ARTIFACTS.to_owned()).or_insert(InputValue::Data(artifacts));
        self.job.insert("outputs".to_owned(), outputs.into());
        made
    }
}
