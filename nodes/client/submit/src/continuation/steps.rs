//! Finds what the steps of a new pipeline take from those of an earlier one.

use super::super::pipeline::compile;
use super::start::StartingPoint;
use super::{Continuation, list_ended_badly};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tidegate_api::{JobCopy, RunDetails, RunState};
use tidegate_client::Client;
use tidegate_console::checkpoint::MAX_ELEMENTS;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::changes::set;
use tidegate_spec::recorded::ORIGIN;
use tidegate_spec::{CommandJob, CompiledPipeline, ContinuedStep, PipelineDocument, PlannedStep};

pub(crate) struct EarlierPipeline {
    pub(super) run: RunDetails,
    /// Its document, without what it has taken from a pipeline before it.
    pub(super) document: PipelineDocument,
    compiled: CompiledPipeline,
    /// What its steps were to take from that pipeline.
    inherited: Map<String, Value>,
    /// The name and the state of each step's run, if the step has one.
    runs: BTreeMap<String, (String, RunState)>,
}

/// Makes the steps of `document` continue those of the same names in the pipeline `source`, for `--from-checkpoint`.
pub(crate) fn begin_steps_from(
    client: &Client,
    source: &str,
    document: &mut PipelineDocument,
) -> Result<(), CliError> {
    let refuse = |why: &str| Err(CliError::Usage(format!("--from-checkpoint {source}: {why}")));
    let run = client.run(tidegate_console::checkpoint::split_save(source)?.0, None)?;
    if !EarlierPipeline::is_pipeline(&run) || source.contains('@') {
        return refuse(
            "a pipeline starts from the steps of an earlier pipeline; give the name of that alone",
        );
    }
    if !run.summary.state.is_over() {
        return refuse("that pipeline has not ended; cancel it first, or use `tidegate run continue`");
    }
    let compiled = compile(document, client)?;
    note_all(&EarlierPipeline::load(client, run)?.hand_over(client, document, &compiled, None)?);
    Ok(())
}

pub(super) fn note_all(lines: &[String]) {
    for line in lines {
        note(line);
    }
}

impl EarlierPipeline {
    pub(super) fn is_pipeline(run: &RunDetails) -> bool {
        run.summary.steps.is_some() && !PipelineDocument::is_sweep(&run.job)
    }

    pub(super) fn load(client: &Client, run: RunDetails) -> Result<Self, CliError> {
        let JobCopy { mut job, warnings, .. } = client.job_copy(&run.summary.name)?;
        for warning in &warnings {
            note(format_args!("warning: {warning}"));
        }
        let inherited = PipelineDocument::take_continued_steps(&mut job).unwrap_or_default();
        // A pipeline that has started no longer needs the runs that it waited for, and they may be deleted by now.
        if run.summary.started_at.is_some()
            && let Some(Value::Object(settings)) = job.get_mut("tidegate")
        {
            settings.shift_remove("after");
        }

        let document = PipelineDocument::from_json(job);
        let compiled = compile(&document, client)?;
        let mut earlier = Self { run, document, compiled, inherited, runs: BTreeMap::new() };
        earlier.refresh(client)?;
        Ok(earlier)
    }

    pub(super) fn refresh(&mut self, client: &Client) -> Result<(), CliError> {
        let steps = client.run_tree(&self.run.summary.name)?.into_iter().filter(|child| child.depth == 1);
        self.runs = steps.filter_map(|child| Some((child.step?, (child.name?, child.state?)))).collect();
        Ok(())
    }

    /// Returns the step whose run is called `run`.
    pub(super) fn find_step(&self, run: &str) -> Option<String> {
        self.runs.iter().find(|(_, (name, _))| name == run).map(|(step, _)| step.clone())
    }

    /// Lists the steps that have a run which has not completed.
    pub(super) fn list_unfinished(&self) -> Vec<String> {
        let unfinished = self.runs.iter().filter(|(_, (_, state))| *state != RunState::Completed);
        unfinished.map(|(step, _)| step.clone()).collect()
    }

    pub(super) fn find_active_step_beside(&self, step: &str) -> Option<&String> {
        self.runs
            .iter()
            .find(|(other, (_, state))| *other != step && !state.is_over())
            .map(|(other, _)| other)
    }

    /// Returns the key of the document that sets `key` of the job of `step`, and of no other step.
    pub(super) fn locate_key(&self, step: &str, key: &str) -> Result<String, CliError> {
        let position = self.compiled.plan.steps.iter().position(|planned| planned.name == step);
        // The program of a step may be in its component, whose other keys the step overrides.
        let own = if ["command", "code"].contains(&key) { key } else { "" };
        let place = position.map(|position| self.compiled.key_of(position, own)).unwrap_or_default();
        let map = place.strip_suffix(own).unwrap_or(&place).trim_end_matches('.');
        if map.is_empty() {
            return Ok(key.to_owned());
        }
        if !self.document.json.pointer(&format!("/{}", map.replace('.', "/"))).is_some_and(Value::is_object) {
            return Err(CliError::Usage(format!(
                "`{key}` of step {step} is in a registered component; change that, and submit the pipeline's file with \
                 `--from-checkpoint {}`",
                self.run.summary.name
            )));
        }
        Ok(format!("{map}.{key}"))
    }

