//! Submits a pipeline or a sweep for `tidegate submit`.

use super::active_environment::{apply_default, apply_default_to_steps};
use super::change::{set_all, with_labels, with_variables};
use super::checkout::{find_checkout, record_checkouts};
use super::code_upload::find_code_directory;
use super::environment::adapt_environment;
use super::git_commit::record_commit;
use super::included::IncludedPaths;
use super::other_results::note_other_results;
use super::{GivenVariables, SubmitArgs, dry_run, send};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tidegate_api::{SubmitAnswer, SubmitRequest, friendly_name};
use tidegate_client::{Client, ClientError, CodeOptions};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_files::find_checkpoint_dir;
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_console::table::count;
use tidegate_console::upload::{GatheredFiles, gather_pipeline_as, send_files};
use tidegate_spec::changes::{mentions, set, set_entry};
use tidegate_spec::recorded::CHECKOUT;
use tidegate_spec::shell_record::{ShellRecord, UnusedEnvironment};
use tidegate_spec::{
    CommandJob, CompiledPipeline, DataPath, PipelineDocument, PipelinePlan, SpecError, SpecProblem, nearest,
};
use tidegate_store::IgnoredPath;
use tidegate_types::asset::AssetKind;

impl SubmitArgs {
    pub(crate) fn submit_pipeline(
        &self,
        mut document: PipelineDocument,
        folder: &Path,
        format: OutputFormat,
        global: &GlobalOptions,
    ) -> Result<(), CliError> {
        self.keys.add_tags(&mut document)?;
        if self.reuse {
            document.ask_for_reuse().map_err(|what| CliError::Usage(format!("--reuse: {what}")))?;
        }
        let is_sweep = PipelineDocument::is_sweep(&document.json);
        let changed =
            if is_sweep { self.change_sweep(&mut document) } else { self.change_pipeline(&mut document) }?;
        let code = find_trial_code(&document, folder).filter(|_| is_sweep);
        let parent = document.json["parent_job_name"].clone();
        let connect = || global.client_for_child_of(parent.as_str());
        self.take_from_shell(&connect, &mut document)?;
        if is_sweep && let Some(source) = &self.from_checkpoint {
            tidegate_console::checkpoint::begin_trials_from(&connect()?, source, &mut document)?;
        }
        let mut included = IncludedPaths::resolve(&self.include, code.as_deref(), &connect)?;
        if is_sweep {
            included.exclude_other_results(&document.json, code.as_deref(), &connect)?;
        }
        let (mut document, mut files) =
            included.gather_within_limit(&|included| self.gather_with(document.clone(), folder, included))?;
        let client = connect()?;
        if !is_sweep && let Some(source) = &self.from_checkpoint {
            // The server compares a step's new code with the files of its earlier run.
            send_files(&files.upload, &client)?;
            super::continuation::begin_steps_from(&client, source, &mut document)?;
        }
        let mut compiled = compile(&document, &client)?;
        document.list_bare_durations().iter().for_each(|warning| note(format_args!("warning: {warning}")));
        if is_sweep {
            self.resolve_trial_environment(&client, &mut document, &mut compiled)?;
            let environment = self.apply_default_to_trial(&client, &mut document, &mut compiled)?;
            note_other_results(&files.ignored, find_checkpoint_dir(&document.json));
            files.ignored.retain(|out| !included.provides(&out.path));
            let record = self.compare_sweep_with_shell(&mut document, &compiled.plan, code, files.ignored);
            store_record(&mut document, &ShellRecord { environment, ..record });
        }
        let CompiledPipeline { mut head, plan, warnings, .. } = compiled;
        refuse_idle_changes(&changed, &warnings)?;
        self.resolve_after(&client, &mut head, &mut document)?;
        if !self.has_printed_ranges {
            note_ranges(&plan);
        }
        let name = self.name.clone().or_else(|| head.name.clone()).unwrap_or_else(friendly_name);
        let request = SubmitRequest {
            name: Some(name),
            job: document.json.clone(),
            count: None,
            experiment: self.experiment.clone(),
            workspace: client.workspace(),
        };
        if self.dry_run {
            return dry_run::run(format, &client, &request).map_err(|error| locate_error(&document, error));
        }
        send_files(&files.upload, &client)?;
        let response = send(&client, &request).map_err(|error| locate_error(&document, error))?;
        print_warnings(&response.warnings, &warnings);
        note_reusable(&response);
        self.finish(format, &client, &response, &head)
    }

