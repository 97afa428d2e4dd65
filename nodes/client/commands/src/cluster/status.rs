//! `tidegate status` shows the state of the server.

use super::controller::{describe_renewal, warn_of_two};
use crate::capacity::cost::describe_spent_budget;
use crate::capacity::provider::warn_of_problems;
use tidegate_api::{BuildTool, ControllerRole, ControllerView, NodeCounts, StatusView, format_amounts};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{pairs, span};
use tidegate_console::wait_reason::describe_standby;
use tidegate_submit::describe_overbooking;

pub(crate) fn run(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let status = super::majority::fetch_status(client)?;
    format.print(&status, |status| table(&client.server(), status))?;
    warn_of_two(&status.controllers);
    // Ignore errors: listing providers requires a cluster role.
    let providers = client.providers().map(|page| page.items).unwrap_or_default();
    warn_of_problems(&providers);
    if !providers.is_empty() {
        for pool in client.pools()?.items {
            if let Some(spent) = pool.rental.and_then(|rental| describe_spent_budget(&rental.spending)) {
                note(format_args!("warning: pool {} {spent}", pool.name));
            }
        }
    }
    Ok(())
}

fn table(server: &str, status: &StatusView) -> String {
    let leads = if status.leader { "leads" } else { "answers" };
    let refusing = status.refusing.as_ref().map(|reason| format!("new runs are refused: {reason}"));
    let persists = if status.drain_persists { "; a restart does not end this" } else { "" };
    let draining = status.draining.then(|| {
        format!("no more runs start until `tidegate resume`, and nodes are released when idle{persists}")
    });
    let uncounted =
        if status.open_runs > 0 { " (not counting any that are held or wait for other runs)" } else { "" };
    pairs([
        ("server", Some(server.to_owned())),
        ("version", Some(status.version.clone())),
        ("commit", status.commit.clone()),
        ("data", Some(status.data.clone())),
        (
            "controller",
            Some(format!("c{} {leads}, up for {}", status.controller, span(status.uptime_seconds))),
        ),
        ("controllers", (status.controllers.len() > 1).then(|| controllers(status))),
        ("upgrade", upgrade(status)),
        ("refusing", refusing),
        ("draining", draining),
        ("standby", status.standby.then(describe_standby)),
        ("CA fingerprint", status.authority.as_ref().map(|authority| authority.fingerprint.clone())),
        (
            "former authority",
            status.authority.as_ref().and_then(|authority| authority.renewal.as_ref()).map(describe_renewal),
        ),
        ("offers", offers(status)),
        ("overbooked", describe_overbooking(status)),
        ("can build", can_build(status)),
        ("pools", Some(status.pools.to_string())),
        ("nodes", Some(nodes(&status.nodes))),
        ("evictions", (status.evictions > 0).then(|| format!("{} nodes", status.evictions))),
        ("runs", Some(format!("{} open, {} ended", status.open_runs, status.ended_runs))),
        (
            "elements",
            Some(format!(
                "{} queued, {} on nodes{uncounted}",
                status.queued_elements, status.running_elements
            )),
        ),
    ])
}

fn offers(status: &StatusView) -> Option<String> {
    let machine = status.this_machine.as_ref()?;
    Some(format_amounts(machine.vcpu, machine.memory_mib, machine.gpus))
}

/// Lists the kinds of environment that the server's machine can build for runs. Returns `None` if there are none.
fn can_build(status: &StatusView) -> Option<String> {
    let made = status.preparation.as_ref()?;
    // Only the tools of the server's own machine are known here.
    let local = made.local.as_ref().filter(|_| status.this_machine.is_some());
    let has = |tool| local.is_some_and(|local| local.tools.contains(&tool));
    let kinds = [
        (made.conda && (has(BuildTool::Uv) || has(BuildTool::Conda)), "Python packages"),
        (made.conda && has(BuildTool::Conda), "conda environments"),
        (made.containers && has(BuildTool::Containers), "container images"),
    ];
    let kinds: Vec<&str> = kinds.into_iter().filter(|(is_made, _)| *is_made).map(|(_, kind)| kind).collect();
    (!kinds.is_empty()).then(|| kinds.join(", "))
}

/// Formats all controllers on one line, marking those that are not voters and those that do not respond.
fn controllers(status: &StatusView) -> String {
    let describe = |controller: &ControllerView| {
        let silent = if controller.heard == Some(false) { ", silent" } else { "" };
        match controller.role {
            ControllerRole::Voter if silent.is_empty() => format!("c{}", controller.id),
            role => format!("c{} ({role}{silent})", controller.id),
        }
    };
    status.controllers.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Describes the state of an upgrade and how to complete it. Returns `None` if no upgrade is in progress.
fn upgrade(status: &StatusView) -> Option<String> {
    let newest = status.controllers.iter().map(|controller| controller.supports).max()?;
    if newest <= status.machine_version {
        return None;
    }
    let older = status.controllers.iter().filter(|controller| controller.supports < newest);
    let older: Vec<String> = older.map(|controller| format!("c{}", controller.id)).collect();
    Some(match older.as_slice() {
        [] => "all controllers run the new release; its new functions are being enabled".to_owned(),
        _ => format!(
            "in progress: {} still on the old release. Replace the program there and restart the controller; \
             the new functions are enabled after that",
            older.join(", ")
        ),
    })
}

/// Formats the number of nodes in each state, omitting states without nodes.
pub(crate) fn nodes(nodes: &NodeCounts) -> String {
    let counts = [
        (nodes.running, "running"),
        (nodes.idle, "idle"),
        (nodes.coming, "coming"),
        (nodes.leaving, "leaving"),
        (nodes.unusable, "unusable"),
        (nodes.drained, "drained"),
    ];
    let parts: Vec<String> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, state)| format!("{count} {state}"))
        .collect();
    if parts.is_empty() { "0".to_owned() } else { parts.join(", ") }
}
