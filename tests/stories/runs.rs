//! Everyday use of a real server: submitting, watching, downloading, cancelling, retrying and sharing nodes.

mod apply;
mod array;
mod cancel;
mod command_environment;
mod data_folder;
mod default_pool;
mod downloads;
mod exit_codes;
mod folder_upload;
mod inline_commands;
mod inputs;
mod json_output;
mod log_requests;
mod login;
mod logs;
mod names;
mod outputs;
mod packing;
mod preparation;
mod quota;
mod reports;
mod retries;
mod run_lists;
mod scaling;
mod short_run_cost;
mod url_inputs;
mod warnings;
mod workspace_hints;

use anyhow::Result;
use tidegate_tests::{ApiResponse, TestCluster};

/// A pool of up to two small nodes.
pub(crate) const POOL: &str = "{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}";

/// A job for [`POOL`] with this command and more keys.
pub(crate) fn job(command: &str, more: &str) -> String {
    let lines: String = command.lines().map(|line| format!("  {line}\n")).collect();
    format!("command: |\n{lines}compute: small\n{more}")
}

/// Sends a request with the server's token.
pub(crate) fn send_authorized(
    cluster: &TestCluster,
    line: &str,
    more: &[(&str, &str)],
    body: &[u8],
) -> Result<ApiResponse> {
    let host = cluster.address().to_string();
    let bearer = format!("Bearer {}", cluster.token()?);
    let headers = [("Host", host.as_str()), ("Authorization", bearer.as_str())];
    cluster.request(line, &[&headers, more].concat(), body)
}
