//! `tidegate up --controllers N`: runs several controllers on this machine, to try what a cluster does when
//! one is lost.
//!
//! ```text
//! up --controllers 3 ─┬─ D/c1  controller run --supervised ─┐
//!                     ├─ D/c2  controller run --supervised ─┼─ D/nodes  (used by the leader)
//!                     └─ D/c3  controller run --supervised ─┘
//! ```
//!
//! Each controller is a process with its own data folder. The supervisor restarts controllers that end, replaces
//! those that have lost their data, and uses the same HTTP API as any client.

mod cluster_file;
mod controller_slot;
mod drain;
mod pool;
mod process;
mod process_end;
mod supervisor;

use self::cluster_file::ClusterFile;
use self::supervisor::{Supervisor, call_blocking};
use crate::server::{self, RetentionPeriods, Signals, StopOptions};
use crate::server_errors::from_server;
use anyhow::anyhow;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tidegate_client::Context;
use tidegate_console::error::CliError;
use tidegate_console::other_servers;
use tidegate_console::output::{OutputFormat, note};
use tidegate_controller::disk::lock_folder;
use tidegate_gateway::url_for_others;
use tidegate_server::{DEFAULT_HTTP, ServerConfig};

/// The number of exits right after a start from which a controller is assumed never to come up.
const MAX_QUICK_EXITS: u32 = 6;
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// How long to wait for the other controllers once there is a leader.
const ALL_UP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ClusterOptions {
    pub(crate) data: PathBuf,
    pub(crate) count: usize,
    /// HTTP address of the first controller; if absent, the one in `cluster.toml`, or the default.
    pub(crate) http: Option<SocketAddr>,
    pub(crate) config: ServerConfig,
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) format: OutputFormat,
    pub(crate) stop: StopOptions,
    pub(crate) saves_context: bool,
}

/// Returns the number of controllers in the data `folder`, or `None` unless `run_cluster` has created that folder.
pub(crate) fn controller_count(folder: &Path) -> anyhow::Result<Option<usize>> {
    Ok(ClusterFile::load(folder)?.map(|cluster_file| cluster_file.seats.len()))
}

/// Starts the controllers and returns when they have stopped.
pub(crate) async fn run_cluster(options: ClusterOptions) -> Result<(), CliError> {
    let mut signals = Signals::new().map_err(from_server)?;
    let ClusterOptions { data, count, http, config, config_file, format, stop, saves_context } = options;
    // Validate the configured VM sizes here, so that an error is reported once and not by each controller.
    config.catalogue().map_err(from_server)?;
    // Only one supervisor may use the folder. A server with one controller takes the same lock.
    let _lock = lock_folder(&data).map_err(anyhow::Error::from)?;
    let token = tidegate_server::token::load_or_make(&data).map_err(from_server)?;
    let cluster_file = match ClusterFile::load(&data)? {
        Some(cluster_file) => with_http_address(cluster_file, http, &data)?,
        None => ClusterFile::create(&data, count, http.unwrap_or(DEFAULT_HTTP))?,
    };
    refuse_all_removed(&cluster_file, &data)?;
    let private = config_file.as_deref().into_iter().chain([data.as_path()]);
    tidegate_server::hide_from_runs(&data.join(supervisor::NODES), private).map_err(anyhow::Error::from)?;
    let retention = RetentionPeriods { runs: config.limits().max_age(), outputs: config.outputs_retention() };
    let supervisor = Rc::new(Supervisor::new(data, config, cluster_file, token.clone())?);
    supervisor.refuse_lost_majority()?;
    let tasks: Vec<_> = supervisor
        .active_slots()
        .into_iter()
        .map(|slot| actix_rt::spawn(supervise(supervisor.clone(), slot.number)))
        .collect();
    let outcome = serve(&supervisor, token, format, retention, &stop, saves_context, &mut signals).await;
    supervisor.stop();
    for task in tasks {
        task.await.map_err(|error| anyhow!("the task that supervises a controller failed: {error}"))?;
    }
    outcome
}

fn refuse_all_removed(cluster_file: &ClusterFile, folder: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        cluster_file.active_slots().next().is_some(),
        "all controllers in {} were removed from their cluster; use `tidegate login` with one of its other controllers, or \
         another --data for a new cluster",
        folder.display()
    );
    Ok(())
}

async fn supervise(supervisor: Rc<Supervisor>, number: u32) {
    if let Err(failure) = controller_slot::supervise(supervisor, number).await {
        note(format_args!("c{number} is not started again: {failure}"));
    }
}

