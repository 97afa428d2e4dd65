//! `tidegate run show` shows the details of a run.

mod rental;

use super::download::list_remote_outputs;
use super::metrics::format_paragraphs;
use super::tracked::{seconds, state};
use super::{goodput, instances, stacks, tree};
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use tidegate_api::{
    AfterView, AttemptView, BandName, ChildView, DependsOnName, NeedView, ProgressView, RunDetails,
    RunGoodput, RunSettings, RunState, SweepView, Timestamp, TrackedRun,
};
use tidegate_client::{Client, ClientError, TrackedSelection};
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::failures::{SameFailures, failure_table, fetch_failures, part_name};
use tidegate_console::follow::trials;
use tidegate_console::outcome;
use tidegate_console::output::OutputFormat;
use tidegate_console::printable::one_line;
use tidegate_console::run_names::{is_own, is_unknown_run};
use tidegate_console::table::{between, elements, labels, mib, pairs, span, table_without_empty};
use tidegate_console::use_text::attempt_lines;
use tidegate_spec::{ArrayIndices, CommandJob, CommandReference, Literal, PipelineDocument, Template};
use tidegate_submit::{describe_commit, format_defaults};
use tidegate_types::action::in_workspace;
use tidegate_types::event::requeue_reason;
use tidegate_types::message::StopCause;

#[derive(Debug, Args)]
pub(crate) struct RunShowArgs {
    /// Name of the run, or name or ID of an MLflow run
    pub(super) name: String,
    /// Index of the array element or instance to show [default: the first]
    #[arg(long, value_name = "N", aliases = ["rank", "instance"])]
    element: Option<u32>,
}

impl RunShowArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (details, is_chosen) =
            match client.run(&self.name, resolve_element(client, &self.name, self.element)?) {
                Err(error) if is_unknown_run(&error) => {
                    let run = find_tracked(client, &self.name)?.ok_or(error)?;
                    match &run.job {
                        Some(job) if is_own(&run) => (client.run(job, run.element)?, true),
                        _ => return show_tracked(format, client, &run),
                    }
                }
                details => (details?, self.element.is_some()),
            };
        let name = details.summary.name.clone();
        let is_table = format == OutputFormat::Table;
        let children = details.summary.children;
        let is_sweep = PipelineDocument::is_sweep(&details.job);
        let trials = is_sweep.then(|| trials::best(client, &name, trials::ROWS)).transpose()?;
        let tree = children.filter(|_| !is_sweep).map(|_| client.run_tree(&name)).transpose()?;
        let waits =
            if is_table && details.summary.elements.queued + children.map_or(0, |counts| counts.queued) > 0 {
                explain_wait(client, &name)?
            } else {
                String::new()
            };
        let has_failures = details.summary.count > 1 && details.summary.elements.failed > 0;
        let failures = (has_failures && !is_chosen).then(|| fetch_failures(client, &name)).transpose()?;
        let goodput = goodput::fetch(client, &details);
        let failed = failures.iter().flatten().next().and_then(|group| group.elements.first().copied());
        let stalled = stacks::stalled_element(&details.summary).or_else(|| goodput.as_ref()?.stalled_element);
        // Only the table jumps to the failed or stalled element. Machine-readable output always shows element 0.
        let mut details = match failed.or(stalled) {
            Some(element) if is_table && !is_chosen => client.run(&name, Some(element))?,
            _ => details,
        };
        if is_table && details.summary.state == RunState::Completed {
            match list_remote_outputs(client, &details) {
                Ok(hints) => details.notes.extend(hints.into_values()),
                Err(error) => details.notes.push(format!("outputs in datastores are not shown: {error}")),
            }
        }
        // The instances of a distributed run share one tracked run.
        let element = if details.gang.is_some() { 0 } else { details.element };
        let tracked = find_tracked(client, &format!("{name}[{element}]"))?;
        let measured = match &tracked {
            // The details of a pipeline or sweep already show its inputs.
            Some(run) if details.summary.steps.is_some() && run.tags.is_empty() => String::new(),
            Some(run) if is_table => format_measurements(client, &details, run)?,
            _ => String::new(),
        };
        let tracked = tracked.filter(|run| !run.params.is_empty() || !run.metrics.is_empty());
        let cause = if is_table { outcome::describe(client, &details) } else { None };
        format.print(&ShownRun { details, goodput, failures, tracked, tree, trials }, |run| {
            let failures = run.failure_table(client);
            page(&run.details, run.goodput.as_ref())
                + &run.children_table().unwrap_or_default()
                + &measured
                + &waits
                + &failures.unwrap_or_default()
                + &cause.map(|lines| format!("\n\n{lines}")).unwrap_or_default()
        })
    }
}

