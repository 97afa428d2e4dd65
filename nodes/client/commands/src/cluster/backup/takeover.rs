//! Lets a restored cluster take over, and reports what that has done.

use std::time::Duration;
use tidegate_api::{TakeoverEffect, TakeoverReport, TakeoverRun};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;

/// How long the report must stay the same before it is printed, and how often that is waited for.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const MAX_WAITS: usize = 20;

pub(super) fn take_over(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    if !client.status()?.standby {
        note(format_args!(
            "nothing to do: the cluster at {} uses its workers and VMs already",
            client.server()
        ));
        return Ok(());
    }
    client.take_over()?;
    note(
        "the cluster has taken over. If its URL is new, run `tidegate worker join TOKEN` on each machine; their agents keep running",
    );

    // The nodes that have been waiting for the takeover now report their runs.
    let mut last = None;
    for _ in 0..MAX_WAITS {
        let report = match client.get_takeover_report() {
            Ok(report) => Some(report),
            Err(error) => {
                note(format_args!("warning: the takeover cannot be reported: {error}"));
                return Ok(());
            }
        };
        let is_open = report.as_ref().is_some_and(awaits_nodes);
        if std::mem::replace(&mut last, report) == last && !is_open {
            break;
        }
        std::thread::sleep(SETTLE_TIME);
    }
    note("`tidegate backup report` also has the runs of machines that connect later");
    format.print(&last.unwrap_or_default(), render)
}

pub(super) fn report(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(&client.get_takeover_report()?, render)
}

fn awaits_nodes(report: &TakeoverReport) -> bool {
    report.runs.iter().any(|run| run.effect == TakeoverEffect::Awaited)
}

fn render(report: &TakeoverReport) -> String {
    let mut parts = Vec::from_iter(
        report
            .as_of
            .iter()
            .map(|time| format!("changes after {} are lost, except the saves of runs that go on", time.0)),
    );
    if report.runs.is_empty() {
        parts.push("no run is known to be affected".to_owned());
    } else {
        let row = |run: &TakeoverRun| {
            let [name, workspace, owner, machine] = [&run.name, &run.workspace, &run.owner, &run.machine]
                .map(|text| text.clone().unwrap_or_else(|| "-".to_owned()));
            [name, workspace, owner, machine, run.effect.to_string()]
        };
        parts.push(table(["RUN", "WORKSPACE", "OWNER", "MACHINE", "EFFECT"], report.runs.iter().map(row)));
    }
    if awaits_nodes(report) {
        parts.push("a run that has ended since the backup runs again once its node connects; cancel it if that must not be".to_owned());
    }
    if report.lost_files.is_empty() {
        parts.push("no file of the backup is lost".to_owned());
    }
    parts.extend(report.lost_files.iter().map(|file| format!("lost: {file}")));
    parts.join("\n")
}
