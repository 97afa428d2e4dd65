//! Asks the server about the place where a job would run.

use tidegate_api::{PoolView, StatusView};
use tidegate_client::Client;
use tidegate_console::global_options::has_run_token;
use tidegate_spec::CommandJob;
use tidegate_types::ids::{DEFAULT_POOL, DEFAULT_WORKSPACE, SERVERLESS};

/// Returns the server's status, or `None` if the client uses a run's token or the request fails. A failure is not an error
/// here, because it is either reported elsewhere or the server has already accepted the run.
pub(crate) fn fetch_status(client: &Client) -> Option<StatusView> {
    // A run token is not allowed to read the status, and the request would add a refusal to the audit log.
    if has_run_token(client) {
        return None;
    }
    client.clone().without_retries().status().ok()
}

/// Returns the pool in which `job` would run. Returns `None` for a serverless job, or if the server does not have the
/// pool.
pub(crate) fn find_pool(client: &Client, job: &CommandJob) -> Option<PoolView> {
    let oldest_pool = || {
        let workspace = client.workspace().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
        let mut pools = client.pools().ok()?.items.into_iter();
        pools.find(|pool| pool.workspace == workspace && !pool.deleting && !pool.name.starts_with(SERVERLESS))
    };
    let find_owning_pool = |partition: &str| {
        client
            .pools()
            .ok()?
            .items
            .into_iter()
            .find(|pool| pool.tidegate["partitions"].get(partition).is_some())
    };
    match job.pool() {
        _ if job.serverless().is_some() => None,
        Some(name) => client.pool(name).ok().or_else(|| find_owning_pool(name)),
        None if !job.tidegate.partitions.is_empty() => find_owning_pool(&job.tidegate.partitions[0]),
        None => client.pool(DEFAULT_POOL).ok().or_else(oldest_pool),
    }
}