/// Fetches the tracked run `name`. Returns `None` if there is no such run, or if the caller is a run, which may not search.
pub(crate) fn find_tracked(client: &Client, name: &str) -> Result<Option<TrackedRun>, CliError> {
    match client.tracked_runs_named(&[name]) {
        Err(ClientError::Refused(problem)) if problem.status < 500 => Ok(None),
        runs => Ok(runs?.pop()),
    }
}

/// Formats what the job or its element has logged, and how to list the job's other tracked runs.
fn format_measurements(client: &Client, details: &RunDetails, run: &TrackedRun) -> Result<String, CliError> {
    let name = &details.summary.name;
    let index = run.element.map(|element| ArrayIndices::of_job(&details.job).index(element));
    let text =
        format_paragraphs(client, run, &index.map_or(name.clone(), |index| format!("'{name}[{index}]'")))?;
    let list = format!("`tidegate run list --job {name}{}`", client.workspace_option());
    let of_job = TrackedSelection { job: Some(name.clone()), ..TrackedSelection::default() };
    let logged = run.tags.iter().filter(|(key, _)| {
        !key.starts_with("mlflow.") && !key.starts_with("tidegate.") && !details.tags.contains_key(*key)
    });
    // Show only the values that the job's own lines do not already show.
    let lines = [
        ("MLflow run", Some(run.id.clone())),
        ("run name", Some(run.name.clone()).filter(|own| own.split('[').next() != Some(name))),
        ("in experiment", Some(run.experiment.clone()).filter(|own| *own != details.summary.experiment)),
        ("logged tags", Some(labels(&logged.map(|(key, value)| (key.clone(), value.clone())).collect()))),
        ("note", run.tags.get("mlflow.note.content").cloned()),
        ("element", index.and(seconds(run)).map(|seconds| format!("{}, {}", state(run), span(seconds)))),
    ];
    let head = pairs(lines.map(|(name, value)| (name, value.map(|value| one_line(&value).into_owned()))));
    Ok(match index {
        _ if run.tags.is_empty() => text,
        Some(index) => {
            format!("\n\n{head}{text}\n\nelement {index} has logged this; {list} shows all elements")
        }
        None if client.tracked_runs(&of_job, 1, None)?.next_cursor.is_none() => format!("\n\n{head}{text}"),
        None => format!("\n\n{head}{text}\n\nit has started more runs; {list} shows them"),
    })
}

/// Shows a tracked run that is not a job, such as a nested run or a notebook run.
fn show_tracked(format: OutputFormat, client: &Client, run: &TrackedRun) -> Result<(), CliError> {
    let measured =
        if format == OutputFormat::Table { format_paragraphs(client, run, &run.id)? } else { String::new() };
    let tags = run.tags.iter().filter(|(key, _)| !key.starts_with("mlflow."));
    let lines = [
        ("name", Some(run.name.clone())),
        ("id", Some(run.id.clone())),
        ("state", Some(state(run))),
        ("experiment", Some(run.experiment.clone())),
        ("job", run.job.clone()),
        ("nested in", run.parent.clone()),
        ("owner", Some(run.user.clone())),
        ("tags", Some(labels(&tags.map(|(key, value)| (key.clone(), value.clone())).collect()))),
        ("started", run.started.clone().map(|at| at.0)),
        ("duration", seconds(run).map(span)),
    ];
    let lines = lines.map(|(name, value)| (name, value.map(|value| one_line(&value).into_owned())));
    format.print(run, |_| pairs(lines) + &measured)
}

/// Fetches the reasons why run `name` is waiting, and formats them as a paragraph. Returns an empty string if there are
/// none.
fn explain_wait(client: &Client, name: &str) -> Result<String, CliError> {
    let explanation = client.wait_reasons(name)?;
    let who = explanation.held_up_by.map_or("it".to_owned(), |run| format!("run {run}"));
    let lines: String =
        explanation.advice.reasons.iter().map(|reason| format!("\n  - {}", reason.text)).collect();
    Ok(if lines.is_empty() { lines } else { format!("\n\n{who} waits:{lines}") })
}

