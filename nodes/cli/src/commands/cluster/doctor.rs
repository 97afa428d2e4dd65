//! `tidegate doctor` requests the vitals of every controller, and prints the problems that it finds.

mod cgroups;
mod checks;
mod clocks;
mod damage;
mod fitness;
mod gpus;
mod ignored_quota;
mod notebooks;
mod notifications;
mod reconcilers;

use crate::error::CliError;
use crate::output::OutputFormat;
use crate::table::size;
use checks::{ControllerResponse, DoctorFinding, DoctorReport, Severity};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tidegate_api::{ControllerRole, ControllerView, VitalsView, WorkspaceView};
use tidegate_client::{Client, ClientError};

/// The timeout for the responses of the other controllers. A controller without a leader needs at least a second to
/// respond.
const VITALS_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) fn run(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let first = client.clone().without_retries().vitals()?;
    let ignored: Vec<_> = first.quotas.iter().filter_map(ignored_quota::report_ignored).collect();
    let responses = fetch_all_vitals(client, first);
    let mut report = checks::check(&responses);
    report.items.extend(ignored);
    let has_failed = report.items.iter().any(|finding| finding.result == Severity::Failed);
    // Listing workspaces needs a leader. Skip it after a failed check, which already reports a missing leader.
    if !has_failed {
        match client.clone().without_retries().workspaces() {
            Ok(workspaces) => report.items.extend(workspaces.items.iter().filter_map(full_workspace)),
            Err(error) => report.items.push(unchecked_storage(&error)),
        }
        notebooks::check(client, &responses, &mut report);
    }
    format.print(&report, text)?;
    if has_failed { Err(CliError::Command(1)) } else { Ok(()) }
}

fn unchecked_storage(error: &ClientError) -> DoctorFinding {
    DoctorFinding {
        check: "workspaces",
        result: Severity::Warning,
        text: format!("storage limits were not checked, because the workspaces cannot be listed: {error}"),
        remedy: "run `tidegate doctor` again".to_owned(),
    }
}

fn full_workspace(workspace: &WorkspaceView) -> Option<DoctorFinding> {
    let limit = workspace.max_storage_bytes?;
    let stored = workspace.storage_bytes.filter(|stored| *stored >= limit)?;
    let name = &workspace.name;
    Some(DoctorFinding {
        check: "workspaces",
        result: Severity::Warning,
        text: format!(
            "workspace {name} stores {} with a limit of {}, so it takes no new runs",
            size(stored),
            size(limit)
        ),
        remedy: format!(
            "see `tidegate usage --storage`, or run `tidegate workspace set {name} --max-storage SIZE`"
        ),
    })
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
        Err(ClientError::Refused(problem)) if problem.word() == "not-found" => {
            ControllerResponse::Older(other.id)
        }
        Err(error) => missing(error.to_string()),
    }
}

fn text(report: &DoctorReport) -> String {
    let line = |DoctorFinding { check, result, text, remedy }: &DoctorFinding| {
        let label = if *result == Severity::Failed { "failed" } else { "warning" };
        format!("{label:<8} {check:<13} {text}\n{:23}{remedy}\n", "")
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
