//! Forwards one request to the model's server, and relays the response for as long as the caller stays connected.

use std::{future::pending, io, pin::pin, time::Duration};

use futures_util::FutureExt;
use tidegate_wire::{
    bulk::BlobData,
    peer::{HttpRequest, HttpResponse},
    serve::{FromInstance, ToInstance, path_at_host},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    net::{tcp, unix},
    time::timeout,
};

use super::{
    calls::{read_message, write_message},
    http::{AwaitedResponse, SWITCHING_PROTOCOLS, encode_head},
    model_name::rename_model,
    model_server::{ModelServer, ProbeFailure, ServerConnection},
    progress::ComputedRequest,
    slots::{HeldSlot, RequestSlots},
};

/// The timeout for writes to a caller. A caller that reads nothing for this long counts as gone.
const SLOW_CALLER: Duration = Duration::from_secs(60);
/// The maximum size of a body that is sent to the server in one write with its head.
const SMALL_BODY: usize = 64 << 10;

/// The connection on which a controller has sent a request.
pub(super) struct CallerSocket {
    pub(super) from: BufReader<unix::OwnedReadHalf>,
    pub(super) to: unix::OwnedWriteHalf,
}

/// The reason why a response was not relayed to its end.
enum ForwardFailure {
    CallerLeft,
    Server(io::Error),
}

/// Forwards a request to the server, and relays the response to `caller`. Returns when the server is done with the
/// request. An error means that the controller has disconnected.
pub(super) async fn forward(
    server: &ModelServer,
    slots: &RequestSlots,
    slot: HeldSlot,
    (mut head, mut body): (HttpRequest, Vec<u8>),
    mut caller: CallerSocket,
) -> io::Result<()> {
    let computed = server.progress.begin();
    head.path_and_query = server.resolve_path(&head.path_and_query);
    rename_model(server, &mut head, &mut body).await;
    let connected = server.connect(server.settings.scoring.port).await;
    let prepared =
        connected.and_then(|connection| Ok((encode_head(&head, connection.port, body.len())?, connection)));
    let ((head, awaited), mut connection) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => return report_failure(server, slots, &error, &mut caller.to).await,
    };
    let ServerConnection { from, to, port } = &mut connection;
    let mut relay = ResponseRelay { to: BufWriter::new(caller.to), computed: &computed, is_tunnel: false };
    let mut is_sent = false;
    let sending = async {
        // A server may respond and close before reading the body. Tolerate the write error, because the response
        // explains what happened.
        let request = send_request(to, head, body);
        is_sent = timeout(server.request_timeout(), request).await.is_ok_and(|sent| sent.is_ok());
        pass_on_caller(&mut caller.from, to, server.request_timeout()).await;
    };
    let relayed = tokio::select! {
        biased;
        () = sending => Err(ForwardFailure::CallerLeft),
        relayed = relay.relay(from, awaited, *port) => relayed,
    };
    match relayed {
        Ok(keeps_connection) if keeps_connection && is_sent => server.keep(connection),
        Ok(_) => {}
        Err(ForwardFailure::Server(error)) => report_failure(server, slots, &error, &mut relay.to).await?,
        Err(ForwardFailure::CallerLeft) if relay.is_tunnel => {}
        Err(ForwardFailure::CallerLeft) => {
            drop(relay);
            abandon(server, connection, slot, &computed).await;
        }
    }
    Ok(())
}

/// Tells the caller that the server has failed its request. A dying process closes its connections before its end is
/// known, so the server is probed first. Otherwise the caller's retry could come here again.
async fn report_failure(
    server: &ModelServer,
    slots: &RequestSlots,
    error: &io::Error,
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    if let Err(ProbeFailure::NoResponse(..)) = server.probe(&server.settings.readiness).await {
        slots.set_ready(false);
    }
    write_message(to, &FromInstance::Broken(error.to_string())).await?;
    timeout(SLOW_CALLER, to.flush()).await?
}

async fn send_request(to: &mut tcp::OwnedWriteHalf, mut head: Vec<u8>, mut body: Vec<u8>) -> io::Result<()> {
    if body.len() <= SMALL_BODY {
        head.append(&mut body);
    }
    to.write_all(&head).await?;
    to.write_all(&body).await
}