/// Formats the array value of the element being shown. Returns `None` unless the array is defined by a list or a range.
fn array_value(details: &RunDetails) -> Option<String> {
    let (index, value) =
        CommandJob::from_json(&details.job).ok()?.tidegate.find_array_element(details.element)?;
    Some(format!("{} (element {index})", one_line(&value)))
}

fn command(details: &RunDetails) -> Option<String> {
    let text = details.job.get("command")?.as_str()?;
    Some(with_inputs(text, &details.summary.name, &details.job).trim().to_owned())
}

fn services(details: &RunDetails) -> Option<String> {
    let services = CommandJob::from_json(&details.job).ok()?.services?;
    let names =
        services.iter().filter(|(_, service)| service.can_be_opened()).map(|(name, _)| one_line(name));
    let names = names.collect::<Vec<_>>().join(", ");
    let run = &details.summary;
    let line = format!("{names}; `tidegate run open {} SERVICE` opens one", run.name);
    (!names.is_empty()).then(|| in_workspace(&line, &run.workspace))
}

/// A run with the data that it has logged and, for an array or distributed run, the causes of its failures.
#[derive(Serialize)]
struct ShownRun {
    #[serde(flatten)]
    details: RunDetails,
    #[serde(skip_serializing_if = "Option::is_none")]
    goodput: Option<RunGoodput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failures: Option<Vec<SameFailures>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracked: Option<TrackedRun>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tree: Option<Vec<ChildView>>,
    /// The best trials of a sweep.
    #[serde(skip_serializing_if = "Option::is_none")]
    trials: Option<SweepView>,
}

impl ShownRun {
    fn failure_table(&self, client: &Client) -> Option<String> {
        let groups: Vec<_> =
            self.failures.as_ref()?.iter().map(|group| group.by_index(&self.details)).collect();
        let part = part_name(&self.details);
        Some(format!(
            "\n\n{}",
            failure_table(&groups, &self.details.summary.name, part, &client.workspace_option())
        ))
    }

    fn children_table(&self) -> Option<String> {
        let steps = self.tree.as_ref().map(|tree| tree::table(&self.details.summary, tree));
        Some(format!("\n\n{}", steps.or_else(|| self.trials.as_ref().map(trials::table))?))
    }
}

