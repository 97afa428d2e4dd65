//! `tidegate checkpoint` is called by a run's command to declare that a checkpoint has been completely saved.

use anyhow::Context;
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_os::env_vars::TIDEGATE_CHECKPOINT_MARKER;

/// The maximum time to wait for the node to take its snapshot. The node takes no snapshot while it uploads the previous
/// one or while its agent restarts, and neither must stall the training.
const MAX_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Serialize)]
struct DeclaredCheckpoint {
    /// Whether the node has taken its snapshot.
    taken: bool,
}

pub(crate) fn run(format: OutputFormat) -> Result<(), CliError> {
    let marker = std::env::var_os(TIDEGATE_CHECKPOINT_MARKER).map(PathBuf::from).ok_or_else(|| {
        CliError::Usage(format!(
            "`tidegate checkpoint` only works inside a run: {TIDEGATE_CHECKPOINT_MARKER} is not set; to fetch a checkpoint, \
             use `tidegate download RUN --checkpoint`"
        ))
    })?;
    let created =
        std::fs::File::create(&marker).with_context(|| format!("cannot create {}", marker.display()));
    created.map_err(CliError::Local)?;
    let started = Instant::now();
    while marker.exists() && started.elapsed() < MAX_WAIT {
        std::thread::sleep(POLL_INTERVAL);
    }
    let taken = !marker.exists();
    if !taken {
        note(format_args!(
            "warning: the node is still busy after {} s; it takes this save later, unless the directory changes before",
            MAX_WAIT.as_secs()
        ));
    }
    format.print(&DeclaredCheckpoint { taken }, |_| String::new())
}
