//! Dialing a peer that has restarted, has no address yet, or is silent.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use tidegate_transport::{
    close::CloseReason,
    config::Config,
    dial::{DialError, DialOutcome, DialPolicy, Dialer},
    endpoint::Endpoint,
    error::{ConnectError, EndpointBindError},
    link::MessageClass,
    tls::{CaCert, ClusterCa, Identity, PeerRole},
};
use tokio::runtime::{Builder, Runtime};

use crate::links::pair::{HOUR, any_port, soon};

/// A controller with its own runtime, which can end without closing its connections, like a killed process.
struct RestartableController {
    runtime: Runtime,
    endpoint: Endpoint,
}

impl RestartableController {
    /// Binds `address` as soon as the system has released it, and echoes every message.
    fn start(address: SocketAddr, identity: &Identity, ca: &CaCert, config: Config) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let bind = || {
            let _inside = runtime.enter();
            Endpoint::bind(address, identity, ca, config.clone())
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        let endpoint = loop {
            match bind() {
                Ok(endpoint) => break endpoint,
                Err(EndpointBindError::InUse { .. }) if Instant::now() < deadline => std::thread::yield_now(),
                Err(error) => panic!("{error}"),
            }
        };
        runtime.spawn({
            let endpoint = endpoint.clone();
            async move {
                while let Some(accepted) = endpoint.accept().await {
                    let Ok(link) = accepted else { continue };
                    tokio::spawn(async move {
                        while let Ok(number) = link.recv::<u64>(MessageClass::Control).await {
                            link.send(MessageClass::Control, &number).await.unwrap();
                        }
                    });
                }
            }
        });
        Self { runtime, endpoint }
    }

    fn address(&self) -> SocketAddr {
        self.endpoint.local_addr().unwrap()
    }

    fn stop_abruptly(self) {
        self.runtime.shutdown_timeout(Duration::from_secs(10));
    }
}

#[tokio::test]
async fn a_peer_restart_is_detected_long_before_the_idle_timeout() {
    // With this idle timeout, only a stateless reset can end the old connection in time.
    let config = Config { idle_timeout: Duration::from_secs(600), ..Config::default() };
    let ca = ClusterCa::create("test").unwrap();
    let identity = ca.issue(PeerRole::Controller, "c-1", HOUR).unwrap();
    let first = RestartableController::start(any_port(), &identity, ca.cert(), config.clone());
    let address = first.address();
    let worker = ca.issue(PeerRole::Worker, "w-1", HOUR).unwrap();
    let endpoint = Endpoint::bind(any_port(), &worker, ca.cert(), config.clone()).unwrap();
    let mut dialer = Dialer::new(endpoint, PeerRole::Controller, DialPolicy::new(1), async || Ok(address));

    let link = soon("the first link", dialer.link()).await;
    link.send(MessageClass::Control, &1u64).await.unwrap();
    assert_eq!(soon("an answer", link.recv::<u64>(MessageClass::Control)).await.unwrap(), 1);

    tokio::task::spawn_blocking(move || first.stop_abruptly()).await.unwrap();
    let second = {
        let identity = identity.clone();
        let ca = ca.cert().clone();
        tokio::task::spawn_blocking(move || RestartableController::start(address, &identity, &ca, config))
            .await
            .unwrap()
    };
    assert_eq!(soon("the reset", link.closed()).await, CloseReason::Reset);
    let again = soon("the second link", dialer.link()).await;
    again.send(MessageClass::Control, &2u64).await.unwrap();
    assert_eq!(soon("an answer", again.recv::<u64>(MessageClass::Control)).await.unwrap(), 2);
    drop((link, again, dialer));
    tokio::task::spawn_blocking(move || second.stop_abruptly()).await.unwrap();
}

#[tokio::test]
async fn the_address_is_looked_up_before_every_attempt() {
    let ca = ClusterCa::create("test").unwrap();
    let bind = |role, name| {
        Endpoint::bind(any_port(), &ca.issue(role, name, HOUR).unwrap(), ca.cert(), Config::default())
            .unwrap()
    };
    let controller = bind(PeerRole::Controller, "c");
    let worker = bind(PeerRole::Worker, "w");
    let address = Arc::new(Mutex::new(None));
    let current = address.clone();
    let mut dialer = Dialer::new(worker, PeerRole::Controller, DialPolicy::new(1), move || {
        let address = *current.lock().unwrap();
        async move { address.ok_or_else(|| std::io::Error::other("not known yet")) }
    });
    for tries in 1..=2 {
        match soon("a try", dialer.next()).await {
            DialOutcome::Failed(failure) => {
                assert_eq!(failure.tries, tries);
                assert!(matches!(failure.error, DialError::Address(_)), "{}", failure.error);
            }
            DialOutcome::Up(link) => panic!("{link:?}"),
        }
    }
    *address.lock().unwrap() = Some(controller.local_addr().unwrap());
    assert!(matches!(soon("a try", dialer.next()).await, DialOutcome::Up(_)));
}

#[tokio::test]
async fn the_error_for_a_silent_peer_names_its_address() {
    let ca = ClusterCa::create("test").unwrap();
    let silent = std::net::UdpSocket::bind(any_port()).unwrap();
    let address = silent.local_addr().unwrap();
    let config = Config { handshake_timeout: Duration::from_millis(200), ..Config::default() };
    let worker = ca.issue(PeerRole::Worker, "w", HOUR).unwrap();
    let endpoint = Endpoint::bind(any_port(), &worker, ca.cert(), config).unwrap();
    let error = soon("the end", endpoint.connect(address, PeerRole::Controller)).await.unwrap_err();
    assert!(matches!(error, ConnectError::NoResponse { .. }), "{error}");
    assert!(error.to_string().contains(&address.to_string()), "{error}");
}
