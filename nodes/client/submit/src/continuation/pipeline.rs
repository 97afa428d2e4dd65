//! Continues a pipeline: its completed steps keep their results, those that were interrupted resume, and the others follow.

use super::super::pipeline::{compile, locate_error};
use super::super::{GivenVariables, SubmitArgs, command_line, dry_run, parse_variable, send};
use super::choose_name;
use super::steps::{EarlierPipeline, note_all};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::SubmitRequest;
use tidegate_client::{Client, CodeOptions};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_stop::stop_and_wait;
use tidegate_console::upload::{gather_pipeline_as, send_files};
use tidegate_spec::PipelineDocument;
use tidegate_spec::changes::{set, set_entry};

/// The keys of `--set` that only a step has.
const STEP_KEYS: [&str; 6] =
    ["code", "command", "environment", "environment_variables", "resources", "distribution"];
/// The options that change the pipeline itself. The others change the steps that resume.
const PIPELINE_OPTIONS: [&str; 7] =
    ["--priority", "--class", "--partitions", "--hold", "--begin", "--notify", "--notify-email"];

pub(super) struct PipelineContinuation<'a> {
    pub(super) client: &'a Client,
    pub(super) earlier: EarlierPipeline,
    /// The one step that the user has named, by its name in the pipeline.
    pub(super) step: Option<String>,
    pub(super) save: Option<u32>,
}

impl PipelineContinuation<'_> {
    pub(super) fn run(
        mut self,
        submit: &SubmitArgs,
        words: &[String],
        format: OutputFormat,
    ) -> Result<(), CliError> {
        let client = self.client;
        let earlier_name = self.earlier.run.summary.name.clone();
        let changed_steps = self.choose_changed_steps()?;
        let name = match &submit.name {
            Some(name) => name.clone(),
            None => choose_name(client, &self.earlier.run)?,
        };

        let mut document = self.change_document(submit, words, &changed_steps)?;
        send_files(
            &gather_pipeline_as(&mut document, Path::new("."), CodeOptions::default())?.upload,
            client,
        )?;
        let compiled = compile(&document, client)?;
        let save = changed_steps.first().map(String::as_str).zip(self.save);
        let build_request = |document: &PipelineDocument| SubmitRequest {
            name: Some(name.clone()),
            job: document.json.clone(),
            count: None,
            experiment: None,
            workspace: client.workspace(),
        };

        let is_stopped = !self.earlier.run.summary.state.is_over();
        let mut starts = self.earlier.hand_over(client, &mut document, &compiled, save)?;
        if submit.dry_run {
            if is_stopped {
                note(format_args!("run {earlier_name} would be stopped"));
            }
            note_all(&starts);
            return dry_run::run(format, client, &build_request(&document));
        }
        if is_stopped {
            client
                .dry_run(&build_request(&document))
                .map_err(|error| locate_error(&document, error.into()))?;
            stop_and_wait(client, &earlier_name, None)?;
            self.earlier.refresh(client)?;
            starts = self.earlier.hand_over(client, &mut document, &compiled, save)?;
        }

        let response =
            send(client, &build_request(&document)).map_err(|error| locate_error(&document, error))?;
        for warning in &response.warnings {
            note(format_args!("warning: {warning}"));
        }
        note(format_args!("run {name} continues pipeline {earlier_name}"));
        note_all(&starts);
        submit.finish(format, client, &response, &compiled.head)
    }

    /// Returns the steps to which the options of a command apply.
    fn choose_changed_steps(&self) -> Result<Vec<String>, CliError> {
        let name = &self.earlier.run.summary.name;
        let Some(step) = &self.step else {
            let steps = self.earlier.list_unfinished();
            if self.save.is_some() && steps.len() != 1 {
                return Err(CliError::Usage(format!(
                    "each step of run {name} has its own saves; name the run of one, as in `{name}-STEP@N`"
                )));
            }
            return Ok(steps);
        };
        if let Some(other) = self.earlier.find_active_step_beside(step) {
            return Err(CliError::Usage(format!(
                "step {other} of pipeline {name} has not ended; wait for it, stop it too with `tidegate run continue {name}{}`, \
                 or add --alone to continue only the command of step {step}",
                self.client.workspace_option()
            )));
        }
        Ok(vec![step.clone()])
    }

    fn change_document(
        &self,
        submit: &SubmitArgs,
        words: &[String],
        steps: &[String],
    ) -> Result<PipelineDocument, CliError> {
        let mut document = self.earlier.document.clone();
        let mut changes = Vec::new();
        let mut of_steps: Vec<(&str, String, Value)> = Vec::new();
        for (option, key, value) in submit.keys.collect_changes()? {
            if PIPELINE_OPTIONS.contains(&option) {
                set(&mut document.json, key, value)
                    .map_err(|what| CliError::Usage(format!("{option}: {what}")))?;
            } else {
                of_steps.push((option, key.to_owned(), value));
            }
        }
        if !words.is_empty() {
            of_steps.push(("a command", "command".to_owned(), command_line(words).into()));
        }

        for change in &submit.set {
            let top = change.split(['.', '=']).next().unwrap_or_default();
            let is_of_step =
                STEP_KEYS.contains(&top) || self.step.is_some() && !["jobs", "settings"].contains(&top);
            if !is_of_step {
                changes.push(change.clone());
                continue;
            }
            let (key, value) = change
                .split_once('=')
                .ok_or_else(|| CliError::Usage(format!("--set {change}: give KEY=VALUE")))?;
            changes.extend(self.locate(steps, "--set", key)?.into_iter().map(|key| format!("{key}={value}")));
        }

        for (option, key, value) in of_steps {
            for key in self.locate(steps, option, &key)? {
                set(&mut document.json, &key, value.clone())
                    .map_err(|what| CliError::Usage(format!("{option}: {what}")))?;
            }
        }
        for typed in &submit.env {
            let (name, value) = parse_variable(typed)?;
            for map in self.locate(steps, "--env", "environment_variables")? {
                set_entry(&mut document.json, &map, name, json!(value))
                    .map_err(|what| CliError::Usage(format!("--env: {what}")))?;
            }
        }

        // The pipeline refuses what is left of the options for one command.
        let SubmitArgs { count, require, include, .. } = submit;
        let rest = SubmitArgs {
            set: changes,
            count: *count,
            require: require.clone(),
            include: include.clone(),
            ..SubmitArgs::default()
        };
        rest.change_pipeline(&mut document)?;
        submit.keys.add_tags(&mut document)?;
        GivenVariables::Options(&submit.env)
            .seal_document(&|| Ok(self.client.clone()), &mut document.json)?;
        Ok(document)
    }

    /// Returns the keys of the document that set `key` in each of `steps`, for `option`.
    fn locate(&self, steps: &[String], option: &str, key: &str) -> Result<Vec<String>, CliError> {
        if key == "tidegate.array" {
            return Err(CliError::Usage(format!("{option}: the elements of a continued step stay the same")));
        }
        if steps.is_empty() {
            return Err(CliError::Usage(format!(
                "{option} is for the steps that resume, but run {} has none; write `--set jobs.STEP.{key}=...`",
                self.earlier.run.summary.name
            )));
        }
        steps.iter().map(|step| self.earlier.locate_key(step, key)).collect()
    }
}
