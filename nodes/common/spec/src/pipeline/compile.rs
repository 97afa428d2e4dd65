//! Compiles a pipeline to its plan.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::expression::{GivenData, GivenSource, InputValue, InputValues, ParentValues, StepPorts};
use super::keys::SETTINGS;
use super::outputs;
use super::ports::OutputKinds;
use super::size::ExpandedSize;
use super::step::{DEFAULTS, StepOrigin};
use super::{
    NESTING_LIMIT, PipelineDocument, PipelinePlan, PlannedStep, STEP_LIMIT, instead, not_yet, order, present,
    read_entries, too_deep, too_many_steps,
};
use crate::addresses::data_address::OWN_DATASTORE;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::diagnostics::supported::check_supported;
use crate::job::{
    CommandJob, JobLimits, QueueSettings, TidegateSettings, check_name, compute_name, malformed,
};
use crate::keys::DeclaredKeys;
use crate::reader::fields::{Field, Fields, MapSchema, join_key_path};
use crate::reader::load::FILE_LIMIT;
use crate::reader::source::SourceText;
use crate::reader::tree::{self, YamlNode, shorten};

/// The keys that a pipeline has in common with a command job.
const HEAD: [&str; 11] = [
    "name",
    "display_name",
    "description",
    "experiment_name",
    "tags",
    "properties",
    "services",
    "identity",
    "parent_job_name",
    "queue_settings",
    "tidegate",
];

const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "type",
        "name",
        "display_name",
        "description",
        "experiment_name",
        "tags",
        "properties",
        "inputs",
        "outputs",
        "jobs",
        "component",
        "settings",
        "limits",
        "compute",
        "services",
        "identity",
        "parent_job_name",
        "queue_settings",
        "tidegate",
    ],
    read_only: &["id", "status", "creation_context", "log_files"],
};

/// The keys that command components and pipeline components have in common.
pub(super) const COMPONENT_KEYS: &[&str] = &[
    "$schema",
    "type",
    "name",
    "version",
    "display_name",
    "description",
    "tags",
    "properties",
    "is_deterministic",
    "inputs",
    "outputs",
    "id",
    "creation_context",
    "latest_version",
];

/// The keys that only describe a step or a component, so that no result depends on them where they are dropped.
const DESCRIPTIVE_KEYS: &[&str] =
    &["name", "experiment_name", "display_name", "description", "comment", "tags", "properties", "author"];

/// A callback that finds a registered component by its name and its version or `latest`. It returns the component's
/// version and definition.
pub type FindComponent<'a> = &'a mut dyn FnMut(&str, &str) -> Option<(String, Value)>;

/// A compiled pipeline, which is checked as far as that needs no cluster.
#[derive(Debug, Clone)]
pub struct CompiledPipeline {
    /// The pipeline's own name, labels and settings, as a job with a dummy command.
    pub head: CommandJob,
    pub plan: PipelinePlan,
    /// A warning for each key that has no effect.
    pub warnings: Vec<SpecError>,
    origins: Vec<StepOrigin>,
}

impl CompiledPipeline {
    /// Returns the key in the document from which `key` of the job of `step` comes. The empty key means the step
    /// itself.
    pub fn key_of(&self, step: usize, key: &str) -> String {
        self.origins[step].map_key(key)
    }

    /// Returns the key in the document that names the model with the index `model` of `step`.
    pub fn key_of_model(&self, step: usize, model: usize) -> &str {
        &self.origins[step].models[model]
    }
}

pub(super) struct PlanCompiler<'a> {
    find: FindComponent<'a>,
    pub(super) steps: Vec<PlannedStep>,
    pub(super) origins: Vec<StepOrigin>,
    /// The total size of the jobs compiled so far.
    pub(super) size: ExpandedSize,
    is_cancelled: fn() -> bool,
    warnings: Vec<SpecError>,
    /// The keys under which the document has components that were stored earlier, and so cannot be corrected in it.
    stored_components: Vec<String>,
}

