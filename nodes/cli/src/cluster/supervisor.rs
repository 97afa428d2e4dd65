//! State that is shared by the tasks of a supervisor.

use super::cluster_file::{ClusterFile, ControllerSlot};
use anyhow::anyhow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tidegate_client::{Client, ClientError, ServerTrust, Servers};
use tidegate_console::error::CliError;
use tidegate_controller::membership;
use tidegate_server::{ControllerFile, ServerConfig};
use tidegate_transport::tls::{CaCert, Fingerprint};
use tokio::sync::watch;

/// The folder of local nodes, which is shared by all controllers.
pub(super) const NODES: &str = "nodes";

/// State that is shared by the tasks of a supervisor, which all run on one thread.
pub(super) struct Supervisor {
    /// The data folder given by `--data`.
    pub(super) folder: PathBuf,
    pub(super) config: ServerConfig,
    client: RefCell<Client>,
    /// The fingerprint of the cluster's CA, if clients use HTTPS.
    fingerprint: Cell<Option<Fingerprint>>,
    cluster_file: RefCell<ClusterFile>,
    /// For each slot: exits in quick succession, and the last line of the log.
    exits: RefCell<BTreeMap<u32, (u32, String)>>,
    stopping: watch::Sender<bool>,
}

impl Supervisor {
    pub(super) fn new(
        folder: PathBuf,
        config: ServerConfig,
        cluster_file: ClusterFile,
        token: String,
    ) -> Result<Supervisor, CliError> {
        let urls = cluster_file.active_slots().map(|slot| slot.url(config.http.tls)).collect();
        let servers = Servers::new(urls)?;
        let authority = servers.has_https().then(|| cluster_file.load_authority(&folder)).transpose()?;
        let fingerprint = authority.as_ref().map(CaCert::fingerprint);
        let mut client = Client::of(servers, Some(token)).without_retries();
        if let Some(authority) = authority {
            client = client.trusting(ServerTrust::Ca(authority.pem().to_owned()))?;
        }
        Ok(Supervisor {
            fingerprint: Cell::new(fingerprint),
            folder,
            config,
            client: RefCell::new(client),
            cluster_file: RefCell::new(cluster_file),
            exits: RefCell::default(),
            stopping: watch::Sender::new(false),
        })
    }

    /// Returns a client that tries each controller once, without retries. The client is updated first if the cluster's
    /// CA was renewed.
    pub(super) fn client(&self) -> Client {
        let client = self.client.borrow().clone();
        if self.fingerprint.get().is_none() {
            return client;
        }
        // Reload the CA, which may have been renewed. If it cannot be read, keep the cached CA, which may still be
        // valid.
        let Ok(authority) = self.cluster_file.borrow().load_authority(&self.folder) else { return client };
        if self.fingerprint.replace(Some(authority.fingerprint())) == Some(authority.fingerprint()) {
            return client;
        }
        match client.clone().trusting(ServerTrust::Ca(authority.pem().to_owned())) {
            Ok(renewed) => {
                self.client.replace(renewed.clone());
                renewed
            }
            Err(_) => client,
        }
    }

    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        self.fingerprint.get()
    }

    pub(super) fn find_slot(&self, number: u32) -> anyhow::Result<ControllerSlot> {
        let found = self.cluster_file.borrow_mut().slot(number).cloned();
        found.ok_or_else(|| anyhow!("there is no controller c{number} in this data directory"))
    }

    /// Returns the slots whose controllers were not removed.
    pub(super) fn active_slots(&self) -> Vec<ControllerSlot> {
        self.cluster_file.borrow().active_slots().cloned().collect()
    }

    /// Changes a slot and saves `cluster.toml`.
    pub(super) fn change(
        &self,
        number: u32,
        change: impl FnOnce(&mut ControllerSlot),
    ) -> anyhow::Result<ControllerSlot> {
        let mut cluster_file = self.cluster_file.borrow_mut();
        let slot = cluster_file
            .slot(number)
            .ok_or_else(|| anyhow!("there is no controller c{number} in this data directory"))?;
        change(slot);
        let slot = slot.clone();
        cluster_file.save(&self.folder)?;
        Ok(slot)
    }

    /// Returns the configuration of a slot's controller. All controllers share the folder of nodes and the token.
    pub(super) fn file(&self, slot: &ControllerSlot) -> ControllerFile {
        let mut file =
            ControllerFile::new(slot.data(&self.folder), slot.listen, slot.http, self.config.clone());
        file.nodes = Some(self.folder.join(NODES));
        file.token = Some(self.folder.join("token"));
        file
    }

    /// Fails if too few controllers still have their data to elect a leader.
    pub(super) fn refuse_lost_majority(&self) -> Result<(), CliError> {
        let slots = self.active_slots();
        let mut lost = Vec::new();
        for slot in &slots {
            let known = membership(&slot.data(&self.folder)).map_err(anyhow::Error::from)?;
            if known.is_none() && !slot.bundle(&self.folder).exists() {
                lost.push(format!("c{}", slot.number));
            }
        }
        if lost.len() * 2 < slots.len() {
            return Ok(());
        }
        Err(anyhow!(
            "{} of {} controllers in {} have lost their data directories. The others are not a majority and cannot elect a \
             leader. Restore those directories, or make the cluster again from one that is left: `tidegate backup restore \
             {}/cN --data NEW_FOLDER`",
            lost.join(", "),
            slots.len(),
            self.folder.display(),
            tidegate_types::action::quoted_path(&self.folder)
        )
        .into())
    }

    pub(super) fn record_exit(&self, number: u32, exits: u32, last_line: String) {
        self.exits.borrow_mut().insert(number, (exits, last_line));
    }

    /// Returns the last log lines of the controllers that have exited at least `exits` times in quick succession, if
    /// they are so many that no leader can be elected. Returns `None` otherwise.
    pub(super) fn describe_failing_starts(&self, exits: u32) -> Option<String> {
        let recorded = self.exits.borrow();
        let failing: Vec<String> = recorded
            .iter()
            .filter(|(_, (count, _))| *count >= exits)
            .map(|(number, (_, last_line))| format!("c{number}: {last_line}"))
            .collect();
        (failing.len() * 2 >= self.active_slots().len()).then(|| failing.join("\n"))
    }

    /// Signals all tasks of the supervisor to stop.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(super) async fn wait_for_stop(&self) {
        // `wait_for` cannot fail, because `self` owns the sender.
        drop(self.stopping.subscribe().wait_for(|stopping| *stopping).await);
    }

    pub(super) fn path(&self) -> &Path {
        &self.folder
    }
}

/// Sends a blocking request from another thread.
pub(super) async fn call_blocking<T: Send + 'static>(
    client: Client,
    question: impl FnOnce(&Client) -> Result<T, ClientError> + Send + 'static,
) -> Result<T, CliError> {
    let result = tokio::task::spawn_blocking(move || question(&client)).await;
    Ok(result
        .map_err(|error| anyhow::Error::from(error).context("a request to the controllers was aborted"))??)
}