    /// Seals the variables that were given in this shell, and gives a pipeline's steps its active environment.
    fn take_from_shell(
        &self,
        connect: &dyn Fn() -> Result<Client, CliError>,
        document: &mut PipelineDocument,
    ) -> Result<(), CliError> {
        let is_piped = self.file.as_deref() == Some(Path::new("-"));
        let given = if is_piped { GivenVariables::All } else { GivenVariables::Options(&self.env) };
        given.seal_document(connect, &mut document.json)?;

        // A copy, and a job of a batch endpoint, have no file and owe nothing to this shell.
        if self.file.is_some() && !PipelineDocument::is_sweep(&document.json) {
            apply_default_to_steps(connect, document)?;
        }
        Ok(())
    }

    /// Replaces the names that were typed after `--after` with those of their runs.
    fn resolve_after(
        &self,
        client: &Client,
        head: &mut CommandJob,
        document: &mut PipelineDocument,
    ) -> Result<(), CliError> {
        for after in head.tidegate.after.iter_mut().rev().take(self.after.len()) {
            resolve_name(client, &mut after.run, NameUse::Change)?;
        }
        if !self.after.is_empty() {
            document.json["tidegate"]["after"] = json!(head.tidegate.after);
        }
        Ok(())
    }

    fn gather_with(
        &self,
        mut document: PipelineDocument,
        folder: &Path,
        included: &IncludedPaths,
    ) -> Result<(PipelineDocument, GatheredFiles), CliError> {
        included.add_inputs(&mut document.json)?;
        // With `--like`, keep the original's git commit instead of recording the current one.
        let gather_files = if self.like.is_some() { gather_pipeline_as } else { gather };
        let files = gather_files(&mut document, folder, included.add_to_options(CodeOptions::default()))?;
        Ok((document, files))
    }

    /// Records the checkout of a sweep, whose environment is resolved by now, and returns the rest of its record.
    fn compare_sweep_with_shell(
        &self,
        sweep: &mut PipelineDocument,
        plan: &PipelinePlan,
        code: Option<PathBuf>,
        ignored: Vec<IgnoredPath>,
    ) -> ShellRecord {
        let Some((code, trial)) = code.zip(plan.steps.first()) else { return ShellRecord::default() };
        let mut job = trial.job.clone();
        if let Some(checkout) = find_checkout(&job.environment, &code) {
            job.checkout = Some(checkout.clone());
            sweep.json["properties"][CHECKOUT] = checkout.into();
        }
        self.compare_with_shell(&code, &job, ignored, self.file.is_none())
    }

    /// Resolves the `--environment` of a sweep.
    fn resolve_trial_environment(
        &self,
        client: &Client,
        document: &mut PipelineDocument,
        compiled: &mut CompiledPipeline,
    ) -> Result<(), CliError> {
        if self.environment.is_some()
            && let Some(trial) = compiled.plan.steps.first()
            && let Some(environment) = adapt_environment(client, &trial.job)?
        {
            document.json["environment"] = json!(environment);
            *compiled = compile(document, client)?;
        }
        Ok(())
    }

    /// Applies the shell's active environment to a sweep's trials, as `apply_default` does for a command job. A sweep
    /// that is copied with `--like` is left unchanged.
    fn apply_default_to_trial(
        &self,
        client: &Client,
        document: &mut PipelineDocument,
        compiled: &mut CompiledPipeline,
    ) -> Result<Option<UnusedEnvironment>, CliError> {
        if self.like.is_some() || self.environment.is_some() {
            return Ok(None);
        }
        let Some(trial) = compiled.plan.steps.first() else { return Ok(None) };
        let mut job = trial.job.clone();
        let unused = apply_default(client, &mut job)?;
        if job.environment != trial.job.environment {
            document.json["environment"] = json!(job.environment);
            *compiled = compile(document, client)?;
        }
        Ok(unused)
    }

