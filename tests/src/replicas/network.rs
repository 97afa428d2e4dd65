//! Where controllers and nodes run: on this machine's loopback, or in hosts whose network can be cut.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Child, Command, Output},
};

use anyhow::{Context, Result, ensure};

use crate::{TestCaller, faults::NetworkHosts, wait};

/// The first port. On loopback each controller has its own: UDP for controllers and agents, TCP for clients.
const PORT: u16 = 8771;
/// How many ports must be free on an address.
const PORTS: u16 = 16;

#[derive(Debug)]
pub(super) enum ReplicaNetwork {
    /// A loopback address that no other test uses. Otherwise another process could take a port while its
    /// controller is down.
    Loopback(Ipv4Addr),
    /// The first hosts run controllers, all others nodes.
    NetworkHosts { hosts: NetworkHosts, controllers: usize },
}

impl ReplicaNetwork {
    pub(super) fn loopback(count: usize) -> Result<ReplicaNetwork> {
        ensure!(
            count <= usize::from(PORTS) / 2,
            "cannot run {count} controllers on loopback: there are only ports for {}",
            PORTS / 2
        );
        let address = wait::until("an unused loopback address", || {
            let [a, b, c] = rand::random::<[u8; 3]>();
            let address = Ipv4Addr::new(127, a | 64, b, c.clamp(1, 254));
            let is_free = |port| {
                let at = (address, port);
                TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok()
            };
            Ok((PORT..PORT + PORTS).all(is_free).then_some(address))
        })?;
        Ok(ReplicaNetwork::Loopback(address))
    }

    pub(super) fn hosts(hosts: NetworkHosts, controllers: usize) -> Result<ReplicaNetwork> {
        ensure!(
            hosts.count() > controllers,
            "all {} hosts are needed for controllers: add hosts for nodes",
            hosts.count()
        );
        Ok(ReplicaNetwork::NetworkHosts { hosts, controllers })
    }

    pub(super) fn as_hosts(&self) -> Option<&NetworkHosts> {
        match self {
            ReplicaNetwork::Loopback(_) => None,
            ReplicaNetwork::NetworkHosts { hosts, .. } => Some(hosts),
        }
    }

    /// The address at which other controllers and agents reach a controller.
    pub(super) fn listen(&self, at: usize) -> SocketAddr {
        match self {
            ReplicaNetwork::Loopback(address) => SocketAddr::new(IpAddr::V4(*address), own_port(at)),
            ReplicaNetwork::NetworkHosts { hosts, .. } => {
                SocketAddr::new(IpAddr::V4(hosts.host(at).address()), PORT)
            }
        }
    }

    /// The address for HTTP clients. In a host it is on the host's own loopback, because gateways listen nowhere else.
    fn http(&self, at: usize) -> SocketAddr {
        match self {
            ReplicaNetwork::Loopback(_) => self.listen(at),
            ReplicaNetwork::NetworkHosts { .. } => SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)),
        }
    }

    pub(super) fn caller(&self, at: usize, token: &str) -> TestCaller {
        let caller = TestCaller::new(self.http(at), token);
        match self {
            ReplicaNetwork::Loopback(_) => caller,
            ReplicaNetwork::NetworkHosts { hosts, .. } => caller.inside(hosts.host(at)),
        }
    }

    pub(super) fn configuration(
        &self,
        at: usize,
        data: &Path,
        nodes_data: &Path,
        home: &Path,
    ) -> Result<String> {
        let mut text = format!(
            "data = {data:?}\nlisten = \"{}\"\nhttp = \"{}\"\nnodes = {:?}\n",
            self.listen(at),
            self.http(at),
            nodes_data.join("nodes")
        );
        if let ReplicaNetwork::NetworkHosts { hosts, controllers } = self {
            let launcher = home.join("launcher");
            write_launcher(&launcher, hosts, *controllers)?;
            text.push_str(&format!("[workers]\nlauncher = [{launcher:?}, \"{{node}}\"]\n"));
        }
        Ok(text)
    }

    pub(super) fn spawn(&self, at: usize, command: &mut Command) -> Result<Child> {
        match self {
            ReplicaNetwork::Loopback(_) => {
                command.spawn().with_context(|| format!("cannot start {command:?}"))
            }
            ReplicaNetwork::NetworkHosts { hosts, .. } => hosts.host(at).spawn(command),
        }
    }

    pub(super) fn output(&self, at: usize, command: &mut Command) -> Result<Output> {
        match self {
            ReplicaNetwork::Loopback(_) => {
                command.output().with_context(|| format!("cannot start {command:?}"))
            }
            ReplicaNetwork::NetworkHosts { hosts, .. } => hosts.host(at).output(command),
        }
    }
}

fn own_port(at: usize) -> u16 {
    PORT + at as u16
}

/// Writes a launcher that starts the command after its first argument in the host for the node with that number. `ip
/// netns exec` cannot be used because it hides the cgroups.
fn write_launcher(path: &Path, hosts: &NetworkHosts, controllers: usize) -> Result<()> {
    let node_hosts = hosts.count() - controllers;
    let cases: String = (0..node_hosts)
        .map(|index| format!("{index}) host={} ;;\n", hosts.host(controllers + index).namespace()))
        .collect();
    let text = format!(
        "#!/bin/sh\nnumber=$1\nshift\ncase $(((number - 1) % {node_hosts})) in\n{cases}esac\n\
         exec nsenter --net=/run/netns/$host \"$@\"\n"
    );
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o700))?)
}