fn page(details: &RunDetails, spent: Option<&RunGoodput>) -> String {
    let run = &details.summary;
    let moment = |moment: &Option<Timestamp>| moment.as_ref().map(|moment| moment.0.clone());
    let last = details.attempts.last();
    let element_result = last.filter(|_| run.count > 1).and_then(|attempt| attempt.result.as_ref());
    let release = format!("yes; `tidegate run release {}` lets it start", run.name);
    let head = pairs([
        ("name", Some(run.name.clone())),
        ("display name", run.display_name.as_deref().map(|name| one_line(name).into_owned())),
        ("state", Some(run.state.to_string())),
        ("stalled", stacks::stall_line(details)),
        ("held", run.held.then(|| in_workspace(&release, &run.workspace))),
        ("not before", details.settings.begin.as_ref().map(tidegate_console::local_time::format_local)),
        ("part of", run.parent.clone()),
        ("continues", tidegate_console::checkpoint::describe_origin(details)),
        ("progress", run.progress.as_ref().map(progress).or_else(|| of_children(details))),
        ("result", run.result.clone().or_else(|| element_result.cloned())),
        ("instances", instances::describe(details)),
        ("elements", (run.count > 1).then(|| elements(run.count, &run.elements))),
        ("experiment", Some(one_line(&run.experiment).into_owned())),
        ("pool", Some(run.pool.clone())),
        ("VM", details.vm.as_ref().map(rental::describe_vm)),
        ("price", Some(rental::describe_price(details))),
        ("partition", details.settings.partition.clone()),
        ("class", details.settings.class.clone()),
        ("command", command(details)),
        ("inputs", run.steps.map(|_| inputs(&details.job))),
        ("array value", array_value(details)),
        ("services", services(details)),
        ("git commit", describe_commit(details)),
        ("models", Some(crate::assets::model::describe_models(details))),
        ("data", Some(crate::assets::data::describe_data(details))),
        ("resources", (!run.pool.is_empty()).then(|| need(&details.need, &details.job))),
        ("requires", Some(labels(&details.settings.require))),
        ("machines", Some(describe_machines(&details.settings))),
        ("GPU memory", details.settings.gpu_memory_mib.map(|min| format!("at least {}", mib(min)))),
        ("GPU models", details.settings.same_gpu_model.then(|| "all the same".to_owned())),
        ("concurrency", details.max_concurrent.map(|max| format!("at most {max} elements"))),
        ("run time", expected_time(details).map(|time| format!("{} expected", span(time)))),
        ("time limit", time_limit(details).map(span)),
        ("priority", Some(format!("{} (band {})", details.priority, band(details.band)))),
        ("preemptible", instances::describe_protection(details)),
        ("bookings", details.settings.cross_bookings.map(describe_crossing)),
        ("pool defaults", Some(format_defaults(details))),
        ("owner", Some(details.summary.owner.clone()).filter(|owner| !owner.is_empty())),
        ("team", details.team.clone()),
        ("after", Some(details.after.iter().map(after).collect::<Vec<_>>().join("\n"))),
        ("description", details.description.clone()),
        ("tags", Some(tags(details))),
        ("submitted", moment(&run.submitted_at)),
        ("started", moment(&run.started_at)),
        ("ended", moment(&run.ended_at)),
        ("duration", run.started_at.as_ref().map(|from| between(Some(from), run.ended_at.as_ref()))),
        ("kept", describe_retention(&details.settings)),
        ("deadline", moment(&details.due_at)),
        ("moves", Some(rental::describe_moves(details))),
        ("interrupted", interruptions(details)),
        ("goodput", spent.and_then(goodput::describe)),
        ("advice", spent.and_then(|spent| Some(spent.advice.as_ref()?.text.clone()))),
        ("cost", details.cost.as_ref().map(tidegate_console::run_cost::format_run_cost)),
        ("checkpoint", details.checkpointed_at.as_ref().map(|at| format!("{} ago", between(Some(at), None)))),
        ("environment", last.and_then(|attempt| attempt.environment.clone())),
        ("limits", limits(details)),
        ("usage", last.and_then(|attempt| attempt.usage.as_ref()).map(attempt_lines)),
        ("outputs", Some(details.outputs.join(", "))),
        ("notes", Some(details.notes.join("\n"))),
    ]);
    if details.attempts.is_empty() { head } else { format!("{head}\n\n{}", format_attempts(details)) }
}