    /// Applies the command-line options to a pipeline, and rejects those that are only for a single command. Returns
    /// the keys of the document that `--set` changed.
    pub(crate) fn change_pipeline(&self, document: &mut PipelineDocument) -> Result<Vec<String>, CliError> {
        let others = [
            ("--count", "", self.count.is_some()),
            ("--environment", "environment=NAME", self.environment.is_some()),
            ("--include", "tidegate.input_paths.INPUT=PATH", !self.include.is_empty()),
            ("--require", "tidegate.require.LABEL=VALUE", !self.require.is_empty()),
            ("--max-concurrent", "", self.max_concurrent.is_some()),
            ("--home", "", self.session.home),
            ("--independent", "", self.session.independent),
            ("--rank", "", self.rank.is_some()),
        ];
        if let Some((option, change, _)) = others.iter().find(|(.., is_given)| *is_given) {
            return Err(for_a_step(option, change));
        }
        let variables = with_variables(document.read_head()?, &self.env)?.environment_variables;
        for (name, value) in variables {
            set_entry(&mut document.json, "settings.default_step.environment_variables", &name, json!(value))
                .map_err(|what| CliError::Usage(format!("--env: {what}")))?;
        }
        let team = self.team.as_ref().map(|team| ("--team", "tidegate.team", json!(team)));
        for (option, key, value) in self.keys.collect_changes()?.into_iter().chain(team) {
            let key = match option {
                "--pool" => "settings.default_compute",
                "--priority" | "--class" | "--partitions" | "--hold" | "--begin" | "--team" | "--time" => key,
                "--notify" | "--notify-email" => key,
                "--retries" => "settings.default_step.tidegate.retries",
                "--checkpoint-dir" => "settings.default_step.tidegate.checkpoint_dir",
                "--on-resume" => "settings.default_step.tidegate.on_resume",
                "--save-pattern" => "settings.default_step.tidegate.save_pattern",
                "--scratch" => "settings.default_step.tidegate.scratch",
                "--restart" => "settings.default_step.tidegate.restart",
                "--metric-pattern" => "settings.default_step.tidegate.metric_patterns",
                "--metric-file" => "settings.default_step.tidegate.metric_file",
                "--cross-bookings" => "settings.default_step.tidegate.cross_bookings",
                "--max-price" => "settings.default_step.tidegate.max_price",
                "--array" | "--each" | "--each-line" => {
                    return Err(CliError::Usage(format!(
                        "{option} is for one command, not for a pipeline; give a step the key `tidegate.array`"
                    )));
                }
                _ if PipelineDocument::is_parallel(&document.json) => key,
                "--spot" => return Err(for_a_step(option, "queue_settings.job_tier=spot")),
                _ => return Err(for_a_step(option, &format!("{key}={value}"))),
            };
            set(&mut document.json, key, value)
                .map_err(|what| CliError::Usage(format!("{option}: {what}")))?;
        }
        let known = list_input_names(&document.json);
        let mut changed = super::data_inputs::set_inputs(&mut document.json, &self.input)?;
        for change in &self.set {
            let change = in_document(&document.json, change, &self.set)?;
            set_all(&mut document.json, std::slice::from_ref(&change))?;
            changed.extend(change.split_once('=').map(|(key, _)| key.to_owned()));
        }
        // A document without `jobs` refers to a component, whose inputs are checked against its declared inputs
        // instead.
        let steps = document.json.get("jobs").map(Value::to_string);
        let is_used =
            |name: &str| steps.as_ref().is_none_or(|text| text.contains(&format!("parent.inputs.{name}}}")));
        let names = list_input_names(&document.json);
        if let Some(name) = names.iter().find(|name| !known.contains(name) && !is_used(name)) {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(CliError::Usage(format!(
                "--set inputs.{name}: the pipeline has no input `{name}`, and no step uses one; existing inputs: {known}"
            )));
        }
        self.add_after(document)?;
        Ok(changed)
    }

    /// Applies the command-line options to a sweep, whose trials accept the options of a single command. Returns the
    /// keys of the document that `--set` changed.
    fn change_sweep(&self, document: &mut PipelineDocument) -> Result<Vec<String>, CliError> {
        let mut changes = self.keys.collect_changes()?;
        let of_array = changes
            .iter()
            .map(|(option, ..)| (*option, ["--array", "--each", "--each-line"].contains(option)));
        let others = [
            ("--count", self.count.is_some()),
            ("--home", self.session.home),
            ("--independent", self.session.independent),
            ("--rank", self.rank.is_some()),
        ];
        if let Some((option, _)) = of_array.chain(others).find(|(_, is_given)| *is_given) {
            return Err(CliError::Usage(format!(
                "{option} is for one command, not for a sweep; leave it out"
            )));
        }
        changes.extend(self.team.as_ref().map(|team| ("--team", "tidegate.team", json!(team))));
        changes.extend(
            self.max_concurrent.map(|max| ("--max-concurrent", "limits.max_concurrent_trials", json!(max))),
        );
        if let Some(named) = &self.environment {
            changes.push((
                "--environment",
                "environment",
                json!(super::environment::parse_environment(named)?),
            ));
        }
        super::change::warn_about_replaced_labels(self.keys.find_gpu_model(), &self.require);
        let given = with_labels(with_variables(document.read_head()?, &self.env)?, &self.require)?;
        for (option, key, value) in changes {
            let key = if option == "--time" { "limits.trial_timeout" } else { key };
            set(&mut document.json, key, value)
                .map_err(|what| CliError::Usage(format!("{option}: {what}")))?;
        }
        for (name, value) in &given.environment_variables {
            set_entry(&mut document.json, "environment_variables", name, json!(value))
                .map_err(|what| CliError::Usage(format!("--env: {what}")))?;
        }
        for (name, value) in &given.tidegate.require {
            set_entry(&mut document.json, "tidegate.require", name, json!(value))
                .map_err(|what| CliError::Usage(format!("--require: {what}")))?;
        }
        super::data_inputs::set_inputs(&mut document.json, &self.input)?;
        set_all(&mut document.json, &self.set)?;
        self.add_after(document)?;
        Ok(self.set.iter().filter_map(|change| Some(change.split_once('=')?.0.to_owned())).collect())
    }

