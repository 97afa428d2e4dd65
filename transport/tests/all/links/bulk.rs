//! Bulk streams: their lengths and limits, and that they do not block messages.

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use tidegate_transport::{
    bulk::BulkStream,
    config::Config,
    error::{BulkError, FrameError},
    link::{Link, MessageClass},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::links::pair::{EndpointPair, soon};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum SampleRequest {
    Store { name: String },
    Fetch,
}

/// A message that is a plain value.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Plain<T>(T);

tidegate_transport::frame::impl_message!(SampleRequest, Plain<u64>, Plain<String>, Plain<Vec<u8>>);

/// Generates pseudo-random bytes, so that the test needs no large buffer.
fn fill(chunk: &mut [u8], state: &mut u64) {
    for bytes in chunk.chunks_mut(8) {
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        bytes.copy_from_slice(&state.to_le_bytes()[..bytes.len()]);
    }
}

async fn store(link: &Link, len: usize) -> (Vec<u8>, BulkStream) {
    let mut stream = link.open_bulk(&SampleRequest::Store { name: "blob".into() }).await.unwrap();
    let mut digest = Context::new(&SHA256);
    let mut body = stream.send.start_body(len as u64).await.unwrap();
    let mut state = 7;
    let mut chunk = vec![0; 100_000];
    let mut left = len;
    while left > 0 {
        let size = left.min(chunk.len());
        fill(&mut chunk[..size], &mut state);
        digest.update(&chunk[..size]);
        body.write_all(&chunk[..size]).await.unwrap();
        left -= size;
    }
    body.shutdown().await.unwrap();
    (digest.finish().as_ref().to_vec(), stream)
}

/// Receives a body, then answers with its digest and the same body.
async fn serve(link: &Link) {
    let (request, mut stream) = link.accept_bulk::<SampleRequest>().await.unwrap();
    assert_eq!(request, SampleRequest::Store { name: "blob".into() });
    let mut body = stream.recv.start_body(1 << 30).await.unwrap();
    let mut back = Vec::with_capacity(body.len() as usize);
    body.read_to_end(&mut back).await.unwrap();
    let digest = ring::digest::digest(&SHA256, &back);
    stream.send.send_message(&Plain(digest.as_ref().to_vec())).await.unwrap();
    stream.send.copy_body(&back[..], back.len() as u64).await.unwrap();
    stream.send.wait_delivered().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_not_delayed_by_a_large_transfer() {
    const LEN: usize = 100 << 20;
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    let server = tokio::spawn({
        let far = far.clone();
        async move { serve(&far).await }
    });
    let echo = tokio::spawn({
        let far = far.clone();
        async move {
            while let Ok(number) = far.recv::<u64>(MessageClass::Control).await {
                far.send(MessageClass::Control, &number).await.unwrap();
            }
        }
    });
    let client = tokio::spawn({
        let near = near.clone();
        async move {
            let (sent, mut stream) = store(&near, LEN).await;
            let Plain::<Vec<u8>>(stored) = stream.recv.message().await.unwrap();
            assert_eq!(stored, sent);
            let mut digest = Context::new(&SHA256);
            let mut body = stream.recv.start_body(LEN as u64).await.unwrap();
            let mut chunk = vec![0; 100_000];
            while !body.is_empty() {
                let count = body.read(&mut chunk).await.unwrap();
                digest.update(&chunk[..count]);
            }
            assert_eq!(digest.finish().as_ref(), sent);
            stream.send.finish().unwrap();
        }
    });
    let mut round_trips = 0u64;
    let mut longest = std::time::Duration::ZERO;
    while !client.is_finished() {
        let start = std::time::Instant::now();
        near.send(MessageClass::Control, &round_trips).await.unwrap();
        let back =
            soon("a round trip during the transfer", near.recv::<u64>(MessageClass::Control)).await.unwrap();
        assert_eq!(back, round_trips);
        longest = longest.max(start.elapsed());
        round_trips += 1;
    }
    soon("the client", client).await.unwrap();
    soon("the server", server).await.unwrap();
    println!("{round_trips} round trips during the transfer, the longest took {longest:?}");
    assert!(round_trips > 50, "only {round_trips} round trips during the transfer");
    drop(near);
    soon("the echo", echo).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_bulk_streams_do_not_block_messages_or_other_streams() {
    let config = Config { max_bulk_streams: 4, stream_window: 64 << 10, ..Config::default() };
    let pair = EndpointPair::with(config.clone(), config);
    let (near, far) = pair.link().await;
    // Open all but one of the streams that the peer allows, and send more on each than its window holds.
    let mut blocked = Vec::new();
    for _ in 0..3 {
        let mut stream = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
        blocked
            .push(tokio::spawn(async move { stream.send.copy_body(tokio::io::repeat(1), 100 << 20).await }));
    }
    let mut unread = Vec::new();
    for _ in 0..3 {
        unread.push(soon("the request", far.accept_bulk::<SampleRequest>()).await.unwrap());
    }
    for number in 0..200u64 {
        for class in [MessageClass::Control, MessageClass::Consensus] {
            near.send(class, &number).await.unwrap();
            assert_eq!(soon("a message", far.recv::<u64>(class)).await.unwrap(), number);
        }
    }
    let mut through = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    let read = async {
        let (_, mut stream) = far.accept_bulk::<SampleRequest>().await.unwrap();
        stream.recv.copy_body(tokio::io::sink(), u64::MAX).await
    };
    let write = through.send.copy_body(tokio::io::repeat(2), 1 << 20);
    let (written, read) = soon("another bulk stream", async { tokio::join!(write, read) }).await;
    written.unwrap();
    assert_eq!(read.unwrap(), 1 << 20);
    assert!(blocked.iter().all(|task| !task.is_finished()));
    // When the reader drops its streams, the writers get an error.
    drop(unread);
    for task in blocked {
        let error = soon("the writer", task).await.unwrap().unwrap_err();
        assert!(matches!(error, BulkError::Stream(_) | BulkError::Abandoned), "{error}");
    }
}

#[tokio::test]
async fn a_body_must_have_its_announced_length() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;

    // A body longer than the reader's limit is refused before it is read.
    let mut stream = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    stream.send.copy_body(&[1u8; 100][..], 100).await.unwrap();
    let (_, mut other) = soon("the request", far.accept_bulk::<SampleRequest>()).await.unwrap();
    let error = soon("the refusal", other.recv.start_body(99)).await.unwrap_err();
    assert!(matches!(error, BulkError::TooLarge { len: 100, limit: 99 }), "{error}");

    // If the source ends early, both sides get an error instead of a short body.
    let mut stream = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    let error = stream.send.copy_body(&[1u8; 10][..], 100).await.unwrap_err();
    assert!(matches!(error, BulkError::Short { missing: 90 }), "{error}");
    drop(stream);
    if let Ok((_, mut other)) = soon("the request", far.accept_bulk::<SampleRequest>()).await {
        soon("the end", other.recv.copy_body(tokio::io::sink(), 100)).await.unwrap_err();
    }

    // The sender ends the stream before the announced length.
    let mut stream = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    let mut body = stream.send.start_body(100).await.unwrap();
    body.write_all(&[1; 10]).await.unwrap();
    assert_eq!(body.left(), 90);
    assert!(body.shutdown().await.is_err());
    stream.send.finish().unwrap();
    let (_, mut other) = soon("the request", far.accept_bulk::<SampleRequest>()).await.unwrap();
    let error = soon("the end", other.recv.copy_body(tokio::io::sink(), 100)).await.unwrap_err();
    assert!(error.to_string().contains("90 bytes before the end"), "{error}");

    // More bytes than the announced length are refused.
    let mut stream = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    let mut body = stream.send.start_body(5).await.unwrap();
    assert!(body.write_all(&[1; 6]).await.is_err());
}

#[tokio::test]
async fn an_invalid_request_closes_only_its_own_stream() {
    let pair = EndpointPair::new();
    let (near, far) = pair.link().await;
    let error = near.open_bulk(&Plain("x".repeat(2 << 20))).await.unwrap_err();
    assert!(matches!(error, BulkError::Frame(FrameError::TooLargeToSend { .. })), "{error}");

    let _wrong = near.open_bulk(&Plain(77u64)).await.unwrap();
    let error = soon("the refusal", far.accept_bulk::<SampleRequest>()).await.unwrap_err();
    assert!(matches!(error, BulkError::Frame(FrameError::Decode(_))), "{error}");

    let _right = near.open_bulk(&SampleRequest::Fetch).await.unwrap();
    let (request, _) = soon("the request", far.accept_bulk::<SampleRequest>()).await.unwrap();
    assert_eq!(request, SampleRequest::Fetch);

    drop(near);
    let error = soon("the end", far.accept_bulk::<SampleRequest>()).await.unwrap_err();
    assert!(matches!(error, BulkError::Closed(_)), "{error}");
}

#[tokio::test]
async fn finished_streams_do_not_count_against_the_peers_limit() {
    let config = Config { max_bulk_streams: 2, ..Config::default() };
    let pair = EndpointPair::with(config.clone(), config);
    let (near, far) = pair.link().await;
    // Send ten requests with a limit of two streams. Each frees its slot once both sides have finished.
    for _ in 0..10 {
        let mut stream = soon("a free stream", near.open_bulk(&SampleRequest::Fetch)).await.unwrap();
        stream.send.finish().unwrap();
        let (_, mut other) = soon("the request", far.accept_bulk::<SampleRequest>()).await.unwrap();
        other.send.send_message(&Plain(1u64)).await.unwrap();
        other.send.finish().unwrap();
        assert_eq!(soon("the answer", stream.recv.message::<Plain<u64>>()).await.unwrap(), Plain(1));
    }
}