fn describe_machines(settings: &RunSettings) -> String {
    let describe = |word: &str, names: &[String]| {
        (!names.is_empty()).then(|| format!("{word} {}", tidegate_spec::compress_host_list(names)))
    };
    let distinct = settings.distinct_machines.then(|| "one for each instance".to_owned());
    let parts = [describe("only", &settings.machines), describe("not", &settings.exclude_machines), distinct];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn describe_crossing(may_cross: bool) -> String {
    if may_cross { "may cross them" } else { "never crosses them" }.to_owned()
}

fn format_attempts(details: &RunDetails) -> String {
    let of = if details.max_count() > 1 {
        let one = if details.gang.is_some() { "instance" } else { "element" };
        format!("attempts of {one} {}", ArrayIndices::of_job(&details.job).index(details.element))
    } else {
        "attempts".to_owned()
    };
    format!("{of}\n{}", attempts(&details.attempts))
}

/// Describes whether the run's CPU and memory limits are enforced. Returns `None` if the run has no such limits or no
/// attempt has reported on them. `tidegate doctor` and the JSON output give the mechanism and the reasons.
fn limits(details: &RunDetails) -> Option<String> {
    let has_limits = ["cpus", "memory"]
        .iter()
        .any(|key| !details.job["resources"][key].is_null() || details.defaults.contains_key(*key));
    let sentence = details.attempts.last()?.confinement.as_ref().filter(|_| has_limits)?;
    sentence.trim_start_matches("limits of ").split(" (").next().map(str::to_owned)
}

/// Formats the inputs of a pipeline, one per line, each with its value or address.
fn inputs(job: &Value) -> String {
    let line = |(name, input): (&String, &Value)| {
        let value = literal(input).or_else(|| literal(&input["path"])).unwrap_or_default();
        one_line(&format!("{name}={value}")).into_owned()
    };
    job["inputs"].as_object().into_iter().flatten().map(line).collect::<Vec<_>>().join("\n")
}

fn tags(details: &RunDetails) -> String {
    let tags: Vec<String> = details
        .tags
        .iter()
        .map(|(key, value)| value.as_ref().map_or_else(|| key.clone(), |value| format!("{key}={value}")))
        .map(|tag| one_line(&tag).into_owned())
        .collect();
    tags.join(", ")
}

/// Returns the time limit of each attempt in seconds, or `None` if there is no limit.
pub(crate) fn time_limit(details: &RunDetails) -> Option<f64> {
    let submitted = details.job.pointer("/limits/timeout").and_then(Value::as_f64);
    details.settings.timeout.map(|limit| limit as f64).or(submitted).filter(|limit| *limit > 0.0)
}

/// Returns the expected run time in seconds, or `None` if none was set. In that case the server plans with the time
/// limit, which is not shown as an expectation.
fn expected_time(details: &RunDetails) -> Option<f64> {
    let is_given = details.job.pointer("/tidegate/expected_time").is_some();
    // An expected time that differs from the time limit must have been set after submission.
    details.expected_seconds.filter(|time| is_given || time_limit(details) != Some(*time))
}

/// Returns `command` with the values of the job's inputs substituted. References that only a node can resolve, such as
/// the path of a file, are left unchanged.
fn with_inputs(command: &str, name: &str, job: &Value) -> String {
    let value = |reference: &CommandReference| {
        let known = match reference {
            // Return `None` if the job has no such input, which drops the optional part of the command.
            CommandReference::Input(name) => literal(job.get("inputs")?.get(name)?),
            CommandReference::Output(_) => None,
            CommandReference::Name => Some(name.to_owned()),
        };
        known.or_else(|| Some(format!("${{{{{reference}}}}}")))
    };
    let filled = Template::parse(command).and_then(|template| template.render(value));
    filled.unwrap_or_else(|_| command.to_owned())
}

/// Returns the text of an input that is a plain value. Returns `None` for files and folders, which have a path only on
/// their node.
fn literal(input: &Value) -> Option<String> {
    serde_json::from_value::<Literal>(input.clone()).ok().map(|literal| literal.to_text())
}

/// Formats how many of the run's children have ended. Returns `None` for a sweep, whose table already counts its
/// trials.
fn of_children(details: &RunDetails) -> Option<String> {
    tree::progress(&details.summary).filter(|_| !PipelineDocument::is_sweep(&details.job))
}

fn progress(progress: &ProgressView) -> String {
    let done = format!("{:.0}%", progress.done * 100.0);
    if progress.message.is_empty() { done } else { format!("{done}: {}", one_line(&progress.message)) }
}

/// Describes until when the run and its outputs are kept. Before the run ends, this is known only if `run keep` has set
/// a date; otherwise returns `None`.
fn describe_retention(settings: &RunSettings) -> Option<String> {
    let until = settings.removed_after.as_ref().or(settings.keep_until.as_ref())?;
    let run = if until.is_for_ever() { "forever".to_owned() } else { format!("until {}", until.0) };
    Some(match &settings.outputs_removed_after {
        Some(outputs) => format!("{run}, its outputs until {}", outputs.0),
        None => run,
    })
}

/// Describes how often the run was interrupted by evictions, preemptions, resizes and yields, if it ever was.
fn interruptions(details: &RunDetails) -> Option<String> {
    let times = |times: u16| if times == 1 { "once".to_owned() } else { format!("{times} times") };
    let mut parts = Vec::new();
    if details.evictions > 0 {
        parts.push(format!("{} by eviction of its node", times(details.evictions)));
    }
    if details.preemptions > 0 {
        parts.push(format!("{} by preemption for another run", times(details.preemptions)));
    }
    let causes =
        details.attempts.iter().filter_map(|attempt| requeue_reason::cause(attempt.result.as_deref()?));
    if let Ok(resizes @ 1..) = u16::try_from(causes.clone().filter(|cause| cause.is_resize()).count()) {
        parts.push(format!("{} by a resize", times(resizes)));
    }
    if let Ok(moves @ 1..) = u16::try_from(causes.filter(|cause| *cause == StopCause::Economizing).count()) {
        parts.push(format!("{} by a move to a cheaper VM, just after a save", times(moves)));
    }
    if details.unconfirmed_yields > 0 {
        let count = times(details.unconfirmed_yields);
        parts.push(format!("{count} by a yield or move, counted as preemption until its logged steps go on"));
    }
    (!parts.is_empty()).then(|| parts.join("\n"))
}

fn band(band: BandName) -> &'static str {
    match band {
        BandName::Low => "low",
        BandName::Medium => "medium",
        BandName::High => "high",
    }
}