    fn add_after(&self, document: &mut PipelineDocument) -> Result<(), CliError> {
        if !self.after.is_empty() {
            let mut all = document.read_head()?.tidegate.after;
            all.extend(self.after.iter().map(|after| after.0.clone()));
            document.json["tidegate"]["after"] = json!(all);
        }
        Ok(())
    }
}

/// Returns the code directory of a sweep's trials, or `None` if the code is not a directory on this machine.
pub(crate) fn find_trial_code(sweep: &PipelineDocument, folder: &Path) -> Option<PathBuf> {
    sweep.parts().into_iter().find_map(|part| find_code_directory(&part.job, folder))
}

fn note_ranges(plan: &PipelinePlan) {
    plan.steps
        .iter()
        .filter_map(|step| step.sweep.as_ref())
        .flat_map(|sweep| sweep.log_ranges())
        .for_each(note);
}

fn store_record(sweep: &mut PipelineDocument, record: &ShellRecord) {
    if let Some(summary) = record.summarize() {
        note(tidegate_console::printable::one_line(&summary));
    }
    for (name, value) in record.to_properties() {
        sweep.json["properties"][name] = json!(value);
    }
}

/// Refuses a `--set` of a key that has no effect.
fn refuse_idle_changes(changed: &[String], warnings: &[SpecError]) -> Result<(), CliError> {
    let is_changed =
        |key: &str| changed.iter().any(|path| format!("{path}.").starts_with(&format!("{key}.")));
    let mut idle = warnings.iter().filter(|warning| warning.has_no_effect());
    match idle
        .find_map(|warning| Some((warning.place().key.as_ref().filter(|key| is_changed(key))?, warning)))
    {
        Some((key, idle)) => Err(CliError::Usage(format!("--set {key}: {}", idle.problem()))),
        None => Ok(()),
    }
}

/// Prints the server's warnings. If `own` contains the same warning, that copy is printed, because it has the file and
/// line.
fn print_warnings(of_server: &[String], own: &[SpecError]) {
    let own: Vec<String> = own.iter().map(ToString::to_string).collect();
    for warning in of_server {
        note(format_args!("warning: {}", own.iter().find(|own| own.ends_with(warning)).unwrap_or(warning)));
    }
}

/// Returns the usage error for an `option` that does not apply to a pipeline. `change` is the `--set` argument that has
/// the same effect in a step, or is empty if a step has no such key.
fn for_a_step(option: &str, change: &str) -> CliError {
    let advice = match change.split(['.', '=']).next() {
        Some("") => "leave it out".to_owned(),
        Some("resources" | "limits" | "tidegate") => {
            format!(
                "write `--set jobs.STEP.{change}`, or for each step `--set settings.default_step.{change}`"
            )
        }
        _ => format!("write `--set jobs.STEP.{change}`"),
    };
    CliError::Usage(format!("{option} is for one command, not for a pipeline; {advice}"))
}