/// Changes the HTTP address of the first remaining controller if none has the given one.
fn with_http_address(
    mut cluster_file: ClusterFile,
    http: Option<SocketAddr>,
    folder: &Path,
) -> anyhow::Result<ClusterFile> {
    if let Some(http) = http.filter(|http| http.port() != 0)
        && cluster_file.active_slots().all(|slot| slot.http != http)
        && let Some(slot) = cluster_file.seats.iter_mut().find(|slot| !slot.removed)
    {
        slot.http = http;
        cluster_file.save(folder)?;
    }
    Ok(cluster_file)
}

/// Waits for the first leader, serves until a stop signal, and returns once the nodes are released.
async fn serve(
    supervisor: &Supervisor,
    token: String,
    format: OutputFormat,
    retention: RetentionPeriods,
    stop: &StopOptions,
    saves_context: bool,
    signals: &mut Signals,
) -> Result<(), CliError> {
    let pool = tokio::select! {
        up = wait_until_up(supervisor) => up?,
        _ = signals.next() => return Ok(()),
    };
    let servers = supervisor.client().servers().to_vec();
    let data = supervisor.path();
    let fingerprint = supervisor.fingerprint();
    let context = Context {
        servers: servers.clone(),
        token,
        data: Some(data.to_owned()),
        name: None,
        proxy: None,
        fingerprint: fingerprint.map(|fingerprint| fingerprint.0),
    };
    if saves_context {
        other_servers::register(&context);
    }
    // This cluster is never a standby, because a restored data folder has a single controller.
    server::announce_up(format, &servers, data, &pool, retention, false)?;
    let mut reachable = supervisor.active_slots();
    reachable.retain(|slot| !slot.http.ip().is_loopback());
    if let Some(fingerprint) = fingerprint.filter(|_| !reachable.is_empty()) {
        let urls: Vec<String> = reachable.iter().map(|slot| url_for_others(slot.http, true, None)).collect();
        server::announce_login(&urls.join(","), fingerprint, &data.join("token"));
    }
    let signal = signals.next().await;
    // Without active slots, the cluster has moved to other controllers, so this process must not drain it.
    if supervisor.active_slots().is_empty() {
        return Ok(());
    }
    drain::drain(supervisor, signal, stop, signals).await?;
    let status = call_blocking(supervisor.client(), |client| client.status()).await;
    // Switch the CLI to another server only if no runs remain, or commands about those runs would go to the wrong
    // server.
    if status.is_ok_and(|status| status.open_runs == 0) {
        other_servers::hand_over(servers).await;
    }
    Ok(())
}

/// Waits for a leader, and for a limited time for the other controllers. Returns a description of the default pool.
async fn wait_until_up(supervisor: &Supervisor) -> Result<String, CliError> {
    loop {
        match call_blocking(supervisor.client(), |client| client.pools()).await {
            Ok(_) => break,
            Err(failure) if failure.is_transient() => {}
            Err(failure) => return Err(failure),
        }
        if let Some(last_lines) = supervisor.describe_failing_starts(MAX_QUICK_EXITS) {
            return Err(anyhow!("the controllers end right after they start:\n{last_lines}").into());
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
    let pool = pool::ensure(supervisor).await?;
    let since = Instant::now();
    let count = supervisor.active_slots().len();
    while since.elapsed() < ALL_UP_TIMEOUT {
        let ready = call_blocking(supervisor.client(), move |client| {
            Ok((0..count).filter(|at| client.is_ready(*at)).count())
        });
        if ready.await? == count {
            break;
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
    Ok(pool)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_address_applies_to_next_controller_if_the_first_was_removed() {
        let folder = tempfile::tempdir().unwrap();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let mut file = ClusterFile::create(folder.path(), 3, address(0)).unwrap();
        file.seats[0].removed = true;
        with_http_address(file, Some(address(80)), folder.path()).unwrap();
        assert_eq!(ClusterFile::load(folder.path()).unwrap().unwrap().seats[1].http, address(80));
    }

    #[test]
    fn a_folder_whose_controllers_were_all_removed_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = ClusterFile::create(folder.path(), 3, SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        for at in 0..3 {
            refuse_all_removed(&file, folder.path()).unwrap();
            file.seats[at].removed = true;
        }
        assert!(refuse_all_removed(&file, folder.path()).unwrap_err().to_string().contains("tidegate login"));
    }
}
