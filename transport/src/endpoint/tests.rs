//! Peers with a valid certificate that are slow or break the protocol: raw QUIC against an endpoint.

use std::net::Ipv4Addr;

use super::*;
use crate::{
    config::MAX_HELLO_BYTES,
    dial::{DialOutcome, DialPolicy, Dialer},
    error::FrameError,
    tls::ClusterCa,
};

const HOUR: Duration = Duration::from_secs(3600);

/// An endpoint and a raw QUIC client with a certificate of its cluster.
struct RawClient {
    server: Endpoint,
    client: quinn::Endpoint,
    tls: quinn::ClientConfig,
    ca: ClusterCa,
}

fn loopback() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

impl RawClient {
    fn new(config: Config) -> Self {
        let ca = ClusterCa::create("test").unwrap();
        let identity = ca.issue(PeerRole::Controller, "c", HOUR).unwrap();
        let transport = Arc::new(quic::transport(&config));
        let server = Endpoint::bind(loopback(), &identity, ca.cert(), config).unwrap();
        let identity = ca.issue(PeerRole::Worker, "w", HOUR).unwrap();
        let tls = TlsConfigs::new(&identity, &ca.trusted(), &[]).unwrap();
        let tls = quic::build_client_config(tls.client(PeerRole::Controller), &transport).unwrap();
        Self { server, client: quinn::Endpoint::client(loopback()).unwrap(), tls, ca }
    }

    /// A QUIC connection on which nothing was sent yet.
    async fn connect(&self) -> quinn::Connection {
        let address = self.server.local_addr().unwrap();
        self.client.connect_with(self.tls.clone(), address, SERVER_NAME).unwrap().await.unwrap()
    }
}

fn config_with_long_handshake() -> Config {
    Config { handshake_timeout: Duration::from_secs(60), ..Config::default() }
}

async fn refusal(server: &Endpoint) -> HelloError {
    let accepted = tokio::time::timeout(Duration::from_secs(60), server.accept()).await;
    accepted.expect("still waiting for the refusal").unwrap().unwrap_err().source
}