/// The settings that the steps of a pipeline inherit from it.
#[derive(Clone, Default)]
pub(super) struct Inherited {
    /// The name of the step that the pipeline is, if it is nested in another; otherwise empty.
    pub(super) name: String,
    /// The pool for steps that name none, and its key in the document.
    pub(super) compute: Option<(Value, String)>,
    /// The default keys of a job, which a step and its component can override, and their places in the document.
    pub(super) defaults: (Map<String, Value>, StepOrigin),
    pub(super) depends_on: BTreeSet<usize>,
    pub(super) always_runs: bool,
    pub(super) asks_for_reuse: bool,
    pub(super) depth: usize,
}

/// A pipeline whose steps are being compiled.
#[derive(Default)]
pub(super) struct PipelineDraft {
    pub(super) values: ParentValues,
    pub(super) outputs: OutputKinds,
    pub(super) inherited: Inherited,
    /// The range of positions in the plan that each compiled step occupies, by the step's name.
    pub(super) positions: BTreeMap<String, Range<usize>>,
}

impl PipelineDocument {
    /// Reads the keys of the pipeline that a command job has too, as a job with a dummy command.
    ///
    /// # Errors
    /// When one of them is wrong, or is for steps only.
    pub fn read_head(&self) -> Result<CommandJob, SpecError> {
        let mut head: Map<String, Value> = Map::from_iter([("command".to_owned(), json!("pipeline"))]);
        let given = HEAD.iter().map(|key| ((*key).to_owned(), self.json[key].clone()));
        head.extend(given.filter(|(_, value)| !value.is_null()));
        for (map, declared) in [("tidegate", TidegateSettings::KEYS), ("queue_settings", QueueSettings::KEYS)]
        {
            let known = declared.paths(|key| key.is_of_parent);
            // Keep only the parent's keys. The other keys apply to a sweep's trials or a parallel job's shards.
            if PipelineDocument::is_sweep(&self.json) || PipelineDocument::is_parallel(&self.json) {
                if let Some(Value::Object(map)) = head.get_mut(map) {
                    map.retain(|key, _| known.contains(key));
                }
                continue;
            }
            let mut keys = self.json[map].as_object().into_iter().flat_map(Map::keys);
            if let Some(key) = keys.find(|key| !known.contains(key)) {
                let what = format!(
                    "a pipeline has only {} here; set other keys in a step, or for all in `settings.default_step`",
                    known.join(", ")
                );
                return Err(self.error_at(&join_key_path(map, key), SpecProblem::Contradiction { what }));
            }
        }
        let head = CommandJob::from_json(&head.into()).map_err(|error| self.locate("", error))?;
        if head.services.iter().flatten().any(|(_, service)| service.can_be_opened()) {
            let what = "a pipeline runs on no node; give `services` to a step".to_owned();
            return Err(self.error_at("services", SpecProblem::Contradiction { what }));
        }
        Ok(head)
    }

    /// Checks a pipeline job, and compiles its plan. Local paths and addresses of inputs are left unchanged.
    ///
    /// # Errors
    /// The first thing that is wrong or not supported yet.
    pub fn compile(&self, find: FindComponent<'_>) -> Result<CompiledPipeline, SpecError> {
        let compiled = self.compile_until(find, || false)?;
        SpecError::refuse_unhonoured(&compiled.warnings)?;
        Ok(compiled)
    }

    /// Compiles the pipeline like [`PipelineDocument::compile`], but checks for cancellation between steps, and
    /// leaves what [cannot be honoured](SpecProblem::Unhonoured) among the warnings.
    ///
    /// # Errors
    /// As [`PipelineDocument::compile`], and when `is_cancelled` holds.
    pub fn compile_until(
        &self,
        find: FindComponent<'_>,
        is_cancelled: fn() -> bool,
    ) -> Result<CompiledPipeline, SpecError> {
        let head = self.read_head()?;
        check_supported(&head).map_err(|error| self.locate("", error))?;
        let (plan, compiler) = self.with_compiler(find, is_cancelled, |compiler, root| {
            crate::diagnostics::ignored::find_ignored_access(&head)
                .into_iter()
                .for_each(|unused| compiler.warn(unused));
            if PipelineDocument::is_parallel(&self.json) {
                return compiler.parallel_job(root);
            }
            if PipelineDocument::is_sweep(&self.json) {
                compiler.sweep(root)
            } else {
                compiler.compile_job(root)
            }
        })?;
        let plan = PipelinePlan { steps: compiler.steps, ..plan };
        Ok(CompiledPipeline { head, plan, warnings: compiler.warnings, origins: compiler.origins })
    }

