//! The table `datastores` of the controller's file: what workspaces may name.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use tidegate_spec::{AllowedPlaces, RemoteStore};
use tidegate_transport::host_list::{HostList, HostRefusal};

/// The hosts, directories and mount commands that workspaces may use. Without a rule, a workspace has only its own
/// datastore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DataRules {
    allow: Vec<AllowRule>,
    mount_commands: BTreeMap<String, MountCommand>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct AllowRule {
    /// The workspaces to which this rule applies. Default: all.
    workspaces: Option<Vec<String>>,
    /// The allowed host names, IP addresses and networks. A host name is allowed only if it resolves to public
    /// addresses.
    hosts: HostList,
    /// The allowed directories, as absolute paths on the machines.
    folders: Vec<AllowedFolder>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PathBuf")]
struct AllowedFolder(PathBuf);

#[derive(Debug, thiserror::Error)]
#[error("`{0}` is a directory of the machines, so it must begin with `/`")]
struct RelativeFolder(String);

impl TryFrom<PathBuf> for AllowedFolder {
    type Error = RelativeFolder;

    fn try_from(path: PathBuf) -> Result<AllowedFolder, RelativeFolder> {
        if path.is_absolute() {
            Ok(AllowedFolder(path))
        } else {
            Err(RelativeFolder(path.display().to_string()))
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MountCommand {
    /// The mount program and its arguments. The mount point is appended as the last argument.
    mount: Vec<String>,
    /// The unmount program and its arguments, to which the mount point is also appended. Default: as `["umount"]`.
    unmount: Option<Vec<String>>,
    /// The workspaces that may use this mount command. Default: all.
    workspaces: Option<Vec<String>>,
}

fn covers(workspaces: Option<&Vec<String>>, workspace: &str) -> bool {
    workspaces.is_none_or(|names| names.iter().any(|name| name == workspace))
}

impl DataRules {
    pub fn is_empty(&self) -> bool {
        *self == DataRules::default()
    }

    pub(crate) fn collect_allowed(&self, workspace: &str) -> AllowedPlaces {
        let rules = || self.allow.iter().filter(|rule| covers(rule.workspaces.as_ref(), workspace));
        AllowedPlaces {
            hosts: rules().flat_map(|rule| rule.hosts.entries()).map(str::to_owned).collect(),
            folders: rules()
                .flat_map(|rule| &rule.folders)
                .map(|folder| folder.0.display().to_string())
                .collect(),
        }
    }

    /// Returns the mount commands that `workspace` may name, by their names.
    pub(crate) fn commands(&self, workspace: &str) -> BTreeMap<&str, RemoteStore> {
        let own =
            self.mount_commands.iter().filter(|(_, command)| covers(command.workspaces.as_ref(), workspace));
        let store = |command: &MountCommand| RemoteStore::Command {
            mount: command.mount.clone(),
            unmount: command.unmount.clone(),
        };
        own.map(|(name, command)| (name.as_str(), store(command))).collect()
    }
}

/// Returns the configuration key and the entry that would allow `store`, or `None` if `allowed` permits it. No name is
/// resolved and no link followed here, so each connection is checked again.
pub(crate) fn forbidden(allowed: &AllowedPlaces, store: &RemoteStore) -> Option<(&'static str, String)> {
    let of_url = |url: &str| tidegate_os::url::parse_host_and_port(url).unwrap_or_default();
    let (host, port) = match store {
        RemoteStore::Command { .. } => return None,
        RemoteStore::Folder { root } => {
            let is_allowed = allowed.folders.iter().any(|folder| Path::new(root).starts_with(folder));
            return (!is_allowed).then(|| ("folders", root.clone()));
        }
        RemoteStore::Nfs { server, port, .. } => (server.clone(), port.unwrap_or(2049)),
        RemoteStore::Sftp { host, port, .. } => (host.clone(), *port),
        // The S3 host depends on the bucket and its region, so accept any entry that could match an AWS host.
        RemoteStore::S3 { endpoint: None, .. } => {
            let may_pass =
                allowed.hosts.iter().any(|entry| entry.contains("amazonaws.com") || entry.ends_with("/0"));
            return (!may_pass).then(|| ("hosts", "*.amazonaws.com".to_owned()));
        }
        RemoteStore::Gcs { endpoint: None, .. } => ("storage.googleapis.com".to_owned(), 443),
        RemoteStore::S3 { endpoint: Some(url), .. }
        | RemoteStore::Gcs { endpoint: Some(url), .. }
        | RemoteStore::Web { url } => of_url(url),
        RemoteStore::AzureBlob(azure) | RemoteStore::AzureFiles(azure) => of_url(&azure.endpoint),
    };
    let entries: Vec<&str> = allowed.hosts.iter().map(String::as_str).collect();
    let list = HostList::parse(&entries).unwrap_or_default();
    let may_pass = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => list.check(&host, SocketAddr::new(address, port)).is_ok(),
        // Hostnames are not resolved here, so probe with the loopback address: only an unlisted name gives `NotListed`.
        // An unlisted name may still resolve into a listed network.
        Err(_) => {
            list.check(&host, (Ipv4Addr::LOCALHOST, port).into()) != Err(HostRefusal::NotListed)
                || list.has_networks()
        }
    };
    (!may_pass).then_some(("hosts", host))
}
