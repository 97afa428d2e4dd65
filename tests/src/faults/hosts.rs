//! Hosts: network namespaces with one address each, joined by a bridge.
//!
//! The bridge has its own namespace, so the machine's network is not affected, and several tests can use the same
//! addresses at the same time.

use std::{
    net::Ipv4Addr,
    process::{Child, Command, Output},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use anyhow::{Context, Result, ensure};

use super::{
    cut::Cuts,
    delay::Delay,
    namespace::{Namespace, sweep},
    requirements,
};

/// Name of the interface that connects a host to the others.
pub(super) const INTERFACE: &str = "eth0";
/// All hosts are in the network `10.77.0.0/24`.
const NETWORK: [u8; 3] = [10, 77, 0];
/// The network has no more addresses.
const MAX_HOSTS: usize = 250;

/// Rules of the bridge: all packets pass, except those that faults drop. Senders see no error, and addresses
/// are still resolved.
const TABLE: &str = "table bridge faults {
  set cut { type ipv4_addr . ipv4_addr; }
  chain loss { }
  chain between {
    type filter hook forward priority 0; policy accept;
    ip saddr . ip daddr @cut counter drop
    meta protocol ip jump loss
  }
}
";

/// The hosts of one test. When dropped, all processes in them are killed and the hosts are removed.
#[derive(Debug)]
pub struct NetworkHosts {
    pub(super) cuts: Mutex<Cuts>,
    // The delay must be dropped before the hosts, because it holds their packets.
    pub(super) delay: Mutex<Option<Delay>>,
    hosts: Vec<NetworkHost>,
    pub(super) bridge: Namespace,
}

/// A host: its processes have their own network and share everything else with this machine.
#[derive(Debug)]
pub struct NetworkHost {
    address: Ipv4Addr,
    pub(crate) namespace: Arc<Namespace>,
}

impl NetworkHosts {
    /// Creates `count` hosts. Returns `None` and reports the test as skipped if that is not possible. First removes
    /// what dead test processes have left behind.
    pub fn new(test: &str, count: usize) -> Result<Option<NetworkHosts>> {
        ensure!(count <= MAX_HOSTS, "cannot create {count} hosts: the network has addresses for {MAX_HOSTS}");
        if !requirements::has(test, &["ip", "nft", "iptables"], "iproute2, nftables and iptables")? {
            return Ok(None);
        }
        sweep()?;
        let mut namespaces = match Namespace::add(&names(count)?) {
            Ok(namespaces) => namespaces,
            Err(error) => {
                // In a container, even root may lack the permission to create namespaces.
                tidegate_skip::report_skipped(test, &format!("{error:#}"));
                return Ok(None);
            }
        };
        let bridge = namespaces.remove(0);
        let with_address =
            |(at, namespace)| Ok(NetworkHost { address: address(at)?, namespace: Arc::new(namespace) });
        let hosts = namespaces.into_iter().enumerate().map(with_address).collect::<Result<_>>()?;
        let hosts = NetworkHosts { cuts: Mutex::default(), delay: Mutex::default(), hosts, bridge };
        hosts.join()?;
        Ok(Some(hosts))
    }

    pub fn count(&self) -> usize {
        self.hosts.len()
    }

    pub fn all(&self) -> &[NetworkHost] {
        &self.hosts
    }

    /// Panics if there is no host with this index.
    pub fn host(&self, number: usize) -> &NetworkHost {
        &self.hosts[number]
    }

    /// The indexes of all other hosts, for cutting one host off in one direction.
    pub fn others(&self, one: usize) -> Vec<usize> {
        (0..self.count()).filter(|host| *host != one).collect()
    }

    /// Connects all hosts to the bridge.
    fn join(&self) -> Result<()> {
        let mut script = "link add br0 type bridge\nlink set br0 up\n".to_owned();
        for (at, host) in self.hosts.iter().enumerate() {
            let namespace = host.namespace.name();
            script.push_str(&format!("link add v{at} type veth peer name {INTERFACE} netns {namespace}\n"));
            script.push_str(&format!("link set v{at} master br0 up\n"));
        }
        self.bridge.ip(&script)?;
        for NetworkHost { address, namespace } in &self.hosts {
            namespace.ip(&format!(
                "link set lo up\naddress add {address}/24 dev {INTERFACE}\nlink set {INTERFACE} up\n"
            ))?;
        }
        self.nft(TABLE)
    }

    /// Changes the rules of the bridge in one transaction.
    pub(super) fn nft(&self, script: &str) -> Result<()> {
        self.bridge.run_checked(Command::new("nft").args(["-f", "-"]), script).map(drop)
    }
}

impl NetworkHost {
    /// The address at which the other hosts reach this one.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Runs `work` in a thread in this host. Sockets, threads and processes that it creates belong to the host.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        self.namespace.inside(work)
    }

    /// Starts a process in this host.
    pub fn spawn(&self, command: &mut Command) -> Result<Child> {
        self.inside(|| command.spawn())?
            .with_context(|| format!("cannot start {command:?} in {}", self.namespace.name()))
    }

    /// Runs a process in this host until it ends.
    pub fn output(&self, command: &mut Command) -> Result<Output> {
        self.inside(|| command.output())?
            .with_context(|| format!("cannot start {command:?} in {}", self.namespace.name()))
    }

    /// The name of the host's network namespace, for `ip netns exec`.
    pub fn namespace(&self) -> &str {
        self.namespace.name()
    }
}

/// Names for the namespaces of the bridge and the hosts.
fn names(count: usize) -> Result<Vec<String>> {
    static SERIAL: AtomicUsize = AtomicUsize::new(0);
    let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
    let hosts = (0..count).map(|host| format!("{serial}-{host}"));
    std::iter::once(format!("{serial}-bridge")).chain(hosts).map(|part| Namespace::new_name(&part)).collect()
}

fn address(host: usize) -> Result<Ipv4Addr> {
    let [a, b, c] = NETWORK;
    Ok(Ipv4Addr::new(a, b, c, u8::try_from(host + 1)?))
}