/// Formats a dependency on another run: the required outcome, and how that run ended if it has.
fn after(after: &AfterView) -> String {
    let must = match after.on {
        DependsOnName::Completed => "must complete",
        DependsOnName::Failed => "must fail or be canceled",
        DependsOnName::Ended => "must end",
    };
    match after.ended {
        None => format!("{} {must}: waiting", after.run),
        Some(state) => format!("{} {must}: {state}", after.run),
    }
}

fn attempts(attempts: &[AttemptView]) -> String {
    let row = |attempt: &AttemptView| {
        [
            attempt.attempt.to_string(),
            attempt.instances.map_or_else(|| "-".to_owned(), |instances| instances.to_string()),
            attempt.node.clone(),
            attempt.state.to_string(),
            attempt.started_at.as_ref().map_or_else(|| "-".to_owned(), |at| at.0.clone()),
            attempt
                .started_at
                .as_ref()
                .map_or_else(|| "-".to_owned(), |at| between(Some(at), attempt.ended_at.as_ref())),
            attempt.cpu_seconds.map_or_else(|| "-".to_owned(), span),
            attempt.max_rss_mib.map_or_else(|| "-".to_owned(), |rss| mib(rss.ceil() as u64)),
            attempt.stop_reason.clone().or_else(|| attempt.result.clone()).unwrap_or_else(|| "-".to_owned()),
        ]
    };
    table_without_empty(
        ["ATTEMPT", "INSTANCES", "NODE", "STATE", "STARTED", "DURATION", "CPU", "MEMORY", "RESULT"],
        attempts.iter().map(row).collect(),
        &["INSTANCES"],
    )
}

