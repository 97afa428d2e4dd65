//! The file `cluster.toml` in a data folder: its controllers, as chosen at the first start.

use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use tidegate_client::new_key;
use tidegate_console::error::CliError;
use tidegate_console::private_file::write_private;
use tidegate_controller::{JoinBundle, create_cluster, load_stored_authority};
use tidegate_gateway::{GatewaySocket, local_url};
use tidegate_server::CLUSTER;
use tidegate_transport::tls::CaCert;

const FILE: &str = "cluster.toml";
/// The address at which the controllers connect to each other, which is on this machine only.
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const FILE_MAX_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    pub(super) seats: Vec<ControllerSlot>,
}

/// A place for one controller. If the controller is replaced, the slot stays and gets a new `id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ControllerSlot {
    /// The slot's number, counted from 1. The controller's folder is named `c` followed by this number.
    pub(super) number: u32,
    /// The Raft id of the current controller.
    pub(super) id: u64,
    /// Address for other controllers and agents (UDP).
    pub(super) listen: SocketAddr,
    /// Address for clients (HTTP).
    pub(super) http: SocketAddr,
    /// Idempotency key of the pending request for a replacement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replacing: Option<String>,
    /// Whether the controller was removed from the cluster, so that the slot stays empty.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) removed: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

impl ControllerSlot {
    pub(super) fn data(&self, folder: &Path) -> PathBuf {
        folder.join(format!("c{}", self.number))
    }

    /// Returns the path of the join bundle that initialises the slot's data folder.
    pub(super) fn bundle(&self, folder: &Path) -> PathBuf {
        folder.join(format!("c{}.join", self.number))
    }

    pub(super) fn log(&self, folder: &Path) -> PathBuf {
        folder.join(format!("c{}.log", self.number))
    }

    /// Returns the controller's URL for clients on this machine.
    pub(super) fn url(&self, https_on_loopback: bool) -> String {
        local_url(self.http, https_on_loopback)
    }

    /// Returns the idempotency key for requesting a replacement, generating it on first use. The key stays the same
    /// until the replacement has joined.
    pub(super) fn key(&mut self) -> String {
        self.replacing.get_or_insert_with(new_key).clone()
    }
}

impl ClusterFile {
    /// Loads `cluster.toml` from `folder`. Returns `None` if the folder has no such file.
    pub(crate) fn load(folder: &Path) -> anyhow::Result<Option<ClusterFile>> {
        let path = folder.join(FILE);
        let doing = || format!("cannot read {}", path.display());
        match fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(doing),
            Ok(metadata) if metadata.len() > FILE_MAX_BYTES => {
                return Err(anyhow!(
                    "{} is too large: a list of controllers has at most {FILE_MAX_BYTES} bytes",
                    path.display()
                ));
            }
            Ok(_) => {}
        }
        let text = fs::read_to_string(&path).with_context(doing)?;
        toml::from_str(&text).map(Some).map_err(|error| anyhow!("{}: {error}", path.display()))
    }

    pub(super) fn save(&self, folder: &Path) -> anyhow::Result<()> {
        let text = toml::to_string(self).context("cannot write the list of controllers as TOML")?;
        write_private(&folder.join(FILE), text.as_bytes())
    }

    /// Chooses ports and writes a join bundle for each controller. `cluster.toml` is written last: if a crash leaves
    /// bundles without it, the next start replaces them.
    pub(super) fn create(folder: &Path, count: usize, http: SocketAddr) -> Result<ClusterFile, CliError> {
        let seats = choose_slots(count, http)?;
        let addresses: Vec<String> = seats.iter().map(|slot| slot.listen.to_string()).collect();
        let bundles = create_cluster(CLUSTER, &addresses).map_err(anyhow::Error::from)?;
        for (slot, bundle) in seats.iter().zip(bundles) {
            let path = slot.bundle(folder);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(anyhow::Error::from(error)
                        .context(format!("cannot remove {}", path.display()))
                        .into());
                }
                _ => {}
            }
            bundle.save(&path).map_err(anyhow::Error::from)?;
        }
        let cluster_file = ClusterFile { seats };
        cluster_file.save(folder)?;
        Ok(cluster_file)
    }

    /// Loads the certificate of the cluster's CA from any controller's data or bundle.
    pub(super) fn load_authority(&self, folder: &Path) -> anyhow::Result<CaCert> {
        for slot in self.active_slots() {
            if let Some(authority) = load_stored_authority(&slot.data(folder))? {
                return Ok(authority.cert().clone());
            }
            let bundle = slot.bundle(folder);
            if bundle.exists() {
                return Ok(CaCert::from_pem(&JoinBundle::load(&bundle)?.ca)?);
            }
        }
        Err(anyhow!("no controller in {} has the cluster's certificates", folder.display()))
    }

    /// Returns the slots whose controllers were not removed.
    pub(super) fn active_slots(&self) -> impl Iterator<Item = &ControllerSlot> {
        self.seats.iter().filter(|slot| !slot.removed)
    }

    pub(super) fn slot(&mut self, number: u32) -> Option<&mut ControllerSlot> {
        self.seats.iter_mut().find(|slot| slot.number == number)
    }
}

