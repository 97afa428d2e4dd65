//! Messages on a link: order, back pressure, size limits and shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tidegate_transport::{
    close::{CloseCode, CloseReason},
    config::{Config, FrameLimits, QueueLimits},
    error::{FrameError, LinkRecvError, LinkSendError},
    link::MessageClass,
};

use crate::links::pair::{EndpointPair, soon};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Numbered {
    number: u64,
    #[serde(with = "serde_bytes")]
    filling: Vec<u8>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_on_each_class_in_both_directions() {
    const COUNT: u64 = 5000;
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    let mut tasks = Vec::new();
    for (from, to) in [(&near, &far), (&far, &near)] {
        for class in [MessageClass::Consensus, MessageClass::Control] {
            let from = from.clone();
            tasks.push(tokio::spawn(async move {
                for number in 0..COUNT {
                    let filling = vec![number as u8; (number % 700) as usize];
                    from.send(class, &Numbered { number, filling }).await.unwrap();
                }
            }));
            let to = to.clone();
            tasks.push(tokio::spawn(async move {
                let mut batch: Vec<Numbered> = Vec::new();
                let mut next = 0;
                while next < COUNT {
                    batch.clear();
                    let count = to.recv_many(class, &mut batch, 100).await.unwrap();
                    assert!(count == batch.len() && (1..=100).contains(&count));
                    for message in &batch {
                        assert_eq!((message.number, message.filling.len() as u64), (next, next % 700));
                        next += 1;
                    }
                }
            }));
        }
    }
    for task in tasks {
        soon("all messages", task).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_of_many_megabytes_arrives() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    let big = Numbered { number: 1, filling: (0..20 << 20).map(|n: u32| n as u8).collect() };
    let (sent, got) = soon("the message", async {
        tokio::join!(near.send(MessageClass::Consensus, &big), far.recv::<Numbered>(MessageClass::Consensus))
    })
    .await;
    sent.unwrap();
    assert!(got.unwrap() == big);
}

/// One side buffers at most a stream window, the batch being written, and the queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_reader_delays_only_senders_of_the_same_message_class() {
    const WINDOW: usize = 64 << 10;
    const QUEUE: usize = 32 << 10;
    const FRAME: usize = 1024;
    const COUNT: usize = 2000;
    let small = Config {
        stream_window: WINDOW,
        queue: QueueLimits { frames: 1000, bytes: QUEUE },
        ..Config::default()
    };
    let pair = EndpointPair::with(small.clone(), small);
    let (near, far) = pair.link().await;
    let taken = Arc::new(AtomicUsize::new(0));
    let sender = tokio::spawn({
        let near = near.clone();
        let taken = taken.clone();
        async move {
            for number in 0..COUNT {
                let message = Numbered { number: number as u64, filling: vec![0; FRAME] };
                near.send(MessageClass::Control, &message).await.unwrap();
                taken.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    // Wait until the queue is full. Sending on the other class then gives the queue time to grow further, if it could.
    let full = async {
        while !matches!(near.try_send(MessageClass::Control, &()), Err(LinkSendError::Full)) {
            tokio::task::yield_now().await;
        }
    };
    soon("a full queue", full).await;
    for number in 0..500u64 {
        near.send(MessageClass::Consensus, &number).await.unwrap();
        assert_eq!(soon("the other class", far.recv::<u64>(MessageClass::Consensus)).await.unwrap(), number);
    }
    let bound = WINDOW + 2 * (QUEUE + 2 * FRAME);
    let held = taken.load(Ordering::Relaxed) * FRAME;
    assert!(held <= bound, "{held} bytes are buffered, but at most {bound} are allowed");

    // Everything arrives in order once it is read. The `()` messages sent above arrive as `None`.
    let mut next = 0;
    while next < COUNT as u64 {
        match soon("the rest", far.recv::<Option<Numbered>>(MessageClass::Control)).await.unwrap() {
            Some(message) => {
                assert_eq!(message.number, next);
                next += 1;
            }
            None => continue,
        }
    }
    soon("the sender", sender).await.unwrap();
}

#[tokio::test]
async fn dropping_a_receive_future_loses_no_message() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    for number in 0..200u64 {
        // The future is polled once and dropped, before and while the message is in flight.
        for _ in 0..3 {
            tokio::select! {
                biased;
                got = far.recv::<u64>(MessageClass::Control) => panic!("received {got:?} before it was sent"),
                () = std::future::ready(()) => {}
            }
        }
        near.send(MessageClass::Control, &number).await.unwrap();
        assert_eq!(soon("the message", far.recv::<u64>(MessageClass::Control)).await.unwrap(), number);
    }
}

#[tokio::test]
async fn an_oversize_message_is_refused_by_sender_and_receiver() {
    let limits = |control| FrameLimits { consensus: 1 << 20, control, bulk: 1 << 10 };
    let strict = Config { max_frame: limits(1000), ..Config::default() };
    let lax = Config { max_frame: limits(1 << 20), ..Config::default() };
    let pair = EndpointPair::with(strict, lax);
    let (near, far) = pair.link().await;

    let error = far.send(MessageClass::Control, &"x".repeat(2000)).await.unwrap_err();
    assert!(matches!(error, LinkSendError::Frame(FrameError::TooLargeToSend { max: 1000 })), "{error}");
    near.send(MessageClass::Control, "fine").await.unwrap();
    assert_eq!(soon("the link goes on", far.recv::<String>(MessageClass::Control)).await.unwrap(), "fine");

    near.send(MessageClass::Control, &"x".repeat(2000)).await.unwrap();
    let error = soon("the refusal", far.recv::<String>(MessageClass::Control)).await.unwrap_err();
    assert!(matches!(error, LinkRecvError::Frame(FrameError::TooLarge { max: 1000, .. })), "{error}");
    match soon("the close", near.closed()).await {
        CloseReason::Peer { code: CloseCode::Violation, reason } => {
            assert!(reason.contains("1000"), "{reason}")
        }
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn a_message_of_an_unexpected_type_closes_the_link() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    near.send(MessageClass::Control, "text").await.unwrap();
    let error = soon("the refusal", far.recv::<u64>(MessageClass::Control)).await.unwrap_err();
    assert!(matches!(error, LinkRecvError::Frame(FrameError::Decode(_))), "{error}");
    let closed = soon("the close", near.closed()).await;
    assert!(matches!(closed, CloseReason::Peer { code: CloseCode::Violation, .. }), "{closed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_delivers_all_queued_messages() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    let reader = tokio::spawn(async move {
        let mut next = 0;
        loop {
            match far.recv::<u64>(MessageClass::Control).await {
                Ok(number) => {
                    assert_eq!(number, next);
                    next += 1;
                }
                // Dropping the link here could close it before the last messages are acknowledged.
                Err(LinkRecvError::Finished) => return (next, far),
                Err(error) => panic!("{error} after {next}"),
            }
        }
    });
    for number in 0..10_000u64 {
        near.send(MessageClass::Control, &number).await.unwrap();
    }
    let late = near.clone();
    assert!(soon("the shutdown", near.shutdown(CloseCode::Shutdown, "bye", Duration::from_secs(30))).await);
    assert_eq!(soon("the reader", reader).await.unwrap().0, 10_000);
    assert!(matches!(late.send(MessageClass::Control, &0).await, Err(LinkSendError::Closed(_))));
}
