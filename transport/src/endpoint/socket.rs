//! Opens the endpoint's UDP socket.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use socket2::{Domain, Protocol, Socket, Type};

use crate::error::EndpointBindError;

pub(super) fn bind(address: SocketAddr, buffer_bytes: usize) -> Result<UdpSocket, EndpointBindError> {
    open(address, buffer_bytes).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => EndpointBindError::InUse { address },
        io::ErrorKind::PermissionDenied => EndpointBindError::NotAllowed { address },
        io::ErrorKind::AddrNotAvailable => EndpointBindError::NotHere { address },
        _ => EndpointBindError::Socket { address, source },
    })
}

fn open(address: SocketAddr, buffer_bytes: usize) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // Also accept IPv4 peers on this socket.
        socket.set_only_v6(false)?;
    }
    // Best effort: the system may grant less (net.core.rmem_max), which only costs throughput.
    for granted in [socket.set_recv_buffer_size(buffer_bytes), socket.set_send_buffer_size(buffer_bytes)] {
        if let Err(error) = granted {
            tracing::debug!(%error, buffer_bytes, "the system refused the size of the socket buffer");
        }
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}
