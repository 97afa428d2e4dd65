//! Reports the progress of a pipeline's steps, and prints their logs.

use crate::error::CliError;
use crate::output::note;
use crate::table::between;
use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;
use tidegate_api::{ChildView, RunState, RunStatus};
use tidegate_client::Client;

/// The base interval between polls of the steps. Each step adds a millisecond.
const PAUSE: Duration = Duration::from_millis(250);
/// The maximum number of logs that are followed at once. The others are printed when a slot is free, or when their
/// steps end.
const FOLLOWED: usize = 32;

/// A callback that prints the log of a step with a label, and follows it until the step ends.
pub type StepLogPrinter<'a> = &'a (dyn Fn(&ChildView, &str) -> Result<(), CliError> + Sync);

/// Returns `true` if the run `name` is a pipeline or a sweep. Returns `false` if the request fails, in which case the
/// caller's next request reports the unknown run or the unresponsive server.
pub fn is_pipeline(client: &Client, name: &str) -> bool {
    client.clone().notifying(drop).run_status(name).is_ok_and(|status| status.is_pipeline)
}

/// Returns the nouns for the run `name` and its children, such as `("pipeline", "steps")`. Returns `None` for a run
/// that has a command of its own.
pub fn kind_and_parts(client: &Client, name: &str) -> Option<(&'static str, &'static str)> {
    is_pipeline(client, name).then(|| {
        if super::trials::is_sweep(client, name) { ("sweep", "trials") } else { ("pipeline", "steps") }
    })
}

/// Returns the name and the run name of each step that has started. The list is empty if the run is not a pipeline.
pub fn list_started(client: &Client, name: &str) -> Result<Vec<(String, String)>, CliError> {
    let tree = if is_pipeline(client, name) { client.run_tree(name)? } else { Vec::new() };
    Ok(tree
        .into_iter()
        .filter(|child| child.depth == 1)
        .filter_map(|child| child.step.zip(child.name))
        .collect())
}

/// Returns the name to display for `child`: its step name in the file if it is a direct step, and otherwise the name of
/// its run.
pub fn label(child: &ChildView) -> &str {
    let (first, second) =
        if child.depth == 1 { (&child.step, &child.name) } else { (&child.name, &child.step) };
    first.as_ref().or(second.as_ref()).map_or("", String::as_str)
}

/// Returns text such as `at attempt 2` for a child that completed, or `None` if it needed only one attempt.
pub fn late_attempt(child: &ChildView) -> Option<String> {
    child.completed_at_attempt.map(|attempt| format!("at attempt {attempt}"))
}

/// Waits until a pipeline has ended, and prints a note when each step starts and ends.
pub fn wait(client: &Client, name: &str, logs: Option<StepLogPrinter<'_>>) -> Result<RunStatus, CliError> {
    // Do not join the waiting thread, so that a print error ends the command immediately.
    let (sender, ended) = mpsc::channel();
    let waiter = client.clone();
    let run = name.to_owned();
    std::thread::spawn(move || sender.send(super::wait(&waiter, &run)));
    let quiet = client.clone().without_retries().notifying(drop);
    std::thread::scope(|scope| {
        let mut steps = FollowedSteps { logs, scope, states: HashMap::new(), following: HashMap::new() };
        loop {
            // Ignore errors: the waiting thread reports an unreachable server.
            let tree = quiet.run_tree(name).unwrap_or_default();
            steps.report(client, &tree)?;
            match ended.recv_timeout(PAUSE + Duration::from_millis(tree.len() as u64)) {
                Err(RecvTimeoutError::Timeout) => {}
                status => {
                    let status = status.map_err(anyhow::Error::from)??;
                    return steps.report(client, &client.run_tree(name)?).map(|()| status);
                }
            }
        }
    })
}

/// Prints how to get the logs of reused steps, if there are any. The stream of a submission contains only the logs of
/// the steps that ran.
pub fn note_reused_logs(client: &Client, name: &str) -> Result<(), CliError> {
    if client.run_tree(name)?.iter().any(|step| step.reused_from.is_some()) {
        let workspace = client.workspace_option();
        note(format_args!("`tidegate run logs {name}{workspace}` also prints the logs of reused steps"));
    }
    Ok(())
}

struct FollowedSteps<'scope, 'env> {
    logs: Option<StepLogPrinter<'env>>,
    scope: &'scope Scope<'scope, 'env>,
    /// The last reported state of each run, keyed by run name.
    states: HashMap<String, RunState>,
    following: HashMap<String, ScopedJoinHandle<'scope, Result<(), CliError>>>,
}

impl FollowedSteps<'_, '_> {
    /// Reports the state changes of the steps in `tree`, and prints their logs. A step comes after the steps that it
    /// depends on, so their logs are complete before its own starts.
    fn report(&mut self, client: &Client, tree: &[ChildView]) -> Result<(), CliError> {
        for child in tree {
            let (Some(run), Some(state)) = (&child.name, child.state) else { continue };
            let kind = if child.depth == 1 { "step" } else { "run" };
            let label = label(child);
            let logs = self.logs.filter(|_| child.pool.is_some() || child.reused_from.is_some());
            if state.is_over() && self.states.insert(run.clone(), state) != Some(state) {
                match self.following.remove(run) {
                    Some(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
                    None => logs.map_or(Ok(()), |print| print(child, label))?,
                }
                note(format_args!(
                    "{kind} {label} {}",
                    describe_ending(child, state, self.logs.is_none().then_some(client))
                ));
                // Print the step's notes, which mention files that were not kept and will be missing in the next step.
                let status = child.pool.as_ref().and_then(|_| client.run_status(run).ok());
                status
                    .iter()
                    .flat_map(|status| &status.notes)
                    .for_each(|text| note(format_args!("{kind} {label}: {text}")));
            } else if !state.is_over() && state != RunState::Queued {
                if self.states.insert(run.clone(), RunState::Running) != Some(RunState::Running) {
                    note(format_args!("{kind} {label} started"));
                }
                if let Some(print) = logs.filter(|_| self.following.len() < FOLLOWED) {
                    let child = child.clone();
                    let label = label.to_owned();
                    let follow = || self.scope.spawn(move || print(&child, &label));
                    self.following.entry(run.clone()).or_insert_with(follow);
                }
            }
        }
        Ok(())
    }
}

/// Describes how `child` ended. If `client` is given, the description of a failure includes the command that prints the
/// log.
fn describe_ending(child: &ChildView, state: RunState, client: Option<&Client>) -> String {
    if let Some(run) = &child.reused_from {
        return format!("reused from run {run}");
    }
    let took = child.started_at.as_ref().filter(|_| child.pool.is_some());
    let took = took.map(|from| format!(" after {}", between(Some(from), child.ended_at.as_ref())));
    let why = match state {
        RunState::Completed => child.not_reused.as_ref().map(|why| format!(" (not reused: {why})")),
        _ => child.result.as_ref().map(|result| format!(" ({result})")),
    };
    let log = client.zip(child.name.as_ref()).filter(|_| state == RunState::Failed && child.pool.is_some());
    let log =
        log.map(|(client, run)| format!("; see `tidegate run logs {run}{}`", client.workspace_option()));
    let attempt = late_attempt(child).map(|attempt| format!(" {attempt}"));
    [Some(state.to_string()), attempt, took, why, log].into_iter().flatten().collect()
}
