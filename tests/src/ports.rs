//! Reserves TCP ports for servers that cannot choose their own.

use std::{
    net::{Ipv4Addr, TcpListener},
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use anyhow::{Result, bail};

/// These lie above the ports of distributed runs, and below those that Linux gives to outgoing connections and to port 0.
const PORTS: Range<u16> = 30_000..32_768;

/// Returns an unused loopback port, which no other test gets until this process exits.
pub fn reserve_port() -> Result<u16> {
    // Each process starts at a different port, so that a leftover client of one test does not reach the server of the
    // next test.
    let offset = std::process::id() as usize % PORTS.len();
    for port in PORTS.cycle().skip(offset).take(PORTS.len()) {
        if let Ok(lock) = lock(port)
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            std::mem::forget(lock);
            return Ok(port);
        }
    }
    bail!("none of the ports {PORTS:?} can be reserved")
}

/// An abstract socket serves as a lock between processes, and leaves no file behind.
fn lock(port: u16) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("tidegate-test-port-{port}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_nothing_listens_on_it() {
        let port = reserve_port().unwrap();
        assert!(lock(port).is_err());
        assert_ne!(reserve_port().unwrap(), port);
    }
}
