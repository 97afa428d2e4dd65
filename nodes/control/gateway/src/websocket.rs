//! The server's side of a WebSocket.

use crate::problem::{ApiError, bad_request};
use actix_web::{HttpRequest, HttpResponse, web};
use actix_ws::{AggregatedMessageStream, CloseCode, Session};
use futures_util::FutureExt;
use tokio::task::coop::unconstrained;

/// The maximum size of one message from a client.
const MAX_BYTES: usize = 256 << 10;

/// Accepts a WebSocket. Messages can be exchanged once the response was returned.
pub(crate) fn accept(
    request: &HttpRequest,
    body: web::Payload,
) -> Result<(HttpResponse, AggregatedMessageStream, SocketSender), ApiError> {
    let headers = request.headers();
    if headers.contains_key("sec-websocket-key") && !headers.contains_key("upgrade") {
        return Err(bad_request(
            "this path needs a WebSocket, but a proxy in front of the server has removed the header `Upgrade`; let it \
             pass WebSockets, as in docs/operate/proxy.md",
        ));
    }
    let (response, session, frames) = actix_ws::handle(request, body)
        .map_err(|error| bad_request(format!("this path needs a WebSocket: {error}")))?;
    let messages =
        frames.max_frame_size(MAX_BYTES).aggregate_continuations().max_continuation_size(MAX_BYTES);
    Ok((response, messages, SocketSender(session)))
}

/// The sending half, which several futures share. A message waits while the client is slow, and yields `false` if the
/// client is gone.
pub(crate) struct SocketSender(Session);

impl SocketSender {
    pub(crate) async fn binary(&self, bytes: Vec<u8>) -> bool {
        self.0.clone().binary(bytes).await.is_ok()
    }

    pub(crate) async fn json(&self, value: &impl serde::Serialize) -> bool {
        self.0.clone().text(serde_json::json!(value).to_string()).await.is_ok()
    }

    pub(crate) async fn ping(&self) -> bool {
        self.0.clone().ping(&[]).await.is_ok()
    }

    /// Sends a pong with `bytes`. It is dropped if the send buffer is full, because a client that is not reading is not
    /// waiting for it either.
    pub(crate) fn pong(&self, bytes: &[u8]) {
        let _sent = unconstrained(self.0.clone().pong(bytes)).now_or_never();
    }

    /// Closes the socket after everything that was sent.
    pub(crate) async fn close(self) {
        let _gone = self.0.close(Some(CloseCode::Normal.into())).await;
    }
}
