//! `tidegate run wait` waits for the end of runs.

use anyhow::anyhow;
use clap::Args;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tidegate_api::{Page, RunStatus};
use tidegate_client::Client;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::follow;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_spec::PipelineDocument;

/// How long the server may take beyond the timeout to say what state the runs are in.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct RunWaitArgs {
    /// Names of the runs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Exit with 124 if a run has not ended after this time, such as `90s` or `2h`; the runs continue
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    timeout: Option<Duration>,
}

/// A run for which this command has stopped waiting.
struct AwaitedRun {
    status: RunStatus,
    /// Whether the log of a failure was printed during the wait, as it is for a sweep.
    has_printed_log: bool,
}

impl RunWaitArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let deadline = self.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let last_moment = deadline.and_then(|deadline| deadline.checked_add(RESPONSE_TIMEOUT));
        let unanswered =
            || CliError::TimedOut("the timeout has passed, and the server has not answered".to_owned());

        let typed = self.names.clone();
        let names = call_until(last_moment, client, move |client| resolve_names(client, typed))?;
        let names = names.ok_or_else(unanswered)?;

        let mut runs = Vec::new();
        for name in names.clone() {
            match call_until(deadline, client, move |client| wait_for_end(client, &name))? {
                Some(run) => runs.push(run),
                None => break,
            }
        }
        if runs.len() < names.len() {
            let others = names[runs.len()..].to_vec();
            let others = call_until(last_moment, client, move |client| fetch_states(client, &others))?;
            runs.extend(others.ok_or_else(unanswered)?);
        }

        match &runs[..] {
            [run] => format.print(&run.status, |_| String::new())?,
            several => {
                let statuses: Vec<&RunStatus> = several.iter().map(|run| &run.status).collect();
                format.print(&Page::whole(statuses), |_| String::new())?;
            }
        }
        conclude(client, &runs, self.timeout.unwrap_or_default())
    }
}

/// Returns the result of `call`, or `None` if `deadline` comes first. A request cannot be interrupted, so the call then
/// continues on its thread until the process exits.
fn call_until<T: Send + 'static>(
    deadline: Option<Instant>,
    client: &Client,
    call: impl FnOnce(&Client) -> Result<T, CliError> + Send + 'static,
) -> Result<Option<T>, CliError> {
    let Some(deadline) = deadline else { return call(client).map(Some) };
    let (sender, receiver) = mpsc::channel();
    let client = client.clone();
    // The receiver is gone after the deadline.
    std::thread::spawn(move || drop(sender.send(call(&client))));
    match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        Ok(result) => result.map(Some),
        Err(RecvTimeoutError::Timeout) => Ok(None),
        Err(RecvTimeoutError::Disconnected) => Err(anyhow!("the thread that waits has panicked").into()),
    }
}

fn resolve_names(client: &Client, mut names: Vec<String>) -> Result<Vec<String>, CliError> {
    for name in &mut names {
        resolve_name(client, name, NameUse::Read)?;
    }
    // Report a misspelt name now, and not when the runs before it have ended.
    let quiet = client.clone().without_retries().notifying(drop);
    for name in names.iter().skip(1) {
        if let Err(error) = quiet.run_status(name)
            && !error.is_transient()
        {
            return Err(error.into());
        }
    }
    Ok(names)
}

fn wait_for_end(client: &Client, name: &str) -> Result<AwaitedRun, CliError> {
    // Ignore errors: the wait below reports an unknown run or an unreachable server.
    let run = client.clone().notifying(drop).run(name, None).ok();
    if run.as_ref().is_some_and(|run| run.summary.held && !run.summary.state.is_over()) {
        let workspace = client.workspace_option();
        note(format_args!("run {name} is held until `tidegate run release {name}{workspace}`"));
    }
    let is_sweep = run.is_some_and(|run| PipelineDocument::is_sweep(&run.job));
    let status = if is_sweep {
        follow::trials::wait(client, name)?
    } else if follow::steps::is_pipeline(client, name) {
        follow::steps::wait(client, name, None)?
    } else {
        follow::wait(client, name)?
    };
    Ok(AwaitedRun { status, has_printed_log: is_sweep })
}

fn fetch_states(client: &Client, names: &[String]) -> Result<Vec<AwaitedRun>, CliError> {
    let mut runs = Vec::new();
    for name in names {
        runs.push(AwaitedRun { status: client.run_status(name)?, has_printed_log: false });
    }
    Ok(runs)
}

/// Reports how each run has ended. A timeout decides the exit code before a failure, and a failure before a cancellation.
fn conclude(client: &Client, runs: &[AwaitedRun], timeout: Duration) -> Result<(), CliError> {
    let mut result = Ok(());
    let mut open = Vec::new();
    for AwaitedRun { status, has_printed_log } in runs {
        if !status.state.is_over() {
            open.push(status);
        } else if let Err(error) = follow::conclude(client, status, !has_printed_log)
            && !matches!(result, Err(CliError::RunFailed))
        {
            result = Err(error);
        }
    }
    if open.is_empty() {
        return result;
    }

    let states: Vec<String> = open.iter().map(|run| format!("{} is {}", run.name, run.state)).collect();
    let names: Vec<&str> = open.iter().map(|run| run.name.as_str()).collect();
    Err(CliError::TimedOut(format!(
        "the timeout has passed, and {}; to go on waiting, use `tidegate wait {} --timeout {}s{}`",
        states.join(", "),
        names.join(" "),
        timeout.as_secs().max(1),
        client.workspace_option()
    )))
}
