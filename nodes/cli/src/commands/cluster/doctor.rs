//! `tidegate doctor` asks each controller what it observes, and prints what is wrong.

mod checks;

use crate::error::CliError;
use crate::output::OutputFormat;
use checks::{CHECKS, ControllerAnswer, DoctorFinding, Severity};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tidegate_api::{ControllerRole, Page, VitalsView};
use tidegate_client::Client;

pub(crate) const HELP: &str = "\
It changes nothing, works without a leader, and needs the role `reader` for the whole cluster.
The exit code is 1 if a check fails; warnings alone give 0.";

/// A controller waits for its leader for one second.
const PATIENCE: Duration = Duration::from_secs(8);

pub(crate) fn run(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let first = client.clone().without_retries().vitals()?;
    let findings = Page::whole(checks::check(&ask_all(client, first)));
    format.print(&findings, |findings| text(&findings.items))?;
    let has_failed = findings.items.iter().any(|finding| finding.result == Severity::Failed);
    if has_failed { Err(CliError::Command(1)) } else { Ok(()) }
}

/// The first answer, and those of the other controllers. Clocks are made comparable: each is as at the first answer.
fn ask_all(client: &Client, first: VitalsView) -> Vec<ControllerAnswer> {
    let began = Instant::now();
    let others = first
        .controllers
        .iter()
        .filter(|other| other.id != first.controller && other.role != ControllerRole::Leaving);
    let asked = others.map(|other| {
        let (sender, answer) = mpsc::channel();
        // The token goes without TLS only where it did so already.
        let is_safe = other.http.starts_with("https://")
            || client.servers().iter().all(|url| url.starts_with("http://"));
        let client = client.at(&other.http).ok().filter(|_| is_safe);
        std::thread::spawn(move || {
            let mut vitals = client?.vitals();
            vitals.iter_mut().for_each(|vitals| vitals.clock -= began.elapsed().as_secs() as i64);
            sender.send(vitals).ok()
        });
        (other.id, answer)
    });
    let others: Vec<_> = asked.collect();
    let answer = |(id, answer): (u64, mpsc::Receiver<_>)| match answer
        .recv_timeout(PATIENCE.saturating_sub(began.elapsed()))
    {
        Ok(Ok(vitals)) => ControllerAnswer::Given(Box::new(vitals)),
        Ok(Err(tidegate_client::ClientError::Refused(problem))) => {
            ControllerAnswer::Missing(id, problem.detail)
        }
        Ok(Err(_)) | Err(_) => ControllerAnswer::Missing(id, "no answer".to_owned()),
    };
    [ControllerAnswer::Given(Box::new(first))].into_iter().chain(others.into_iter().map(answer)).collect()
}

fn text(findings: &[DoctorFinding]) -> String {
    let line = |DoctorFinding { check, result, text, remedy }: &DoctorFinding| {
        let word = if *result == Severity::Failed { "failed" } else { "warning" };
        format!("{word:<8} {check:<13} {text}\n{:23}{remedy}\n", "")
    };
    let fine: Vec<&str> =
        CHECKS.into_iter().filter(|check| findings.iter().all(|finding| finding.check != *check)).collect();
    findings.iter().map(line).collect::<String>() + &format!("{:<8} {}\n", "ok", fine.join(", "))
}
