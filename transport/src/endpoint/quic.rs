//! Builds QUIC's settings from an endpoint's configuration.

use std::{sync::Arc, time::Duration};

use quinn::{
    ClientConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig, TransportConfig, VarInt,
    crypto::rustls::{NoInitialCipherSuite, QuicClientConfig, QuicServerConfig},
    rustls,
};
use quinn_proto::HashedConnectionIdGenerator;

use crate::{config::Config, error::TlsError, tls::Identity};

/// The number of streams that every link has: two for messages and one for the version handshake.
const FIXED_STREAMS: u64 = 3;
/// The maximum packet size in bytes for which links probe. Most of the cost of a transfer is per packet, so jumbo
/// frames help. Quinn passes ten packets to the kernel in one call, and the kernel accepts at most 64 KiB per call.
const JUMBO_PACKET_BYTES: u16 = 6400;

pub(super) fn transport(config: &Config) -> TransportConfig {
    let window = config.stream_window as u64;
    let bulk = u64::from(config.max_bulk_streams);
    // The connection window covers the windows of all streams, so that unread bulk streams cannot block messages.
    let connection_window = window * (bulk + FIXED_STREAMS);
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(JUMBO_PACKET_BYTES);
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_uni_streams(VarInt::from_u32(2))
        .max_concurrent_bidi_streams(VarInt::from_u32(config.max_bulk_streams + 1))
        .stream_receive_window(varint(window))
        .receive_window(varint(connection_window))
        .send_window(config.send_window as u64)
        .keep_alive_interval(Some(config.keep_alive))
        .max_idle_timeout(Some(idle_timeout(config.idle_timeout)))
        .mtu_discovery_config(Some(discovery))
        .initial_rtt(config.initial_rtt)
        .datagram_receive_buffer_size(None);
    transport
}

fn varint(value: u64) -> VarInt {
    VarInt::from_u64(value).unwrap_or(VarInt::MAX)
}

fn idle_timeout(timeout: Duration) -> IdleTimeout {
    // A validated timeout is at most an hour, far below QUIC's limit.
    IdleTimeout::try_from(timeout).unwrap_or_else(|_| IdleTimeout::from(VarInt::MAX))
}

/// Builds the QUIC endpoint configuration, deriving connection ids and reset tokens from `identity`. A killed and
/// restarted process can then notify its peers immediately that it has lost their connections (a stateless reset).
/// Otherwise the peers would wait for the idle timeout.
pub(super) fn endpoint(identity: &Identity, settings: &Config) -> EndpointConfig {
    let mut config = EndpointConfig::new(Arc::new(identity.derive_key(b"quic reset tokens")));
    let ids = ring::hmac::sign(&identity.derive_key(b"quic connection ids"), b"key");
    let id_key = ids.as_ref().iter().take(8).fold(0, |key, &byte| key << 8 | u64::from(byte));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    // Larger packets need a larger receive buffer, which only pays off on endpoints that accept results from many
    // nodes.
    if !settings.accept.is_empty() {
        config.max_udp_payload_size(JUMBO_PACKET_BYTES).expect("QUIC allows packets of this size");
    }
    config
}

pub(super) fn build_server_config(
    tls: Arc<rustls::ServerConfig>,
    transport: &Arc<TransportConfig>,
    config: &Config,
) -> Result<ServerConfig, TlsError> {
    let crypto = QuicServerConfig::try_from(tls)
        .map_err(|error| TlsError::Certificate { reason: error.to_string() })?;
    let mut server = ServerConfig::with_crypto(Arc::new(crypto));
    server.transport_config(transport.clone()).max_incoming(config.max_handshakes);
    Ok(server)
}

pub(super) fn build_client_config(
    tls: Arc<rustls::ClientConfig>,
    transport: &Arc<TransportConfig>,
) -> Result<ClientConfig, NoInitialCipherSuite> {
    let crypto = QuicClientConfig::try_from(tls)?;
    let mut client = ClientConfig::new(Arc::new(crypto));
    client.transport_config(transport.clone());
    Ok(client)
}
