//! Links over a line that stops delivering, or delivers slowly.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tidegate_transport::{
    config::Config,
    link::{Link, MessageClass},
    tls::PeerRole,
};
use tokio::{io::AsyncWriteExt, net::UdpSocket};

use crate::links::pair::{EndpointPair, any_port, soon};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LongRequest(String);

tidegate_transport::frame::impl_message!(LongRequest);

/// What a relay does to the packets that pass through it.
#[derive(Default)]
struct RelayFaults {
    /// Whether the controller's packets, and with them all acknowledgements, are dropped.
    is_one_way: AtomicBool,
    /// The bytes a second that the line carries to the controller, or 0 for no limit.
    bytes_per_second: AtomicUsize,
}

/// Opens a link through a relay, and returns the worker's end and the controller's end.
async fn link_over(line: Arc<RelayFaults>, pair: &EndpointPair) -> (Link, Link) {
    let controller = pair.controller.local_addr().unwrap();
    let worker = pair.worker.local_addr().unwrap();
    let relay = UdpSocket::bind(any_port()).await.unwrap();
    let address = relay.local_addr().unwrap();
    tokio::spawn(async move {
        let mut packet = vec![0; 65_536];
        while let Ok((len, from)) = relay.recv_from(&mut packet).await {
            if from == worker {
                let rate = line.bytes_per_second.load(Ordering::Relaxed);
                if let Some(micros) = (len * 1_000_000).checked_div(rate) {
                    tokio::time::sleep(Duration::from_micros(micros as u64)).await;
                }
                relay.send_to(&packet[..len], controller).await.unwrap();
            } else if !line.is_one_way.load(Ordering::Relaxed) {
                relay.send_to(&packet[..len], worker).await.unwrap();
            }
        }
    });
    let both =
        async { tokio::join!(pair.worker.connect(address, PeerRole::Controller), pair.controller.accept()) };
    let (dialed, accepted) = soon("a link", both).await;
    (dialed.unwrap(), accepted.unwrap().unwrap())
}

#[tokio::test]
async fn a_message_is_sent_although_bulk_data_fills_the_send_window() {
    let pair = EndpointPair::with(Config::default(), Config { send_window: 64 << 10, ..Config::default() });
    let line = Arc::new(RelayFaults::default());
    let (worker, controller) = link_over(line.clone(), &pair).await;
    let mut stream = worker.open_bulk(&()).await.unwrap();
    let mut body = stream.send.start_body(1 << 20).await.unwrap();

    // Without acknowledgements the window stays full. Probes for the supposedly lost packets still carry new data.
    line.is_one_way.store(true, Ordering::Relaxed);
    let accepted = body.write(&vec![0; 1 << 20]).await.unwrap();
    assert!(accepted <= 64 << 10);
    worker.send(MessageClass::Consensus, "heartbeat").await.unwrap();
    let received: String = soon("the message", controller.recv(MessageClass::Consensus)).await.unwrap();
    assert_eq!(received, "heartbeat");
}

#[tokio::test]
async fn a_request_that_keeps_arriving_may_take_longer_than_the_timeout() {
    let config = Config { handshake_timeout: Duration::from_secs(2), ..Config::default() };
    let pair = EndpointPair::with(config, Config::default());
    let line = Arc::new(RelayFaults::default());
    let (worker, controller) = link_over(line.clone(), &pair).await;
    line.bytes_per_second.store(40_000, Ordering::Relaxed);
    let request = LongRequest("x".repeat(100_000));
    let _stream = worker.open_bulk(&request).await.unwrap();
    let (received, _stream): (LongRequest, _) = soon("the request", controller.accept_bulk()).await.unwrap();
    assert_eq!(received, request);
}