    /// Checks a pipeline without a cluster, up to its first registered component. Returns warnings about the keys that
    /// have no effect, or none if the pipeline uses a registered component.
    ///
    /// # Errors
    /// As [`PipelineDocument::compile`].
    pub fn check_alone(&self) -> Result<Vec<SpecError>, SpecError> {
        check_without_registry(|find| Ok(self.compile(find)?.warnings))
    }

    /// Checks a component like `check_alone`, as far as that needs no values of its inputs.
    ///
    /// # Errors
    /// As [`PipelineDocument::compile`].
    pub fn check_component(&self) -> Result<Vec<SpecError>, SpecError> {
        let check = |compiler: &mut PlanCompiler<'_>, root: &Field<'_>| compiler.check_unused_component(root);
        let warnings =
            check_without_registry(|find| Ok(self.with_compiler(find, || false, check)?.1.warnings))?;
        SpecError::refuse_unhonoured(&warnings)?;
        Ok(warnings)
    }

    /// Parses a reference to a registered component into its name, and its version or `latest`.
    pub fn parse_component_name(written: &str) -> Option<(&str, &str)> {
        let node = YamlNode { value: tree::Value::Null, position: tree::TextPosition::default() };
        parse_registered_name(&Field::root(&node, &SourceText::new("", "")), written).ok()
    }

    fn with_compiler<'a, T>(
        &self,
        find: FindComponent<'a>,
        is_cancelled: fn() -> bool,
        work: impl FnOnce(&mut PlanCompiler<'a>, &Field<'_>) -> Result<T, SpecError>,
    ) -> Result<(T, PlanCompiler<'a>), SpecError> {
        if self.json.to_string().len() as u64 > FILE_LIMIT {
            let what = format!(
                "with the files of its components the pipeline has more than {FILE_LIMIT} bytes; register them with \
                 `tidegate component apply`, and name them as `azureml:NAME:VERSION`"
            );
            return Err(self.error_at("jobs", SpecProblem::TooComplex { what }));
        }
        let node = YamlNode::deserialize(&self.json).map_err(malformed)?;
        let source = SourceText::new("", "");
        let mut compiler = PlanCompiler {
            find,
            steps: Vec::new(),
            origins: Vec::new(),
            size: ExpandedSize::default(),
            is_cancelled,
            warnings: Vec::new(),
            stored_components: Vec::from_iter(self.is_invocation().then(|| "component".to_owned())),
        };
        let result =
            work(&mut compiler, &Field::root(&node, &source)).map_err(|error| self.locate("", error))?;
        compiler.warnings = compiler.warnings.into_iter().map(|warning| self.locate("", warning)).collect();
        Ok((result, compiler))
    }
}

