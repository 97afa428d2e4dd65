//! Assembles the summary of a run from the routes of a server before 0.6.0, which has no route for it.

use crate::commands::run::show::time_limit;
use crate::error::CliError;
use crate::failures::{SameFailures, fetch_failures, part_name};
use crate::follow::trials;
use tidegate_api::{
    FailedPart, FailureFacts, LimitRaise, LogExcerpt, RunAdvice, RunDetails, RunOutcome, RunState, StreamEnd,
    TrialState,
};
use tidegate_client::{Client, LogAttempts, RunLogReader, RunOutputStream};
use tidegate_spec::{ArrayIndices, PipelineDocument};

/// The maximum number of bytes that are kept of a log, because a progress bar can make a single line as long as the
/// whole log.
const KEPT_BYTES: usize = 64 << 10;
/// The maximum number of different results of elements that are named.
const MAX_GROUPS: usize = 5;

pub(super) fn rebuild(client: &Client, name: &str, element: Option<u32>) -> Result<RunOutcome, CliError> {
    let (run, groups) = fetch_failed_element(client, name, element)?;
    let reason = if run.attempts.is_empty() { run.notes.first() } else { None };
    let mut outcome = RunOutcome {
        name: name.to_owned(),
        state: run.summary.state,
        result: run.summary.result.as_ref().or(reason).cloned(),
        usage: None,
        best_trial: None,
        failures: groups.iter().take(MAX_GROUPS).map(|group| describe_group(client, &run, group)).collect(),
        log: None,
        advice: Vec::new(),
    };
    if run.summary.state != RunState::Failed {
        return Ok(outcome);
    }

    if run.summary.steps.is_none() {
        outcome.advice = build_advice(client, &run)?;
    }
    outcome.log = fetch_log(client, &run)?;
    if let Some(log) = &outcome.log {
        let environment =
            run.attempts.last().map(|attempt| attempt.environment.as_deref().unwrap_or_default());
        outcome.advice.extend(log.suggest_remedies(&run.job, environment));
    }
    Ok(outcome)
}

/// Fetches the failures of a run, and the details of the `chosen` element or else of the first that has failed.
fn fetch_failed_element(
    client: &Client,
    name: &str,
    chosen: Option<u32>,
) -> Result<(RunDetails, Vec<SameFailures>), CliError> {
    let run = client.run(name, None)?;
    if run.summary.count == 1 {
        return Ok((run, Vec::new()));
    }
    let groups = fetch_failures(client, name)?;
    let first = groups.first().and_then(|group| group.elements.first().copied());
    Ok((client.run(name, chosen.or(first))?, groups))
}

fn describe_group(client: &Client, run: &RunDetails, group: &SameFailures) -> FailedPart {
    let indexed = group.by_index(run);
    let names: Vec<String> = indexed.elements.iter().map(u32::to_string).collect();
    FailedPart {
        text: FailedPart::format_text(
            if run.gang.is_some() { "instance" } else { "element" },
            &group.result,
            &names,
        ),
        run: run.summary.name.clone(),
        element: group.elements.first().copied(),
        command: indexed.logs_command(&run.summary.name, part_name(run), &client.workspace_option()),
    }
}

/// Advises twice the limit that the run has exceeded. If the pool allows less, its refusal says so.
fn build_advice(client: &Client, run: &RunDetails) -> Result<Vec<RunAdvice>, CliError> {
    let summary = &run.summary;
    let double = |limit: u64| LimitRaise::To(limit.saturating_mul(2));
    let kept = client.outputs(&summary.name, Some(run.element))?.checkpoint;
    let mut facts = FailureFacts {
        name: &summary.name,
        workspace_option: &client.workspace_option(),
        pool: &summary.pool,
        job: &run.job,
        is_array: summary.count > 1 && run.gang.is_none(),
        memory: None,
        time: None,
        kept: kept.map(|kept| (kept.files, kept.bytes)),
    };
    if let Some(attempt) = run.attempts.last() {
        let peak = attempt.max_rss_mib.unwrap_or_default().ceil() as u64;
        facts.memory = attempt.exceeded_memory_mib.map(|limit| double(if limit > 0 { limit } else { peak }));
        if attempt.timed_out {
            facts.time = time_limit(run).map(|seconds| double(seconds as u64));
        }
    }
    Ok(facts.build_advice())
}

fn fetch_log(client: &Client, run: &RunDetails) -> Result<Option<LogExcerpt>, CliError> {
    let name = &run.summary.name;
    if run.summary.steps.is_some() {
        let Some(child) = find_failed_child(client, run)? else { return Ok(None) };
        return fetch_log(client, &fetch_failed_element(client, &child, None)?.0);
    }
    // The result of a failed build already has the last lines of its log.
    if run.attempts.is_empty() || run.summary.result.as_ref().is_some_and(|result| result.contains('\n')) {
        return Ok(None);
    }

    let element = (run.summary.count > 1).then_some(run.element);
    let mut streams = Vec::new();
    for (stream, label) in [(RunOutputStream::Stdout, "stdout"), (RunOutputStream::Stderr, "stderr")] {
        let mut end = Vec::new();
        let mut log = RunLogReader::new(client, (name, element), LogAttempts::Latest, stream);
        log.read_present::<CliError>(Some(StreamEnd::MAX_LINES), |_, chunk| {
            end.extend(chunk);
            end.drain(..end.len().saturating_sub(KEPT_BYTES));
            Ok(())
        })?;
        streams.extend(StreamEnd::from_text(label, &String::from_utf8_lossy(&end)));
    }

    let indices = ArrayIndices::of_job(&run.job);
    let element_name = element.map(|element| format!("{} {}", part_name(run), indices.index(element)));
    let option = element_name.as_ref().map(|name| format!(" --{name}")).unwrap_or_default();
    let command = format!("tidegate logs {name}{option}{}", client.workspace_option());
    let log = LogExcerpt { run: name.clone(), element, element_name, command, streams, error: None };
    Ok((!log.streams.is_empty()).then_some(log))
}

fn find_failed_child(client: &Client, parent: &RunDetails) -> Result<Option<String>, CliError> {
    let name = &parent.summary.name;
    if PipelineDocument::is_sweep(&parent.job) {
        return Ok(trials::in_state(client, name, TrialState::Failed, 1).pop().map(|trial| trial.name));
    }
    let mut steps = client.run_tree(name)?.into_iter();
    Ok(steps
        .find(|step| step.state == Some(RunState::Failed) && step.pool.is_some())
        .and_then(|step| step.name))
}
