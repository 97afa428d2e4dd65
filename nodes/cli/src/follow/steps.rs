//! Reports on the steps of a pipeline as they go, and prints their logs.

use crate::error::CliError;
use crate::output::note;
use crate::table::between;
use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;
use tidegate_api::{ChildView, RunState, RunStatus};
use tidegate_client::Client;

/// The pause between two looks at the steps. Each step adds a millisecond.
const PAUSE: Duration = Duration::from_millis(250);
/// At most this many logs are followed at once. The others are printed when there is room, or when their steps end.
const FOLLOWED: usize = 32;

/// Prints the log of a step, with a label, and follows it until the step ends.
pub(crate) type StepLogPrinter<'a> = &'a (dyn Fn(&ChildView, &str) -> Result<(), CliError> + Sync);

/// `false` if the request fails. The caller's next request then reports the unknown run or the silent server.
pub(crate) fn is_pipeline(client: &Client, name: &str) -> bool {
    client.clone().notifying(drop).run_status(name).is_ok_and(|status| status.is_pipeline)
}

/// What a parent and its children are called. `None` for a run that has a command of its own.
pub(crate) fn kind_and_parts(client: &Client, name: &str) -> Option<(&'static str, &'static str)> {
    is_pipeline(client, name).then(|| {
        if super::trials::is_sweep(client, name) { ("sweep", "trials") } else { ("pipeline", "steps") }
    })
}

/// The steps that have begun, each with the name of its run. Empty for a run that is no pipeline.
pub(crate) fn list_started(client: &Client, name: &str) -> Result<Vec<(String, String)>, CliError> {
    let tree = if is_pipeline(client, name) { client.run_tree(name)? } else { Vec::new() };
    Ok(tree
        .into_iter()
        .filter(|child| child.depth == 1)
        .filter_map(|child| child.step.zip(child.name))
        .collect())
}

/// What a child is called: a step of the run itself by its name in the file, any other by that of its run.
pub(crate) fn label(child: &ChildView) -> &str {
    let (first, second) =
        if child.depth == 1 { (&child.step, &child.name) } else { (&child.name, &child.step) };
    first.as_ref().or(second.as_ref()).map_or("", String::as_str)
}

/// Says at which attempt a child has completed, unless that was its first.
pub(crate) fn late_attempt(child: &ChildView) -> Option<String> {
    child.completed_at_attempt.map(|attempt| format!("at attempt {attempt}"))
}

/// Waits until a pipeline has ended, and says when each step starts and ends.
pub(crate) fn wait(
    client: &Client,
    name: &str,
    logs: Option<StepLogPrinter<'_>>,
) -> Result<RunStatus, CliError> {
    // The waiting thread is not joined, so that an error in printing ends the command.
    let (sender, ended) = mpsc::channel();
    let waiter = client.clone();
    let run = name.to_owned();
    std::thread::spawn(move || sender.send(super::wait(&waiter, &run)));
    let quiet = client.clone().without_retries().notifying(drop);
    std::thread::scope(|scope| {
        let mut steps = FollowedSteps { logs, scope, states: HashMap::new(), following: HashMap::new() };
        loop {
            // The thread that waits reports a server that does not answer.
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

/// The stream of a submission has only the logs of the steps that ran.
pub(crate) fn note_reused_logs(client: &Client, name: &str) -> Result<(), CliError> {
    if client.run_tree(name)?.iter().any(|step| step.reused_from.is_some()) {
        let workspace = client.workspace_option();
        note(format_args!("`tidegate run logs {name}{workspace}` also prints the logs of reused steps"));
    }
    Ok(())
}

struct FollowedSteps<'scope, 'env> {
    logs: Option<StepLogPrinter<'env>>,
    scope: &'scope Scope<'scope, 'env>,
    /// By run: the state that was reported last.
    states: HashMap<String, RunState>,
    following: HashMap<String, ScopedJoinHandle<'scope, Result<(), CliError>>>,
}

impl FollowedSteps<'_, '_> {
    /// A step comes after those that it needs, so their logs are complete before its own begins.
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
                // Files that were not kept are missing in the next step.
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

/// With a client, a failure names the command that prints its log.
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