    /// Records in `document`, which compiles to `new`, what each step takes from this pipeline. `save` is a step with the
    /// save that was chosen for it. Returns a sentence for each step that has been interrupted.
    pub(super) fn hand_over(
        &self,
        client: &Client,
        document: &mut PipelineDocument,
        new: &CompiledPipeline,
        save: Option<(&str, u32)>,
    ) -> Result<Vec<String>, CliError> {
        let before = PipelineDocument::take_continued_steps(&mut document.json).unwrap_or_default();
        document.json["properties"][ORIGIN] = json!(self.run.summary.name);
        let changed = self.find_changed(&new.plan.steps);
        let mut sentences = Vec::new();
        for step in &new.plan.steps {
            let number = save.filter(|(name, _)| *name == step.name).map(|(_, number)| number);
            let taken = match (self.runs.get(&step.name), before.get(&step.name)) {
                // A sweep runs again, and keeps the trials that it has finished.
                (Some((run, _)), _) if step.sweep.is_some() => {
                    Some(ContinuedStep { run: run.clone(), checkpoints: Vec::new() })
                }
                // Stopping the pipeline may have displaced the chosen save, so it is not fetched again.
                (_, Some(fetched)) if number.is_some() => parse_entry(fetched),
                (Some((run, RunState::Completed)), _) if number.is_none() => {
                    Some(ContinuedStep { run: run.clone(), checkpoints: Vec::new() })
                }
                (Some((run, _)), _) => {
                    let (job, start) = fetch_start(client, run, &step.job, number)?;
                    sentences.push(format!("step {} starts {start}", step.name));
                    self.keep_store(document, step, &job)?;
                    let run = job.origin.as_ref().map_or(run.clone(), ToString::to_string);
                    let checkpoints = job.tidegate.checkpoints;
                    (!checkpoints.is_empty()).then_some(ContinuedStep { run, checkpoints })
                }
                (None, _) => self.inherited.get(&step.name).and_then(parse_entry),
            };

            // The server compares a step's inputs, but cannot see what it reads of a step that it only waits for.
            let is_outdated = step.depends_on.iter().any(|position| changed[*position]);
            if let Some(taken) = taken.filter(|taken| !taken.checkpoints.is_empty() || !is_outdated) {
                document.set_continued_step(&step.name, &taken);
            }
        }
        Ok(sentences)
    }

    /// Returns for each of the new `steps` whether it, or a step that it needs, differs from that of this pipeline.
    fn find_changed(&self, steps: &[PlannedStep]) -> Vec<bool> {
        let earlier: BTreeMap<&String, &CommandJob> =
            self.compiled.plan.steps.iter().map(|step| (&step.name, &step.job)).collect();
        let mut changed = Vec::new();
        for step in steps {
            let differs = json!(earlier.get(&step.name)) != json!(step.job);
            changed.push(differs || step.needs().into_iter().any(|need| changed[need]));
        }
        changed
    }

    /// Names the datastore of the checkpoints of `resumed` in its `step`, if that goes to a pool which may have another.
    fn keep_store(
        &self,
        document: &mut PipelineDocument,
        step: &PlannedStep,
        resumed: &CommandJob,
    ) -> Result<(), CliError> {
        let mut earlier = self.compiled.plan.steps.iter();
        let has_moved = earlier.any(|other| other.name == step.name && other.job.compute != step.job.compute);
        let Some(store) = &resumed.tidegate.checkpoint_store else { return Ok(()) };
        if has_moved {
            let key = self.locate_key(&step.name, "tidegate.checkpoint_store")?;
            set(&mut document.json, &key, json!(store)).map_err(anyhow::Error::from)?;
        }
        Ok(())
    }
}

fn parse_entry(entry: &Value) -> Option<ContinuedStep> {
    serde_json::from_value(entry.clone()).ok()
}

/// Returns `job` with the checkpoints from which it continues the step's run `name`, and describes them.
fn fetch_start(
    client: &Client,
    name: &str,
    job: &CommandJob,
    save: Option<u32>,
) -> Result<(CommandJob, String), CliError> {
    let run = client.run(name, None)?;
    let count = run.summary.count;
    let mut continuation = Continuation { client, run, elements: (0..count).collect(), element: None, save };
    if job.tidegate.checkpoint_shared == Some(true) {
        return Err(continuation.refuse_shared_directory());
    }
    if continuation.is_array() {
        if save.is_some() {
            return Err(CliError::Usage(format!(
                "each element of run {name} has its own saves; leave out the number"
            )));
        }
        continuation.elements = list_ended_badly(client, name)?;
    } else if save.is_none() {
        continuation.refuse_diverged_save()?;
    }

    let earlier = CommandJob::from_json(&client.job_copy(name)?.job)?;
    let start = StartingPoint::fetch(&continuation, &earlier, job)?;
    let mut job = job.clone();
    job.tidegate.checkpoints = earlier.tidegate.checkpoints;
    let mut job = start.apply(&job);
    if !continuation.is_array() {
        return Ok((job, start.to_string()));
    }

    // A step has one result, so it runs its completed elements again.
    let saved = std::mem::take(&mut job.tidegate.checkpoints);
    if !saved.is_empty() && count <= MAX_ELEMENTS {
        job.tidegate.checkpoints = vec![String::new(); count as usize];
        for (element, checkpoint) in continuation.elements.iter().zip(saved) {
            job.tidegate.checkpoints[*element as usize] = checkpoint;
        }
    }
    let resumed = job.tidegate.checkpoints.iter().filter(|address| !address.is_empty()).count();
    Ok((job, format!("all {count} elements of run {name} again, {resumed} of them from a checkpoint")))
}
