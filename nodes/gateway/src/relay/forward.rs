//! Forwards whole requests to another controller, for what this one cannot answer itself.

use super::local_routes::ControllerReply;
use super::request_head::{RELAY, RequestHead, read_headers};
use crate::app::App;
use crate::problem::{self, ApiError, no_leader};
use crate::sse;
use actix_web::dev::Payload;
use actix_web::http::{StatusCode, header};
use actix_web::web::Bytes;
use actix_web::{HttpResponse, ResponseError};
use futures_util::future::LocalBoxFuture;
use futures_util::{Stream, StreamExt, stream};
use std::io;
use tidegate_api::Problem;
use tidegate_controller::{BodyReceiver, BodySender, ForwardError, PendingResponse};
use tidegate_scheduler::ids::ControllerId;
use tidegate_wire::peer as peer_wire;

/// Largest problem document that controllers send each other, in bytes.
const LONGEST_PROBLEM: usize = 64 << 10;

/// Forwards a request to controller `to`, which will not forward it again.
pub(crate) async fn ask(
    app: &App,
    to: ControllerId,
    request: &RequestHead,
    body: Payload,
    as_follower: bool,
) -> ControllerReply {
    let (out, answering) = match app.controller.forward(to, request.to_peer(as_follower)).await {
        Ok(forwarding) => forwarding.split(),
        Err(error) => return failed(to, &error),
    };
    match head(out, answering, body).await {
        Ok((head, body)) => answer(app, to, head, body).await,
        Err(error) => failed(to, &error),
    }
}

/// Sends the body until it ends or the response arrives.
async fn head(
    out: BodySender,
    answering: PendingResponse,
    body: Payload,
) -> Result<(peer_wire::HttpResponse, BodyReceiver), ForwardError> {
    let mut response = std::pin::pin!(answering.head());
    tokio::select! {
        answer = &mut response => return answer,
        sent = send(out, body) => {
            // A controller that has already responded reads no more of the body.
            if let Err(error) = sent {
                tracing::debug!(%error, "a request's body was not forwarded completely");
            }
        }
    }
    response.await
}

async fn send(mut out: BodySender, mut body: Payload) -> Result<(), ForwardError> {
    while let Some(piece) = body.next().await {
        match piece {
            Ok(bytes) => out.send(&bytes).await?,
            Err(error) => return out.break_off(error.to_string()).await,
        }
    }
    out.end().await
}

fn failed(to: ControllerId, error: &ForwardError) -> ControllerReply {
    let detail = format!("request to controller {to}: {error}");
    match error {
        ForwardError::NotConnected(_) => ControllerReply::AskNextLeader(no_leader(error)),
        ForwardError::NotLeading => ControllerReply::AskNextLeader(no_leader(detail)),
        ForwardError::Broken(_) => ControllerReply::AskNextLeader(problem::uncertain(detail)),
        ForwardError::Crowded => ControllerReply::Answer(problem::crowded(error).error_response()),
        ForwardError::Refused(_) => ControllerReply::Answer(no_leader(detail).error_response()),
    }
}

async fn answer(
    app: &App,
    from: ControllerId,
    head: peer_wire::HttpResponse,
    body: BodyReceiver,
) -> ControllerReply {
    let status = StatusCode::from_u16(head.status);
    let (Ok(status), Some(mut headers)) = (status, read_headers(head.headers)) else {
        let detail = format!("controller {from} sent an invalid response");
        return ControllerReply::Answer(problem::internal(detail).error_response());
    };
    if headers.remove(RELAY).next().is_some() {
        return read_problem(from, body).await;
    }
    let mut response = HttpResponse::build(status);
    let length: Option<u64> =
        headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let is_empty =
        length == Some(0) || status == StatusCode::NO_CONTENT || status == StatusCode::NOT_MODIFIED;
    if is_empty {
        // The HTTP server adds this header itself where it is allowed.
        headers.remove(header::CONTENT_LENGTH);
    }
    let events = headers.get(header::CONTENT_TYPE).is_some_and(sse::is_type);
    for header in headers {
        response.append_header(header);
    }
    ControllerReply::Answer(if is_empty {
        response.finish()
    } else {
        response.streaming(response_body(app, from, body, events))
    })
}

/// Reads a reply that is meant for this controller and not for its client.
async fn read_problem(from: ControllerId, mut body: BodyReceiver) -> ControllerReply {
    let mut text = Vec::new();
    while let Some(piece) = body.next().await {
        match piece {
            Ok(bytes) if text.len() + bytes.len() <= LONGEST_PROBLEM => text.extend(bytes),
            Ok(_) => break,
            Err(error) => return failed(from, &error),
        }
    }
    match serde_json::from_slice::<Problem>(&text) {
        Ok(problem) if problem::is_elsewhere(&problem) => {
            ControllerReply::AskOthers(ApiError(problem.into()))
        }
        Ok(problem) => ControllerReply::AskNextLeader(ApiError(problem.into())),
        Err(error) => ControllerReply::AskNextLeader(problem::uncertain(format_args!(
            "controller {from} sent an invalid problem document: {error}"
        ))),
    }
}

/// Streams the body of a response. If `from` loses leadership, an event stream ends with a request to reconnect.
fn response_body(
    app: &App,
    from: ControllerId,
    body: BodyReceiver,
    events: bool,
) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let moved: LocalBoxFuture<'static, ()> = if events {
        let controller = app.controller.clone();
        Box::pin(async move { controller.leadership_moved_from(from).await })
    } else {
        // A controller can finish an ordinary response even after it has lost leadership.
        Box::pin(std::future::pending())
    };
    stream::unfold(Some((body, moved)), move |state| async move {
        let (mut body, mut moved) = state?;
        let piece = tokio::select! {
            biased;
            piece = body.next() => piece?,
            () = &mut moved => Err(ForwardError::NotLeading),
        };
        Some(match piece {
            Ok(bytes) => (Ok(Bytes::from(bytes)), Some((body, moved))),
            Err(_) if events => (Ok(sse::reconnect()), None),
            Err(error) => (Err(io::Error::other(error.to_string())), None),
        })
    })
}
