//! Drains a cluster through the HTTP API.

use super::supervisor::{Supervisor, call_blocking};
use crate::server::{self, Signals, StopOptions, StopSignal};
use std::time::Duration;
use tidegate_api::Drain;
use tidegate_console::error::CliError;

const POLL_PAUSE: Duration = Duration::from_millis(200);

/// Stops the cluster's runs according to `signal` and `options`.
pub(super) async fn drain(
    supervisor: &Supervisor,
    signal: StopSignal,
    options: &StopOptions,
    signals: &mut Signals,
) -> Result<(), CliError> {
    let status = call_blocking(supervisor.client(), |client| client.status()).await;
    let active = status.map_or(0, |status| status.running_elements);
    let drain = async |force| wait_until_empty(supervisor, force).await;
    server::stop_runs(signal, options, signals, active, drain).await
}

/// Requests the drain and waits until no node is left. After a change of leader the drain is requested again.
async fn wait_until_empty(supervisor: &Supervisor, force: bool) -> Result<(), CliError> {
    let mut drain_requested = false;
    loop {
        let nodes = if drain_requested {
            count_remaining_nodes(supervisor).await
        } else {
            start_drain(supervisor, force).await
        };
        match nodes {
            Ok(Some(0)) => return Ok(()),
            Ok(left) => drain_requested = left.is_some(),
            Err(failure) if failure.is_transient() => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

async fn start_drain(supervisor: &Supervisor, force: bool) -> Result<Option<u64>, CliError> {
    let wanted = Drain { force, until: None };
    let started = call_blocking(supervisor.client(), move |client| client.drain(&wanted));
    started.await.map(|view| Some(view.nodes))
}

/// Returns the number of nodes left, or `None` if the current leader is not draining.
async fn count_remaining_nodes(supervisor: &Supervisor) -> Result<Option<u64>, CliError> {
    let status = call_blocking(supervisor.client(), |client| client.status()).await?;
    let nodes = &status.nodes;
    let left = [nodes.coming, nodes.idle, nodes.running, nodes.drained, nodes.unusable, nodes.leaving];
    let left: u64 = left.into_iter().map(u64::from).sum();
    Ok(status.draining.then(|| left.saturating_sub(status.idle_machines)))
}