/// Chooses free ports for `count` slots. The first slot gets the requested HTTP address.
fn choose_slots(count: usize, http: SocketAddr) -> Result<Vec<ControllerSlot>, CliError> {
    // The sockets stay open until all ports are chosen, so that no port is chosen twice.
    let mut held = Vec::new();
    let mut seats = Vec::new();
    let first = GatewaySocket::bind(http).map_err(anyhow::Error::from)?;
    for number in 1..=u32::try_from(count).unwrap_or(u32::MAX) {
        let doing = "cannot find free ports";
        let wanted = SocketAddr::new(http.ip(), 0);
        let quic = UdpSocket::bind((LOOPBACK, 0)).context(doing)?;
        let web = TcpListener::bind(wanted).context(doing)?;
        let listen = quic.local_addr().context(doing)?;
        let chosen = web.local_addr().context(doing)?;
        let http = if number == 1 && http.port() != 0 { http } else { chosen };
        seats.push(ControllerSlot {
            number,
            id: u64::from(number),
            listen,
            http,
            replacing: None,
            removed: false,
        });
        held.push((quic, web));
    }
    drop(first);
    Ok(seats)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_cluster_has_distinct_ports_and_private_bundles() {
        let folder = tempfile::tempdir().unwrap();
        let any = SocketAddr::new(LOOPBACK, 0);
        assert!(ClusterFile::load(folder.path()).unwrap().is_none());
        let mut cluster_file = ClusterFile::create(folder.path(), 3, any).unwrap();
        let ports: BTreeSet<u16> = cluster_file.seats.iter().map(|slot| slot.http.port()).collect();
        assert!(ports.len() == 3 && !ports.contains(&0));
        for slot in &cluster_file.seats {
            let mode = fs::metadata(slot.bundle(folder.path())).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let key = cluster_file.slot(2).unwrap().key();
        assert_eq!(cluster_file.slot(2).unwrap().key(), key, "the key stays the same");
        cluster_file.slot(3).unwrap().removed = true;
        cluster_file.save(folder.path()).unwrap();
        let again = ClusterFile::load(folder.path()).unwrap().unwrap();
        assert_eq!(again.seats, cluster_file.seats);
        assert_eq!(again.active_slots().count(), 2);
    }

    #[test]
    fn bundles_without_a_cluster_file_are_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("c1.join"), "half").unwrap();
        ClusterFile::create(folder.path(), 3, SocketAddr::new(LOOPBACK, 0)).unwrap();
        assert!(fs::read_to_string(folder.path().join("c1.join")).unwrap().contains("founders"));
    }

    #[test]
    fn a_port_in_use_is_refused_before_files_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind((LOOPBACK, 0)).unwrap();
        let failure = ClusterFile::create(folder.path(), 3, taken.local_addr().unwrap()).unwrap_err();
        assert!(failure.to_string().contains("in use by another program"), "{failure}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