fn need(need: &NeedView, job: &Value) -> String {
    if need.whole_node {
        return "a whole node".to_owned();
    }
    let names_amounts = ["cpus", "memory", "gpus"].iter().any(|key| !job["resources"][key].is_null());
    if !names_amounts {
        return "a share of the machine".to_owned();
    }
    let memory = if need.memory_mib == 0 { "no memory limit".to_owned() } else { mib(need.memory_mib) };
    let gpus = if need.gpus > 0.0 { format!(", {} GPU", need.gpus) } else { String::new() };
    let vcpu = if need.vcpu == 0 { "no vCPU reserved".to_owned() } else { format!("{} vCPU", need.vcpu) };
    format!("{vcpu}, {memory}{gpus}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn shown_command_has_literal_inputs_substituted() {
        let job =
            json!({"inputs": {"rate": 0.1, "data": {"type": "uri_folder", "path": "azureml:flowers:1"}}});
        let command = "train ${{inputs.data}} --rate ${{inputs.rate}} $[[--seed ${{inputs.seed}}]] > ${{outputs.model}}";
        assert_eq!(
            with_inputs(command, "one", &job),
            "train ${{inputs.data}} --rate 0.1  > ${{outputs.model}}"
        );
        assert_eq!(with_inputs("echo ${{name}} ${{", "one", &job), "echo ${{name}} ${{", "left as it is");
    }

    #[test]
    fn run_details_are_rendered() {
        let mut details = json!({
            "name": "one", "workspace": "default", "experiment": "mnist", "pool": "small", "state": "Failed", "count": 1,
            "elements": {"queued": 0, "running": 0, "completed": 0, "failed": 1, "canceled": 0},
            "submitted_at": "2030-01-01T00:00:00.000Z", "started_at": "2030-01-01T00:00:01.500Z",
            "ended_at": "2030-01-01T00:01:31.500Z", "exit_code": 7, "result": "exit code 7",
            "tags": {"team": "vision", "bare": null}, "properties": {}, "priority": 50, "band": "medium",
            "need": {"whole_node": false, "vcpu": 2, "memory_mib": 4096, "gpus": 0.0}, "retries": 1,
            "grace_seconds": 30.0, "job": {"command": "python train.py\n", "resources": {"cpus": 2}},
            "element": 0, "outputs": ["default"],
            "notes": ["environment x is not mapped", "the log was cut"],
            "attempts": [
                {"attempt": 1, "fence": "f3.0", "node": "n1", "state": "Failed", "result": "exit code 7", "exit_code": 7,
                 "started_at": "2030-01-01T00:00:01.500Z", "ended_at": "2030-01-01T00:00:02.000Z", "cpu_seconds": 0.25,
                 "max_rss_mib": 12.5, "environment": "the host's own programs", "confinement": "CPU and memory"},
                {"attempt": 2, "fence": "f9.0", "node": "n2", "state": "Failed"},
            ],
        });
        details["team"] = json!("nlp");
        details["max_concurrent"] = json!(4);
        details["after"] = json!([{"run": "clean", "on": "completed", "ended": "Completed"}, {"run": "other", "on": "failed"}]);
        let details: RunDetails = serde_json::from_value(details).unwrap();
        insta::assert_snapshot!(page(&details, None));
    }

    #[test]
    fn time_limit_is_not_shown_as_the_expected_time() {
        let times = |job: Value| {
            let mut run = json!({
                "name": "a", "workspace": "w", "experiment": "e", "pool": "p", "state": "Queued", "count": 1,
                "elements": {"queued": 1, "running": 0, "completed": 0, "failed": 0, "canceled": 0}, "tags": {},
                "properties": {}, "priority": 50, "band": "medium", "retries": 0, "grace_seconds": 30.0, "element": 0,
                "need": {"whole_node": true, "vcpu": 0, "memory_mib": 0, "gpus": 0.0}, "outputs": [], "notes": [],
                "attempts": [], "expected_seconds": 300.0,
            });
            run["job"] = job;
            let run: RunDetails = serde_json::from_value(run).unwrap();
            (expected_time(&run), time_limit(&run))
        };
        assert_eq!(times(json!({"limits": {"timeout": 300}})), (None, Some(300.0)));
        let both = json!({"limits": {"timeout": 600}, "tidegate": {"expected_time": 300}});
        assert_eq!(times(both), (Some(300.0), Some(600.0)));
    }

    #[test]
    fn gang_run_details_are_rendered() {
        let details = json!({
            "name": "three", "workspace": "default", "experiment": "mnist", "pool": "cheap", "state": "Running", "count": 3,
            "elements": {"queued": 0, "running": 3, "completed": 0, "failed": 0, "canceled": 0},
            "progress": {"done": 0.4, "message": "epoch 4 of 10"}, "tags": {}, "properties": {}, "priority": 75,
            "band": "high", "gang": "preferred", "expected_seconds": 5400.0, "protected": true, "dedicated_after": 3,
            "evictions": 2, "preemptions": 1, "need": {"whole_node": false, "vcpu": 2, "memory_mib": 0, "gpus": 0.5},
            "retries": 0, "grace_seconds": 30.0, "job": {"command": "python train.py", "resources": {"cpus": 2}}, "element": 1, "outputs": [],
            "notes": ["it waits for pool other since 2030-01-01T00:00:00.000Z"],
            "attempts": [{"attempt": 4, "fence": "f9.1", "node": "n2", "state": "Running"}],
        });
        let details: RunDetails = serde_json::from_value(details).unwrap();
        insta::assert_snapshot!(page(&details, None));
    }

    #[test]
    fn run_details_show_the_retention_date() {
        let kept_text = |settings| describe_retention(&serde_json::from_value(settings).unwrap());
        let default = "2030-01-31T00:00:00.000Z";
        let later = "2031-01-01T00:00:00.000Z";
        assert_eq!(kept_text(json!({})), None, "the run has not ended");
        assert_eq!(kept_text(json!({"keep_until": later})), Some(format!("until {later}")));
        assert_eq!(kept_text(json!({"removed_after": default})), Some(format!("until {default}")));
        let both = json!({"removed_after": later, "outputs_removed_after": default});
        assert_eq!(kept_text(both), Some(format!("until {later}, its outputs until {default}")));
        let for_ever = json!({"removed_after": "9999-12-31T23:59:59.999Z"});
        assert_eq!(kept_text(for_ever).as_deref(), Some("forever"));
    }
}