/// Rewrites the `--set` argument `change` to match the document, by inserting `component` before the steps of an inner
/// pipeline. Fails on misspelt names. `all` holds all `--set` arguments.
fn in_document(pipeline: &Value, change: &str, all: &[String]) -> Result<String, CliError> {
    let Some((whole, value)) = change.split_once('=') else { return Ok(change.to_owned()) };
    let refuse = |what: String| Err(CliError::Usage(format!("--set {whole}: {what}")));
    let instead = |name: &str, map: &Value| {
        let known =
            Vec::from_iter(map.as_object().into_iter().flat_map(|map| map.keys().map(String::as_str)));
        nearest(name, known).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default()
    };
    let mut place = pipeline;
    let mut way = String::new();
    let mut key = whole;
    while let Some((name, rest)) = key.strip_prefix("jobs.").and_then(|rest| rest.split_once('.')) {
        if let Some(registered) = place["component"].as_str() {
            return refuse(format!(
                "the steps of `{registered}` cannot be changed; name its file as the `component`"
            ));
        }
        if let Some(component) = place.get("component") {
            place = component;
            way += "component.";
        }
        let Some(step) = place["jobs"].get(name) else {
            let adds = |key| all.iter().any(|other| other.contains(&format!("jobs.{name}.{key}=")));
            if adds("command") || adds("component") {
                break;
            }
            return refuse(format!("the pipeline has no step `{name}`{}", instead(name, &place["jobs"])));
        };
        place = step;
        way = format!("{way}jobs.{name}.");
        key = rest;
    }
    // Check only inline commands here. A component's inputs are checked against its declared inputs instead.
    if let Some(name) = key.strip_prefix("inputs.").and_then(|rest| rest.split('.').next())
        && place.get("command").is_some()
        && place["inputs"].get(name).is_none()
        && !mentions(
            &json!([
                place,
                all.iter().filter_map(|other| Some(other.split_once('=')?.1)).collect::<Vec<_>>()
            ])
            .to_string(),
            "input",
            name,
        )
    {
        return refuse(format!(
            "the step has no input `{name}`, and its command uses none{}",
            instead(name, &place["inputs"])
        ));
    }
    Ok(format!("{way}{key}={value}"))
}

/// Checks a pipeline as far as is possible without a server, records its git commit, and replaces its local paths with
/// content addresses.
pub(crate) fn gather(
    document: &mut PipelineDocument,
    folder: &Path,
    options: CodeOptions<'_>,
) -> Result<GatheredFiles, CliError> {
    document.check_alone()?;
    tidegate_console::command_faults::check_commands(&document.json)?;
    let mut head = document.read_head()?;
    head.code = Some(DataPath::parse("."));
    record_commit(&mut head, folder);
    let properties = head.list_properties();
    if !properties.is_empty() {
        document.json["properties"] = json!(properties);
    }
    record_checkouts(&mut document.json, folder);
    gather_pipeline_as(document, folder, options)
}

/// Compiles a pipeline with the components that are registered on the server, so that errors are reported before the
/// upload and with their line numbers.
pub(crate) fn compile(document: &PipelineDocument, client: &Client) -> Result<CompiledPipeline, CliError> {
    let mut known = BTreeMap::new();
    let mut failure = None;
    let compiled = document.compile(&mut |name: &str, version: &str| {
        let fetch = || match client.asset(AssetKind::COMPONENT, name, version) {
            Ok(found) => Some((found.version, found.definition?)),
            Err(ClientError::Refused(problem)) if problem.status == 404 => None,
            Err(error) => {
                failure = Some(error);
                None
            }
        };
        known.entry((name.to_owned(), version.to_owned())).or_insert_with(fetch).clone()
    });
    match failure {
        Some(error) => Err(error.into()),
        None => Ok(compiled?),
    }
}

/// Says how much of the submitted run has run before, if anything.
fn note_reusable(answer: &SubmitAnswer) {
    let parts = [(answer.reusable_steps, "step"), (answer.reusable_trials, "trial")];
    let parts: Vec<String> =
        parts.into_iter().filter_map(|(n, what)| Some(count(n? as usize, what))).collect();
    if !parts.is_empty() {
        note(format_args!(
            "--reuse would skip {} that ran before with the same code and inputs",
            parts.join(" and ")
        ));
    }
}

/// Adds file and line to a refusal of the server.
pub(crate) fn locate_error(document: &PipelineDocument, error: CliError) -> CliError {
    let CliError::Refused(problem) = error else { return error };
    let Some(key) = problem.key.as_ref().and_then(|key| key.strip_prefix("job.")) else {
        return CliError::Refused(problem);
    };
    let what = problem.without_key(key).to_owned();
    let located = document.error_at(key, SpecProblem::Contradiction { what });
    CliError::RefusedAt { problem, located }
}

fn list_input_names(json: &Value) -> Vec<String> {
    Vec::from_iter(json["inputs"].as_object().into_iter().flat_map(|inputs| inputs.keys().cloned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_and_variables_of_a_sweep_may_have_dots() {
        let submit = SubmitArgs {
            env: vec!["log.level=info".to_owned()],
            require: vec!["disk.kind=fast".to_owned()],
            ..SubmitArgs::default()
        };
        let mut sweep =
            PipelineDocument::from_json(json!({"type": "sweep", "environment_variables": {"A": "1"}}));
        submit.change_sweep(&mut sweep).unwrap();
        assert_eq!(sweep.json["environment_variables"], json!({"A": "1", "log.level": "info"}));
        assert_eq!(sweep.json["tidegate"]["require"], json!({"disk.kind": "fast"}));
    }
}
