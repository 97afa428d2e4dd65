//! Keeps the local paths of a run's `--include` when its code is replaced.

use anyhow::Context as _;
use serde_json::json;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::run_files::starting::fetch_tree;
use tidegate_spec::{CommandJob, DataPath};

/// Lists the values of `--include` that were part of the code of `earlier`, if `job` uploads other code. The rest are
/// inputs, which `job` still has. A value in `given` takes the place of one for the same path.
pub(super) fn list_kept(
    client: &Client,
    earlier: &CommandJob,
    job: &CommandJob,
    given: &[String],
) -> Result<Vec<String>, CliError> {
    if earlier.shell.included.is_empty() || !matches!(job.code, Some(DataPath::Local(_))) {
        return Ok(Vec::new());
    }
    let Some(address) = &earlier.code else { return Ok(Vec::new()) };
    let code = fetch_tree(client, &json!(address.as_str()))
        .context("cannot read the list of the run's code; try again")?;

    let is_kept = |value: &&String| {
        let path = normalise(value);
        let is_replaced =
            given.iter().any(|other| normalise(other.split('=').next().unwrap_or(other)) == path);
        let is_input = earlier.tidegate.input_paths.values().any(|placed| *placed == path);
        code.get(&path).is_some() && !is_replaced && !is_input
    };
    Ok(earlier.shell.included.iter().filter(is_kept).cloned().collect())
}

fn normalise(path: &str) -> String {
    path.split(['/', std::path::MAIN_SEPARATOR])
        .filter(|part| !["", "."].contains(part))
        .collect::<Vec<_>>()
        .join("/")
}
