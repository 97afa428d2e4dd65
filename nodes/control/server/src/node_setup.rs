//! Writes the configuration of an agent into the folder of a new local node.

use crate::config::ServerConfig;
use crate::error::ServerError;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_controller::{NodeSetup, SetUpNode};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::program;
use tidegate_os::search_path::find_uv;
use tidegate_transport::tls::CaCert;
use tidegate_worker::{Machine, MachineGpus, WorkerConfig};

/// The directory in which environments are built, once for all local nodes.
const ENVIRONMENTS: &str = "environments";

/// Returns the callback that writes a local node's `worker.toml` and the files that it refers to. The directory
/// `shared` holds what all local nodes share.
pub(crate) fn set_up_node(config: ServerConfig, shared: PathBuf, is_own_program: bool) -> SetUpNode {
    let reported = AtomicBool::new(false);
    Arc::new(move |setup: NodeSetup<'_>| {
        if is_own_program && program::is_replaced() && !reported.swap(true, Ordering::Relaxed) {
            report_replaced_program();
        }
        Ok(write(&config, &shared, setup)?)
    })
}

fn report_replaced_program() {
    match program::find_installed_program() {
        Ok(Some(new)) => tracing::warn!(
            "the program was replaced: agents of new nodes run the new {}; restart the server to upgrade it too",
            new.display()
        ),
        Ok(None) | Err(_) => tracing::warn!(
            "the file of this program was deleted: no new node can start until it is installed again"
        ),
    }
}

/// Replaces the certificates of an existing node, unless they are from the current CA. The agent detects the change.
fn renew(file: &Path, setup: &NodeSetup<'_>) -> Result<(), ServerError> {
    let worker = WorkerConfig::load(file)?;
    if CaCert::load(&worker.ca).is_ok_and(|known| known == *setup.ca) {
        return Ok(());
    }
    // Save the CA last, because a new CA makes the agent reconnect, which needs the new certificate.
    let saved = setup.identity.save(&worker.identity).and_then(|()| setup.ca.save(&worker.ca));
    Ok(saved?)
}

fn write(config: &ServerConfig, shared: &Path, setup: NodeSetup<'_>) -> Result<(), ServerError> {
    let path = setup.folder.join("worker.toml");
    if path.exists() {
        return renew(&path, &setup);
    }
    let size = &setup.order.pool.size;
    let mut worker = WorkerConfig::new(setup.order.node.0, setup.cluster, setup.folder, &size.capacity);
    worker.controller_file = setup.controllers.to_owned();
    worker.environments = config.environments.clone();
    worker.environments_folder = Some(shared.join(ENVIRONMENTS));
    let count = config.machine_gpus() as usize;
    worker.machine_gpus = (count > 0).then_some(MachineGpus { count });
    // Pass each variable with its value, because the agent does not inherit the server's whole environment.
    let with_value = |name: &String| Some(format!("{name}={}", std::env::var(name).ok()?));
    worker.pass_environment = config.workers.pass_environment.iter().filter_map(with_value).collect();
    Machine::pass_gpu_limits(&mut worker.pass_environment);
    worker.uv = config.workers.uv.clone().or_else(|| find_uv(None));
    worker.preparation = config.preparation();
    let pool = &setup.settings;
    worker.preparation.conda = pool.conda.unwrap_or(worker.preparation.conda);
    worker.preparation.containers = pool.containers.unwrap_or(worker.preparation.containers);
    if let Some(limit) = config.logs.limit_mib {
        worker.log_limit_mib = limit;
    }
    if let Some(seconds) = config.workers.leave_after {
        worker.leave_after = seconds;
    }
    setup.identity.save(&worker.identity)?;
    setup.ca.save(&worker.ca)?;
    let text = worker.to_toml()?;
    atomic_file::write(&path, text, PRIVATE, Durability::Synced).map_err(ServerError::io("write", &path))
}
