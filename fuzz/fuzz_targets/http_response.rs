//! Reads any bytes as the response of a deployed server.

#![no_main]

#[expect(dead_code, reason = "the module has more than the parser")]
#[path = "../../nodes/agent/launch/src/serve/http.rs"]
mod http;

use libfuzzer_sys::fuzz_target;
use std::pin::pin;
use std::task::{Context, Waker};
use tidegate_wire::peer::HttpRequest;

async fn read_whole(response: &[u8]) -> std::io::Result<()> {
    let mut unread = response;
    let request =
        HttpRequest { method: "GET".to_owned(), path_and_query: "/".to_owned(), headers: Vec::new() };
    let (_, awaited) = http::encode_head(&request, 80, 0)?;
    let (_, mut body) = awaited.read_head(&mut unread).await?;
    let mut length = 0;
    while let Some(chunk) = body.next_chunk(&mut unread).await? {
        length += chunk.len();
        assert!(!chunk.is_empty() && length < response.len());
    }
    Ok(())
}

fuzz_target!(|bytes: &[u8]| {
    // The whole input is in memory, so the future must be ready at the first poll.
    assert!(pin!(read_whole(bytes)).poll(&mut Context::from_waker(Waker::noop())).is_ready());
});
