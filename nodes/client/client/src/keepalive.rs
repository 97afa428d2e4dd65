//! TCP connections that fail when the server's machine is gone. The HTTP library sets no keep-alive, so a request that
//! waits for a log or a run would otherwise never notice a power cut, a reboot or a route change.

use crate::proxy::Proxy;
use crate::send::CONNECT_TIMEOUT;
use crate::silence;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use tidegate_transport::tls::web::ConnectionBuffers;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};

/// The interval at which the kernel probes an idle connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The time in milliseconds after which a connection fails if neither data nor probes were acknowledged.
const DEAD_MS: u32 = 15_000;
/// The timeout in milliseconds that replaces `DEAD_MS` during an upload. It is longer because the kernel also counts
/// the time in which a busy server reads nothing.
const UPLOAD_DEAD_MS: u32 = 120_000;
/// The size in bytes above which a request counts as an upload.
pub(crate) const UPLOAD_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct KeepaliveConnector(pub(crate) Option<Proxy>);

/// The resolver for connections through a proxy, which resolves names itself. This machine may not know them.
#[derive(Debug)]
pub(crate) struct ProxiedNames;

impl Resolver for ProxiedNames {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, ureq::Error> {
        Ok(self.empty())
    }
}

#[derive(Debug)]
pub(crate) struct KeepaliveTransport {
    stream: TcpStream,
    buffers: ConnectionBuffers,
    /// The number of bytes sent since data was last received from the server.
    unacknowledged: usize,
}

impl Connector for KeepaliveConnector {
    type Out = KeepaliveTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let stream = match &self.0 {
            Some(proxy) => {
                let port = details.uri.port_u16().unwrap_or(if details.needs_tls() { 443 } else { 80 });
                proxy.connect(details.uri.host().unwrap_or_default(), port)?
            }
            None => connect_resolved(details)?,
        };
        keep_alive(&stream)?;
        let buffers = ConnectionBuffers::new(details.config);
        Ok(Some(KeepaliveTransport { stream, buffers, unacknowledged: 0 }))
    }
}

fn connect_resolved(details: &ConnectionDetails<'_>) -> io::Result<TcpStream> {
    // Split the timeout evenly among the resolved addresses.
    let limit = details.timeout.not_zero().map_or(CONNECT_TIMEOUT, |limit| *limit);
    let per_address = (limit / details.addrs.len().max(1) as u32).max(Duration::from_millis(10));
    let mut connected = Err(io::Error::from(ErrorKind::AddrNotAvailable));
    for address in details.addrs.iter() {
        connected = match (connected, TcpStream::connect_timeout(address, per_address)) {
            // Keep a "connection refused" error, which is more informative than an unroutable second address.
            (Err(earlier), Err(_)) if earlier.kind() == ErrorKind::ConnectionRefused => Err(earlier),
            (_, latest) => latest,
        };
        if connected.is_ok() {
            break;
        }
    }
    connected
}

fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&probes)?;
    limit_silence(stream, DEAD_MS)?;
    stream.set_nodelay(true)
}

#[cfg(target_os = "linux")]
fn limit_silence(stream: &TcpStream, millis: u32) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(Duration::from_millis(millis.into())))
}

/// Other systems have no such limit, and give up after their own number of probes.
#[cfg(not(target_os = "linux"))]
fn limit_silence(_: &TcpStream, _: u32) -> io::Result<()> {
    Ok(())
}

/// Converts an I/O error to a `ureq::Error`. A socket reports its own timeout as `WouldBlock`, and on Windows as
/// `TimedOut`.
fn failure(error: io::Error, timeout: NextTimeout) -> ureq::Error {
    let elapsed = if cfg!(windows) { ErrorKind::TimedOut } else { ErrorKind::WouldBlock };
    if error.kind() == elapsed { ureq::Error::Timeout(timeout.reason) } else { error.into() }
}

impl Transport for KeepaliveTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        let timeout = timeout.for_write();
        self.unacknowledged += amount;
        if self.unacknowledged > UPLOAD_BYTES {
            limit_silence(&self.stream, UPLOAD_DEAD_MS)?;
        }
        self.stream.set_write_timeout(timeout.not_zero().map(|limit| *limit))?;
        self.stream.write_all(&self.buffers.output()[..amount]).map_err(|error| failure(error, timeout))
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        if silence::has_unstarted_watch() {
            self.stream.set_read_timeout(Some(silence::START_AFTER))?;
            match self.stream.peek(&mut [0]).map_err(|error| failure(error, timeout)) {
                Ok(_) => {}
                Err(ureq::Error::Io(error)) if error.kind() != ErrorKind::Interrupted => {
                    return Err(error.into());
                }
                Err(_) => silence::start_watch(),
            }
        }

        let timeout = timeout.for_read();
        self.stream.set_read_timeout(timeout.not_zero().map(|limit| *limit))?;
        let amount = loop {
            match self.stream.read(self.buffers.input_append_buf()) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.map_err(|error| failure(error, timeout))?,
            }
        };
        self.buffers.input_appended(amount);
        if std::mem::take(&mut self.unacknowledged) > UPLOAD_BYTES {
            limit_silence(&self.stream, DEAD_MS)?;
        }
        Ok(amount > 0)
    }

    /// Returns `true` if the connection can be reused, which requires that nothing has arrived on it, not even an end
    /// of stream.
    fn is_open(&mut self) -> bool {
        let peeked = self.stream.set_nonblocking(true).and_then(|()| self.stream.peek(&mut [0]));
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            && self.stream.set_nonblocking(false).is_ok()
    }
}