fn check_without_registry(
    check: impl FnOnce(FindComponent<'_>) -> Result<Vec<SpecError>, SpecError>,
) -> Result<Vec<SpecError>, SpecError> {
    let mut needs_registry = false;
    let result = check(&mut |_, _| {
        needs_registry = true;
        None
    });
    if needs_registry { Ok(Vec::new()) } else { result }
}

impl PlanCompiler<'_> {
    pub(super) fn warn(&mut self, mut warning: SpecError) {
        if let SpecProblem::Unhonoured { what } = warning.problem().clone()
            && let Some(key) = &warning.place().key
            && self.stored_components.iter().any(|stored| key.starts_with(&format!("{stored}.")))
        {
            warning = warning.with_problem(SpecProblem::Dropped { what });
        }

        // Skip duplicates, because a component that many steps use would produce the same warning for each step.
        let is_same = |earlier: &SpecError| {
            earlier.place() == warning.place() && earlier.problem() == warning.problem()
        };
        let is_first_fault = warning.is_unhonoured() && !self.warnings.iter().any(SpecError::is_unhonoured);
        if is_first_fault || self.warnings.len() < 100 && !self.warnings.iter().any(is_same) {
            self.warnings.push(warning);
        }
    }

    pub(super) fn check_cancelled(&self, at: &Field<'_>) -> Result<(), SpecError> {
        if (self.is_cancelled)() { Err(at.contradiction("compiling was cancelled")) } else { Ok(()) }
    }

    /// Reads a map in which earlier releases accepted any key, as the Azure ML client does.
    pub(super) fn lenient<'f>(&mut self, field: &Field<'f>, known: &[&str]) -> Result<Fields<'f>, SpecError> {
        for (key, value) in field.entries()?.into_iter().filter(|(key, _)| !known.contains(key)) {
            // Files keep their YAML anchors under keys that start with `x-`.
            if DESCRIPTIVE_KEYS.contains(&key) || key.starts_with("x-") {
                self.warn(
                    value.error(SpecProblem::Dropped { what: "this key has no effect here".to_owned() }),
                );
                continue;
            }
            let near = nearest(key, known.iter().copied()).map(|near| format!("did you mean `{near}`?"));
            let advice = near.unwrap_or_else(|| format!("remove it, or use one of {}", known.join(", ")));
            self.warn(value.unhonoured(format!("this key has no effect here; {advice}")));
        }
        Fields::of(field)
    }

    /// Compiles a pipeline job. Its steps go to `self.steps`, so the returned plan has none yet.
    fn compile_job(&mut self, root: &Field<'_>) -> Result<PipelinePlan, SpecError> {
        if let Some((key, field)) =
            root.entries()?.into_iter().find(|(key, _)| !SCHEMA.known.contains(key) && DEFAULTS.contains(key))
        {
            return Err(field.contradiction(format!(
                "only steps have this key; to give it to each of them, write `settings.default_step.{key}`"
            )));
        }
        let fields = root.read_map(&SCHEMA)?;
        let mut pipeline = PipelineDraft::default();
        for (name, input) in read_entries(&fields, "inputs")? {
            pipeline.values.inputs.insert(name.to_owned(), ParentValues::default().read_input(&input)?);
        }
        for (name, output) in read_entries(&fields, "outputs")? {
            pipeline.outputs.insert(name.to_owned(), outputs::read(&output)?.kind);
        }
        let mut plan = self.compile_settings(&fields, &mut pipeline)?;
        if let Some(limits) = present(&fields, "limits") {
            plan.timeout = JobLimits::read_keys(&limits)?.timeout.filter(|seconds| *seconds > 0);
        }
        let made = match (present(&fields, "component"), present(&fields, "jobs")) {
            (Some(_), Some(jobs)) => {
                return Err(jobs.contradiction("a pipeline has `jobs` or a `component`, not both"));
            }
            (Some(component), None) => self.with_component(&component, |this, component, _| {
                let caller = Some((root, &pipeline.values.inputs));
                Ok(this.compile_pipeline_component(component, caller, pipeline.inherited.clone())?.outputs)
            })?,
            (None, _) => self.compile_jobs(&fields, pipeline)?,
        };
        super::continued::apply(&fields, &mut self.steps)?;
        for (name, output) in read_entries(&fields, "outputs")? {
            match made.get(name) {
                Some(InputValue::Data(data)) => drop(self.settle(&output, data)?),
                _ => {
                    let what = format!(
                        "no step writes this output; give one `${{{{parent.outputs.{name}}}}}` as an output"
                    );
                    if outputs::read(&output)?.name.is_some() {
                        return Err(output.contradiction(what));
                    }
                    self.warn(output.unhonoured(what));
                }
            }
        }
        for (name, value) in made {
            if let InputValue::Data(GivenData { source: GivenSource::Step(from), .. }) = value {
                plan.outputs.insert(name, from);
            }
        }
        Ok(plan)
    }

    /// Compiles a top-level sweep, whose only step is the trial.
    fn sweep(&mut self, root: &Field<'_>) -> Result<PipelinePlan, SpecError> {
        let mut draft = PipelineDraft::default();
        let made = self.step("trial", root, &draft)?.outputs;
        self.bind_outputs(&Fields::of(root)?, &made, &mut draft)?;
        Ok(PipelinePlan {
            steps: Vec::new(),
            outputs: indexmap::IndexMap::new(),
            continue_on_step_failure: true,
            force_rerun: false,
            is_sweep: true,
            timeout: None,
        })
    }

    /// Compiles a top-level parallel job. Its own outputs are those of the step that merges.
    fn parallel_job(&mut self, root: &Field<'_>) -> Result<PipelinePlan, SpecError> {
        let fields = Fields::of(root)?;
        let mut pipeline = PipelineDraft::default();
        let mut plan = self.compile_settings(&fields, &mut pipeline)?;
        let made = self.step("", root, &pipeline)?.outputs;
        super::continued::apply(&fields, &mut self.steps)?;
        self.bind_outputs(&fields, &made, &mut pipeline)?;
        for (name, value) in made {
            if let InputValue::Data(GivenData { source: GivenSource::Step(from), .. }) = value {
                plan.outputs.insert(name, from);
            }
        }
        Ok(plan)
    }

    fn compile_settings(
        &mut self,
        job: &Fields<'_>,
        pipeline: &mut PipelineDraft,
    ) -> Result<PipelinePlan, SpecError> {
        let settings =
            present(job, "settings").map(|field| self.lenient(&field, &SETTINGS.names())).transpose()?;
        let setting = |key: &str| present(settings.as_ref()?, key);
        if let Some(field) = ["on_init", "on_finalize"].into_iter().find_map(setting) {
            let advice = "submit it as a run of its own, with `--after PIPELINE:ended` to come last";
            return Err(not_yet(&field, "a step that runs first or last in any case", advice));
        }
        if let Some(field) = setting("default_datastore")
            && compute_name(&field.text()?) != OWN_DATASTORE
        {
            return Err(not_yet(
                &field,
                "storing outputs in another datastore",
                "remove `default_datastore`, and give outputs a `path` in that datastore",
            ));
        }
        if let Some(field) = setting("default_compute").or_else(|| present(job, "compute")) {
            pipeline.inherited.compute =
                pipeline.values.resolve_setting(&field, None)?.map(|pool| (pool, field.key));
        }
        if let Some(field) = setting("default_step") {
            let keys = field.read_map(&MapSchema { known: DEFAULTS, read_only: &[] })?;
            pipeline.inherited.add_defaults(&keys, &pipeline.values)?;
        }
        if let Some(settings) = &settings {
            pipeline.inherited.read_determinism(settings)?;
        }
        let flag = |key| setting(key).map(|field| field.boolean()).transpose();
        Ok(PipelinePlan {
            steps: Vec::new(),
            outputs: indexmap::IndexMap::new(),
            continue_on_step_failure: flag("continue_on_step_failure")?.unwrap_or(true),
            force_rerun: flag("force_rerun")?.unwrap_or(false),
            is_sweep: false,
            timeout: None,
        })
    }

    /// Compiles the steps under `jobs`. Returns the outputs of the pipeline that they write.
    fn compile_jobs(
        &mut self,
        fields: &Fields<'_>,
        mut pipeline: PipelineDraft,
    ) -> Result<InputValues, SpecError> {
        let jobs = fields.required("jobs")?;
        let steps = jobs.entries()?;
        if steps.is_empty() {
            return Err(jobs.contradiction("a pipeline needs a step, such as `hello: {command: echo hello}`"));
        }
        if self.steps.len() + steps.len() > STEP_LIMIT {
            return Err(too_many_steps(&jobs));
        }
        if pipeline.inherited.depth > NESTING_LIMIT {
            return Err(too_deep(&jobs));
        }
        // Check the expanded size first, because each step gets a copy of the defaults.
        ExpandedSize::of_all(pipeline.inherited.defaults.0.values()).times(steps.len()).check(&jobs)?;
        for position in order::in_order(&steps)? {
            self.check_cancelled(&jobs)?;
            let (name, step) = &steps[position];
            check_name(name, step)?;
            let first = self.steps.len();
            let ports = self.step(name, step, &pipeline)?;
            pipeline.positions.insert((*name).to_owned(), first..self.steps.len());
            self.bind_outputs(&Fields::of(step)?, &ports.outputs, &mut pipeline)?;
            pipeline.values.steps.insert((*name).to_owned(), ports);
        }
        Ok(pipeline.values.outputs)
    }

    /// Compiles the steps of a pipeline component. Returns its inputs and its outputs.
    pub(super) fn compile_pipeline_component(
        &mut self,
        component: &Field<'_>,
        caller: Option<(&Field<'_>, &InputValues)>,
        mut inherited: Inherited,
    ) -> Result<StepPorts, SpecError> {
        if !super::step::is_pipeline(component, "a component")? {
            return Err(component.contradiction("this is a command component; make it a step under `jobs`"));
        }
        let fields = self.lenient(component, &[COMPONENT_KEYS, &["jobs"]].concat())?;
        inherited.read_determinism(&fields)?;
        inherited.depth += 1;
        let inputs = self.bind_inputs(&fields, caller)?;
        let outputs = self.read_outputs(&fields)?;
        let values = ParentValues { inputs: inputs.clone(), ..ParentValues::default() };
        let made = self.compile_jobs(
            &fields,
            PipelineDraft { values, outputs, inherited, positions: BTreeMap::new() },
        )?;
        Ok(StepPorts { inputs, outputs: made })
    }

    /// Calls `work` with the definition of a component, and with `NAME:VERSION` if it is registered.
    pub(super) fn with_component<T>(
        &mut self,
        field: &Field<'_>,
        work: impl FnOnce(&mut Self, &Field<'_>, Option<String>) -> Result<T, SpecError>,
    ) -> Result<T, SpecError> {
        let tree::Value::Text(written) = &field.node.value else { return work(self, field, None) };
        let (name, version) = parse_registered_name(field, written)?;
        let Some((version, definition)) = (self.find)(name, version) else {
            return Err(field.contradiction(format!(
                "there is no component `{}`; register it with `tidegate component apply FILE`, or give the path of its file",
                shorten(written)
            )));
        };
        let node = YamlNode::deserialize(&definition).map_err(malformed)?;
        let mut component = Field::root(&node, field.source());
        component.key.clone_from(&field.key);
        self.stored_components.push(field.key.clone());
        work(self, &component, Some(format!("{name}:{version}")))
    }
}

/// Parses the reference `written` to a registered component into its name, and its version or `latest`.
fn parse_registered_name<'a>(field: &Field<'_>, written: &'a str) -> Result<(&'a str, &'a str), SpecError> {
    let Some(rest) = written.strip_prefix("azureml:") else {
        return Err(
            field.invalid("`azureml:NAME:VERSION` or the component's keys; only a file can name a file")
        );
    };
    if rest.starts_with("//registries/") {
        let advice = "get its file and code, and give the path of the file";
        return Err(not_yet(field, format!("the component `{written}` of a registry"), advice));
    }
    let id = rest.split_once("/components/").and_then(|(_, rest)| rest.split_once("/versions/"));
    match (id.or_else(|| rest.split_once(':')), rest.split_once('@')) {
        (Some(named), _) => Ok(named),
        (None, Some((name, "latest" | "default"))) => Ok((name, "latest")),
        (None, Some((_, label))) => {
            let what =
                format!("a component has no label `{}`; {}", shorten(label), instead(label, ["latest"]));
            Err(SpecError::at_key(&field.key, SpecProblem::Contradiction { what }))
        }
        (None, None) => Ok((rest, "latest")),
    }
}