/// Forwards further data from the caller to the server, which only a WebSocket has. Returns when the caller has
/// disconnected, or the server has read nothing for `limit`.
async fn pass_on_caller(
    from: &mut BufReader<unix::OwnedReadHalf>,
    to: &mut tcp::OwnedWriteHalf,
    limit: Duration,
) {
    while let Ok(ToInstance::Data(chunk)) = read_message(from).await {
        match timeout(limit, to.write_all(&chunk.0)).await {
            Ok(Ok(())) => {}
            // The server has closed the connection. Keep waiting, so that its last bytes are still relayed.
            Ok(Err(_)) => pending().await,
            Err(_) => return,
        }
    }
}

/// Closes the sending half of `connection` because the caller has disconnected, and waits for any sign that the server
/// has noticed. A stuck server gives none.
async fn abandon(
    server: &ModelServer,
    connection: ServerConnection,
    slot: HeldSlot,
    computed: &ComputedRequest<'_>,
) {
    let ServerConnection { mut from, to, .. } = connection;
    // Closing the write half looks like a closed connection to the server.
    drop(to);
    let mut first = [0];
    if server.settings.tells_port {
        // Keep the slot until the server reacts: a scoring script cannot be interrupted, so another request would only
        // queue behind it.
        let _sign = from.read(&mut first).await;
        return;
    }
    drop(slot);
    tokio::select! {
        _sign = from.read(&mut first) => {}
        () = computed.irrelevant() => {}
    }
}

/// A writer that relays a response to the controller. Data that the server has sent at once goes in one write.
struct ResponseRelay<'a> {
    to: BufWriter<unix::OwnedWriteHalf>,
    computed: &'a ComputedRequest<'a>,
    is_tunnel: bool,
}

impl ResponseRelay<'_> {
    /// Relays the server's response to the controller. Returns `true` if the connection can be reused for another
    /// request.
    async fn relay(
        &mut self,
        from: &mut tcp::OwnedReadHalf,
        awaited: AwaitedResponse,
        port: u16,
    ) -> Result<bool, ForwardFailure> {
        let (mut head, mut body) = self.receive(awaited.read_head(from)).await?;
        self.is_tunnel = head.status == SWITCHING_PROTOCOLS;
        hide_local_address(&mut head, port);
        to_caller(write_message(&mut self.to, &FromInstance::Answer(head))).await?;
        while let Some(chunk) = self.receive(body.next_chunk(from)).await? {
            to_caller(write_message(&mut self.to, &FromInstance::Data(BlobData(chunk)))).await?;
        }
        to_caller(write_message(&mut self.to, &FromInstance::End)).await?;
        to_caller(self.to.flush()).await?;
        Ok(body.keeps_connection())
    }

    /// Awaits `read`, a read from the server. If it is not ready at once, the buffered data is first flushed to the
    /// caller.
    async fn receive<T>(&mut self, read: impl Future<Output = io::Result<T>>) -> Result<T, ForwardFailure> {
        let mut read = pin!(read);
        let ready = read.as_mut().now_or_never();
        let received = match ready {
            Some(received) => received,
            None => {
                to_caller(self.to.flush()).await?;
                // A WebSocket server may stay silent, so this wait does not count toward detecting a stuck server.
                if !self.is_tunnel {
                    self.computed.waits_for_server();
                }
                read.await
            }
        };
        received.inspect(|_| self.computed.record_activity()).map_err(ForwardFailure::Server)
    }
}

async fn to_caller(write: impl Future<Output = io::Result<()>>) -> Result<(), ForwardFailure> {
    timeout(SLOW_CALLER, write).await.ok().and_then(Result::ok).ok_or(ForwardFailure::CallerLeft)
}

/// Rewrites a redirect to the server's own port into a plain path. The controller puts that path below the endpoint's
/// address.
fn hide_local_address(head: &mut HttpResponse, port: u16) {
    for host in ["127.0.0.1", "localhost", "0.0.0.0"] {
        for (_, location) in head.headers.iter_mut().filter(|(name, _)| name == "location") {
            if let Some(path) = path_at_host(&location.0, &format!("{host}:{port}")) {
                location.0 = path;
            }
        }
    }
}