async fn close_sent_by(connection: &quinn::Connection) -> (CloseCode, String) {
    match connection.closed().await.into() {
        CloseReason::Peer { code, reason } => (code, reason),
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn an_oversize_hello_is_refused_before_it_is_read() {
    let raw = RawClient::new(config_with_long_handshake());
    let connection = raw.connect().await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    let claimed = u32::try_from(MAX_HELLO_BYTES).unwrap() + 1;
    send.write_all(&claimed.to_be_bytes()).await.unwrap();
    let error = refusal(&raw.server).await;
    assert!(matches!(error, HelloError::Frame(FrameError::TooLarge { max: MAX_HELLO_BYTES, .. })), "{error}");
    let (code, reason) = close_sent_by(&connection).await;
    assert_eq!(code, CloseCode::Violation);
    assert!(reason.contains("65536"), "{reason}");
}

#[tokio::test]
async fn a_first_message_other_than_hello_is_refused() {
    let raw = RawClient::new(config_with_long_handshake());
    let connection = raw.connect().await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    send.write_all(&crate::frame::encode("GET / HTTP/1.1", 100).unwrap()).await.unwrap();
    let error = refusal(&raw.server).await;
    assert!(matches!(error, HelloError::Frame(FrameError::Decode(_))), "{error}");
}

#[tokio::test]
async fn a_silent_peer_is_disconnected_after_the_handshake_timeout() {
    let raw = RawClient::new(Config { handshake_timeout: Duration::from_secs(1), ..Config::default() });
    let connection = raw.connect().await;
    let error = refusal(&raw.server).await;
    assert!(matches!(error, HelloError::Deadline { .. }), "{error}");
    assert_eq!(close_sent_by(&connection).await.0, CloseCode::Handshake);
}

#[tokio::test]
async fn a_peer_that_claims_another_cluster_is_refused() {
    let raw = RawClient::new(config_with_long_handshake());
    let connection = raw.connect().await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    let hello = Hello::ours(&Config::default(), "other");
    send.write_all(&crate::frame::encode(&hello, MAX_HELLO_BYTES).unwrap()).await.unwrap();
    let error = refusal(&raw.server).await;
    assert!(matches!(&error, HelloError::Cluster { theirs, .. } if theirs == "other"), "{error}");
    assert_eq!(close_sent_by(&connection).await.0, CloseCode::Cluster);
}

#[tokio::test]
async fn streams_of_an_unknown_or_repeated_class_are_refused() {
    for tags in [*b"XC", *b"CC"] {
        let raw = RawClient::new(config_with_long_handshake());
        let connection = raw.connect().await;
        for tag in tags {
            connection.open_uni().await.unwrap().write_all(&[tag]).await.unwrap();
        }
        let error = refusal(&raw.server).await;
        assert!(matches!(error, HelloError::Streams { .. }), "{error}");
        assert_eq!(close_sent_by(&connection).await.0, CloseCode::Violation);
    }
}

#[tokio::test]
async fn a_new_peer_must_validate_its_address_when_half_the_handshake_slots_are_used() {
    let raw = RawClient::new(Config { max_handshakes: 2, ..config_with_long_handshake() });
    let _silent = raw.connect().await;
    let newcomer = raw.ca.issue(PeerRole::Worker, "n", HOUR).unwrap();
    let newcomer =
        Endpoint::bind(loopback(), &newcomer, raw.ca.cert(), config_with_long_handshake()).unwrap();
    let link = newcomer.connect(raw.server.local_addr().unwrap(), PeerRole::Controller).await.unwrap();
    assert_eq!(link.peer().name, "c");
    assert_eq!(raw.server.accept().await.unwrap().unwrap().peer().name, "n");
}

#[tokio::test]
async fn a_new_peer_is_refused_immediately_when_all_handshake_slots_are_used() {
    let raw = RawClient::new(Config { max_handshakes: 1, ..config_with_long_handshake() });
    let _silent = raw.connect().await;
    let newcomer = raw.ca.issue(PeerRole::Worker, "n", HOUR).unwrap();
    let newcomer =
        Endpoint::bind(loopback(), &newcomer, raw.ca.cert(), config_with_long_handshake()).unwrap();
    let error = newcomer.connect(raw.server.local_addr().unwrap(), PeerRole::Controller).await.unwrap_err();
    assert!(matches!(error, ConnectError::Refused { reason: CloseReason::Peer { .. }, .. }), "{error}");
}

#[tokio::test]
async fn a_dialer_waits_for_a_busy_peer_that_has_responded() {
    let config = Config { idle_timeout: HOUR, ..config_with_long_handshake() };
    let raw = RawClient::new(config.clone());
    let EndpointState { shared, tls, .. } = &*raw.server.0;
    let server = shared.server_config(&tls.read().unwrap()).unwrap().unwrap();
    let busy = quinn::Endpoint::server(server, loopback()).unwrap();
    let address = busy.local_addr().unwrap();
    let identity = raw.ca.issue(PeerRole::Worker, "w", HOUR).unwrap();
    let worker = Endpoint::bind(loopback(), &identity, raw.ca.cert(), config).unwrap();
    let attempt = Duration::from_secs(20);
    let policy = DialPolicy { attempt, ..DialPolicy::new(1) };
    let mut dialer = Dialer::new(worker, PeerRole::Controller, policy, async || Ok(address));

    let (outcome, _accepted) = tokio::join!(dialer.next(), async {
        let connection = busy.accept().await.unwrap().await.unwrap();
        tokio::time::pause();
        tokio::time::advance(attempt).await;
        tokio::time::resume();
        let peer = shared.trust.identify(&connection).unwrap();
        Link::establish(connection, ConnectionSide::Accepted, peer, &shared.hello, &shared.config).await
    });
    assert!(matches!(outcome, DialOutcome::Up(_)), "{outcome:?}");
}
