//! Forwards a browser's requests to the JupyterLab of a session, over the link that its node already has.

use crate::app::App;
use crate::body_pace::enforce_pace;
use crate::body_stream::body_of;
use crate::exec_session::{AttemptEntry, wait_for_revocation};
use crate::problem::{ApiError, ApiResult, bad_request, too_large};
use crate::request_memory::declared_length;
use crate::serving::headers::is_websocket;
use actix_web::body::{BodyStream, SizedStream};
use actix_web::dev::Payload;
use actix_web::http::{StatusCode, header};
use actix_web::web::{self, Bytes};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::{StreamExt, stream};
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_transport::bulk::{BulkRecv, BulkSend, BulkStream};
use tidegate_wire::bulk::{BlobData, MAX_DATA};
use tidegate_wire::peer;
use tidegate_wire::serve::{FromInstance, ToInstance};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The largest body of a request, which is also Jupyter's default limit. It uploads larger files in parts.
const MAX_BODY_BYTES: usize = 512 << 20;
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

/// The only headers that a run receives. Cookies and `Authorization` are not among them.
const REQUEST_HEADERS: [&str; 13] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "content-length",
    "content-type",
    "if-modified-since",
    "if-none-match",
    "range",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "user-agent",
];
/// The only headers that a browser receives from a run. Others, such as `Set-Cookie` and `Clear-Site-Data`, could act
/// on the whole domain.
const RESPONSE_HEADERS: [&str; 14] = [
    "accept-ranges",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-range",
    "content-security-policy",
    "content-type",
    "etag",
    "last-modified",
    "location",
    "sec-websocket-accept",
    "sec-websocket-extensions",
    "sec-websocket-protocol",
    "vary",
];

fn report_broken(cause: impl std::fmt::Display) -> ApiError {
    let detail = format!("JupyterLab did not respond ({cause:.300}); see the run's log");
    ApiError::new(502, "notebook-failed", "The notebook did not respond", detail)
}

fn report_not_ready() -> ApiError {
    let detail =
        "JupyterLab is still starting, or the run's command is not `tidegate inside session --jupyter`";
    ApiError::new(409, "notebook-not-ready", "The notebook is not ready", detail)
}

/// Fails unless JupyterLab accepts requests in the attempt.
pub(crate) async fn check_ready(app: &App, (node, fence): (NodeId, Fence)) -> ApiResult<()> {
    let probe = async {
        let mut stream = app.controller.reach_instance(node, fence).await.ok()?;
        stream.send.send_message(&ToInstance::Watch).await.ok()?;
        stream.recv.message::<FromInstance>().await.ok()
    };
    match timeout(READY_TIMEOUT, probe).await {
        Ok(Some(FromInstance::Status(_))) => Ok(()),
        _ => Err(report_not_ready()),
    }
}

fn build_head(request: &HttpRequest) -> ApiResult<peer::HttpRequest> {
    if request.headers().contains_key(header::TRANSFER_ENCODING) {
        return Err(bad_request("a request to a notebook needs the header `Content-Length`"));
    }
    if declared_length(request.headers()) > Some(MAX_BODY_BYTES) {
        return Err(too_large("a request to a notebook may have up to 512 MiB"));
    }
    let given = request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let mut headers: Vec<(&str, &[u8])> = given.filter(|(name, _)| REQUEST_HEADERS.contains(name)).collect();
    if is_websocket(request) {
        headers.extend([("connection", "Upgrade".as_bytes()), ("upgrade", "websocket".as_bytes())]);
    }
    Ok(peer::HttpRequest {
        method: request.method().to_string(),
        path_and_query: request.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned(),
        headers: headers
            .into_iter()
            .map(|(name, value)| (name.to_owned(), BlobData(value.to_vec())))
            .collect(),
    })
}

/// Sends the browser's bytes to the run until they end. If the run stops reading, its response says why.
async fn send_body(body: &mut Payload, send: &mut BulkSend) -> ApiResult<()> {
    while let Some(bytes) = body.next().await {
        let bytes = bytes.map_err(|error| bad_request(format!("the request is incomplete: {error}")))?;
        for chunk in bytes.chunks(MAX_DATA) {
            if send.send_message(&ToInstance::Data(BlobData(chunk.to_vec()))).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

async fn receive_chunk(recv: &mut BulkRecv) -> io::Result<Option<Bytes>> {
    match recv.message::<FromInstance>().await.map_err(io::Error::other)? {
        FromInstance::Data(BlobData(chunk)) => Ok(Some(chunk.into())),
        FromInstance::End => Ok(None),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

pub(super) async fn forward(
    app: &web::Data<App>,
    entry: AttemptEntry,
    request: &HttpRequest,
    mut body: Payload,
) -> ApiResult {
    let head = ToInstance::Request(build_head(request)?);
    let exchange = async {
        let mut link = app.controller.reach_instance(entry.node, entry.fence).await.map_err(report_broken)?;
        link.send.send_message(&head).await.map_err(report_broken)?;
        if !is_websocket(request) {
            send_body(&mut enforce_pace(Payload::take(&mut body)), &mut link.send).await?;
        }
        match link.recv.message::<FromInstance>().await.map_err(report_broken)? {
            FromInstance::Answer(head) => Ok((head, link)),
            FromInstance::Broken(cause) => Err(report_broken(cause)),
            _ => Err(report_not_ready()),
        }
    };
    let (head, link) = timeout(RESPONSE_TIMEOUT, exchange).await.map_err(report_broken)??;
    let mut response = HttpResponse::build(StatusCode::from_u16(head.status).map_err(report_broken)?);
    let mut length = None;
    for (name, BlobData(value)) in head.headers {
        if name == "content-length" {
            length = String::from_utf8_lossy(&value).parse::<u64>().ok();
        } else if RESPONSE_HEADERS.contains(&name.as_str()) {
            response.append_header((name.as_str(), value));
        }
    }
    match (head.status, is_websocket(request)) {
        (101, true) => {
            let (to_browser, waiting) = mpsc::channel(4);
            actix_rt::spawn(tunnel(app.clone(), entry, link, body, to_browser));
            Ok(response
                .upgrade("websocket")
                .body(BodyStream::new(body_of(waiting).map(Ok::<Bytes, Infallible>))))
        }
        (..200, _) => Err(report_broken("its response is malformed")),
        // After a refused handshake, the connection supports no further request.
        (_, true) => Ok(response.force_close().finish()),
        (204 | 304, _) => Ok(response.finish()),
        _ => {
            let chunks = stream::try_unfold(link, |mut link: BulkStream| async move {
                let chunk = receive_chunk(&mut link.recv).await;
                chunk.map(|chunk| chunk.map(|chunk| (chunk, link)))
            });
            Ok(match length {
                Some(length) => response.body(SizedStream::new(length, chunks)),
                None => response.body(BodyStream::new(chunks)),
            })
        }
    }
}

/// Copies the bytes of a WebSocket both ways, until one side closes it or the user may no longer enter the run.
async fn tunnel(
    app: web::Data<App>,
    entry: AttemptEntry,
    BulkStream { mut send, mut recv }: BulkStream,
    mut from_browser: Payload,
    to_browser: mpsc::Sender<Bytes>,
) {
    let outwards = async {
        while let Ok(Some(chunk)) = receive_chunk(&mut recv).await {
            if to_browser.send(chunk).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = outwards => {}
        _ = send_body(&mut from_browser, &mut send) => {}
        _ = wait_for_revocation(&app, &entry) => {}
    }
}
