//! What a caller may reach, and with which keys and rights.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use tidegate_os::unix_user::{ActingThread, FileUser, RunUser};
use tidegate_spec::AllowedPlaces;
use tidegate_transport::host_list::{HostList, HostRefusal};

use crate::error::RemoteFault;

/// It has no `Debug`, because of the secrets.
#[derive(Clone)]
pub struct RemoteAccess {
    pub allowed: AllowedPlaces,
    /// Values by name.
    pub secrets: BTreeMap<String, String>,
    /// What [`find_rclone`](crate::find_rclone) has found. `None`: it is called when needed.
    pub rclone: Option<PathBuf>,
    /// How long a store may be silent.
    pub timeout: Duration,
    /// With whose rights folders and the files to upload are read. `None`: those of this process.
    pub user: Option<RunUser>,
}

impl Default for RemoteAccess {
    fn default() -> Self {
        let allowed = AllowedPlaces::default();
        let timeout = Duration::from_secs(120);
        Self { allowed, secrets: BTreeMap::new(), rclone: None, timeout, user: None }
    }
}

/// What a transfer has done so far. It is reported about once a second, or more often.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moved {
    pub bytes: u64,
    pub files: u64,
}

pub(crate) type OnMoved<'a> = &'a mut dyn FnMut(Moved);

impl RemoteAccess {
    pub(crate) fn parse_hosts(&self) -> Result<HostList, RemoteFault> {
        let entries: Vec<&str> = self.allowed.hosts.iter().map(String::as_str).collect();
        HostList::parse(&entries).map_err(|error| RemoteFault::Invalid(error.to_string()))
    }

    /// Lets the calling thread use files as the user.
    pub fn act(&self) -> std::io::Result<Option<ActingThread>> {
        let user = self.user.as_ref().map(|rights| FileUser {
            user: rights.user,
            group: rights.group,
            groups: rights.groups.clone(),
        });
        user.as_ref().map(FileUser::act).transpose()
    }
}

/// The addresses of a host that may be dialled; at least one.
pub fn resolve_allowed(access: &RemoteAccess, host: &str, port: u16) -> Result<Vec<SocketAddr>, RemoteFault> {
    resolve(&access.parse_hosts()?, host, port)
}

pub(crate) fn resolve(hosts: &HostList, host: &str, port: u16) -> Result<Vec<SocketAddr>, RemoteFault> {
    // Without a list, not even a name server is asked.
    if hosts.is_empty() {
        return filter_allowed(hosts, host, []);
    }
    let found = (host, port).to_socket_addrs();
    filter_allowed(
        hosts,
        host,
        found.map_err(|error| RemoteFault::Failed(format!("cannot find {host}: {error}")))?,
    )
}

fn filter_allowed(
    hosts: &HostList,
    host: &str,
    resolved: impl IntoIterator<Item = SocketAddr>,
) -> Result<Vec<SocketAddr>, RemoteFault> {
    let mut why = HostRefusal::NotListed;
    let mut passed = Vec::new();
    for address in resolved {
        if let Err(refusal) = hosts.check(host, address) {
            why = refusal;
        } else {
            passed.push(address);
        }
    }
    if passed.is_empty() { Err(RemoteFault::Host { host: host.to_owned(), why }) } else { Ok(passed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the pure check is called: nothing is resolved or dialled.
    #[test]
    fn link_local_addresses_never_pass_whatever_the_list_says() {
        let hosts = HostList::parse(&["store.example", "0.0.0.0/0", "::/0", "169.254.0.0/16"]).unwrap();
        let check = |resolved: &[&str]| {
            filter_allowed(&hosts, "store.example", resolved.iter().map(|at| at.parse().unwrap()))
        };
        for address in ["169.254.7.7:80", "[fe80::1]:80", "[::ffff:169.254.7.7]:80"] {
            assert!(
                matches!(check(&[address]), Err(RemoteFault::Host { why: HostRefusal::Never, .. })),
                "{address}"
            );
        }
        assert_eq!(check(&["169.254.7.7:80", "192.0.2.1:80"]).unwrap(), ["192.0.2.1:80".parse().unwrap()]);
    }
}
