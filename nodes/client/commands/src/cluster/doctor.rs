//! `tidegate doctor` requests the vitals of every controller, and prints the problems that it finds.

mod notebooks;
mod past;
#[cfg(test)]
mod tests;

use clap::Args;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tidegate_api::{
    ConditionView, ControllerResponse, ControllerRole, ControllerView, Diagnosis, MachineGrouping, Severity,
    VitalsView, WorkspaceView, diagnose, report_full_workspace,
};
use tidegate_client::{Client, ClientError};
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;

/// The timeout for the responses of the other controllers. A controller without a leader needs at least a second to
/// respond.
const VITALS_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// List what was wrong within this time, such as `12h` or `7d`, instead of what is wrong now
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    since: Option<Duration>,
}

impl DoctorArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let first = client.clone().without_retries().vitals()?;
        let responses = fetch_all_vitals(client, first);
        match self.since {
            Some(since) => past::list(format, client, &responses, since),
            None => examine(format, client, &responses),
        }
    }
}

fn examine(format: OutputFormat, client: &Client, responses: &[ControllerResponse]) -> Result<(), CliError> {
    let mut report = diagnose(responses, MachineGrouping::ByCause);
    let has_failed = report.items.iter().any(|finding| finding.result == Severity::Failed);
    // Listing workspaces needs a leader. Skip it after a failed check, which already reports a missing leader.
    if !has_failed {
        match client.clone().without_retries().workspaces() {
            Ok(workspaces) => report.items.extend(workspaces.items.iter().filter_map(full_workspace)),
            Err(error) => report.items.push(unchecked_storage(&error)),
        }
        notebooks::check(responses, &mut report);
    }
    if let Some(ControllerResponse::Given(vitals)) = responses.first() {
        report.items.extend(vitals.changed_defaults.iter().cloned());
    }
    format.print(&report, text)?;
    if has_failed { Err(CliError::Command(1)) } else { Ok(()) }
}

fn unchecked_storage(error: &ClientError) -> ConditionView {
    let text = format!("storage limits were not checked, because the workspaces cannot be listed: {error}");
    ConditionView::new(
        "workspaces.unchecked",
        "cluster",
        Severity::Warning,
        text,
        "run `tidegate doctor` again",
    )
}

fn full_workspace(workspace: &WorkspaceView) -> Option<ConditionView> {
    report_full_workspace(&workspace.name, workspace.storage_bytes?, workspace.max_storage_bytes?)
}

/// Fetches the vitals of the other controllers in parallel, and returns them together with `first`. Each clock reading
/// is adjusted to the time of the first response, so that the clocks can be compared.
fn fetch_all_vitals(client: &Client, first: VitalsView) -> Vec<ControllerResponse> {
    let started_at = Instant::now();
    let others = first
        .controllers
        .iter()
        .filter(|other| other.id != first.controller && other.role != ControllerRole::Leaving);
    let pending = others.map(|other| {
        let (sender, receiver) = mpsc::channel();
        let client = client.clone();
        let other = other.clone();
        let id = other.id;
        // Ignore a send error: the receiver is dropped if the response arrives after the timeout.
        std::thread::spawn(move || drop(sender.send(fetch_vitals(&client, &other, started_at))));
        (id, receiver)
    });
    let responses = pending.collect::<Vec<_>>().into_iter().map(|(id, receiver)| {
        let response = receiver.recv_timeout(VITALS_TIMEOUT.saturating_sub(started_at.elapsed()));
        response.unwrap_or_else(|_| ControllerResponse::Missing(id, "no answer".to_owned()))
    });
    [ControllerResponse::Given(Box::new(first))].into_iter().chain(responses).collect()
}

fn fetch_vitals(client: &Client, other: &ControllerView, started_at: Instant) -> ControllerResponse {
    let missing = |why: String| ControllerResponse::Missing(other.id, why);
    if !other.http.starts_with("https://") && client.servers().iter().any(|url| url.starts_with("https://")) {
        return missing("it has no TLS, so it is not sent the token".to_owned());
    }
    match client.at(&other.http).and_then(|client| client.vitals()) {
        Ok(vitals) if vitals.controller != other.id => {
            missing(format!("c{} answers there", vitals.controller))
        }
        Ok(vitals) => {
            let clock = vitals.clock - started_at.elapsed().as_secs() as i64;
            ControllerResponse::Given(Box::new(VitalsView { clock, ..vitals }))
        }
        Err(ClientError::Unreachable { .. }) => missing("no answer".to_owned()),
        Err(error) => missing(error.to_string()),
    }
}

fn text(report: &Diagnosis) -> String {
    let line = |ConditionView { check, result, text, remedy, .. }: &ConditionView| {
        format!("{result:<8} {check:<13} {text}\n{:23}{remedy}\n", "")
    };
    let rest = [("ok", &report.passed), ("unknown", &report.unknown)]
        .into_iter()
        .filter(|(_, checks)| !checks.is_empty());
    report
        .items
        .iter()
        .map(line)
        .chain(rest.map(|(label, checks)| format!("{label:<8} {}\n", checks.join(", "))))
        .collect()
}
