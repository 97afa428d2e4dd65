//! `tidegate worker status` shows the membership of this machine.

use crate::server_errors::from_member;
use anyhow::Context as _;
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::{count, pairs, span};
use tidegate_keeper::read_frozen_runs;
use tidegate_machine::MachineFolder;

#[derive(Debug, Serialize)]
struct MachineStatus<'a> {
    name: &'a str,
    cluster: &'a str,
    workspace: &'a str,
    pool: &'a str,
    nodes: Vec<String>,
    /// Whether the agents run on this machine now.
    running: bool,
    /// The reason why the agents cannot connect to any controller, or `None` if a controller responds.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable: Option<String>,
    /// The number of runs that are frozen because there is no contact with a leader.
    frozen_runs: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_for_s: Option<u64>,
    /// The number of seconds until the machine's certificates expire. Negative if a certificate has expired, and `None`
    /// if one cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificates_end_in_s: Option<i64>,
    servers: &'a [String],
    data: &'a Path,
}

pub(super) fn run(format: OutputFormat, folder: &MachineFolder) -> Result<(), CliError> {
    let member = folder.require_membership().map_err(from_member)?;
    let left = folder.certificates_end(&member).map(|end| match end.duration_since(SystemTime::now()) {
        Ok(left) => left.as_secs().cast_signed(),
        Err(expired) => -expired.duration().as_secs().cast_signed(),
    });
    let mut frozen = Vec::new();
    for node in &member.nodes {
        frozen.extend(
            read_frozen_runs(&folder.node(*node))
                .with_context(|| format!("cannot read which runs of n{node} are frozen"))?,
        );
    }
    let status = MachineStatus {
        name: &member.name,
        cluster: &member.cluster,
        workspace: &member.workspace,
        pool: &member.pool,
        nodes: member.nodes.iter().map(|node| format!("n{node}")).collect(),
        running: folder.is_running()?,
        unreachable: folder.diagnose_unreachable(&member).unwrap_or_else(|error| Some(format!("{error:#}"))),
        frozen_runs: frozen.len(),
        frozen_for_s: frozen.iter().map(Duration::as_secs).max(),
        certificates_end_in_s: left,
        servers: &member.servers,
        data: folder.path(),
    };
    format.print(&status, page)
}

fn page(status: &MachineStatus<'_>) -> String {
    let certificates = match status.certificates_end_in_s {
        Some(left @ 0..) => format!("valid for {}, and renewed by `tidegate worker run`", span(left as f64)),
        Some(_) => "expired; `tidegate worker run` gets new ones".to_owned(),
        None => "cannot be read; run `tidegate worker join` again".to_owned(),
    };
    let agents =
        if status.running { "running" } else { "not running; start them with `tidegate worker run`" };
    let controllers = match &status.unreachable {
        None => "reachable".to_owned(),
        Some(why) => format!(
            "not connected: {why}\nif their URL has changed, run `tidegate worker join TOKEN` with a new token"
        ),
    };
    let frozen = status.frozen_for_s.map(|seconds| {
        format!(
            "{} for {}, until a leader is heard again",
            count(status.frozen_runs, "run"),
            span(seconds as f64)
        )
    });
    pairs([
        ("name", Some(status.name.to_owned())),
        ("cluster", Some(status.cluster.to_owned())),
        ("pool", Some(status.pool.to_owned())),
        ("nodes", Some(status.nodes.join(", "))),
        ("agents", Some(agents.to_owned())),
        ("controllers", Some(controllers)),
        ("frozen", frozen),
        ("certificates", Some(certificates)),
        ("servers", Some(status.servers.join("\n"))),
        ("data", Some(status.data.display().to_string())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_status_shows_the_remaining_time() {
        let status = |left: Option<i64>| {
            page(&MachineStatus {
                name: "m1",
                cluster: "sea",
                workspace: "default",
                pool: "lab",
                nodes: vec!["n5".into(), "n6".into()],
                running: true,
                unreachable: None,
                frozen_runs: 0,
                frozen_for_s: None,
                certificates_end_in_s: left,
                servers: &["https://h:1".to_owned()],
                data: Path::new("/d"),
            })
        };
        let valid = status(Some(20 * 86_400));
        assert!(valid.contains("valid for 20d00h") && valid.contains("n5, n6"), "{valid}");
        assert!(status(Some(-1)).contains("expired"));
        assert!(status(None).contains("cannot be read"));
    }
}
