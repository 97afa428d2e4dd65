//! Handles the messages of [`tidegate_wire::serve`] at the instance's socket.

use std::{io, sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tidegate_transport::frame::{self, HEADER_BYTES};
use tidegate_wire::peer::HttpRequest;
use tidegate_wire::serve::{FromInstance, INSTANCE_FRAME_BYTES, ToInstance};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream, unix::OwnedReadHalf},
    time::{sleep, timeout},
};

use super::{
    forward::{CallerSocket, forward},
    model_server::ModelServer,
    slots::RequestSlots,
};

const REPORT_EVERY: Duration = Duration::from_millis(250);
/// The timeout for the next chunk of a request. A controller has the whole request before it requests a slot, so one
/// that is silent for this long is gone.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads one message from the instance's socket.
///
/// # Errors
/// The socket has closed, or the message is malformed.
pub async fn read_message<T: DeserializeOwned>(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let mut header = [0; HEADER_BYTES];
    socket.read_exact(&mut header).await?;
    let mut body = vec![0; frame::parse_body_len(header, INSTANCE_FRAME_BYTES).map_err(io::Error::other)?];
    socket.read_exact(&mut body).await?;
    frame::decode(&body).map_err(io::Error::other)
}

/// Writes one message to the instance's socket.
///
/// # Errors
/// The socket has closed, or the message is too large.
pub async fn write_message(
    socket: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    socket.write_all(&frame::encode(message, INSTANCE_FRAME_BYTES).map_err(io::Error::other)?).await
}

pub(super) async fn accept(listener: UnixListener, slots: Arc<RequestSlots>, server: Arc<ModelServer>) {
    loop {
        match listener.accept().await {
            // Ignore the task's result: an error means only that the controller has disconnected.
            Ok((socket, _)) => drop(tokio::spawn(attend(socket, slots.clone(), server.clone()))),
            Err(error) => {
                eprintln!("tidegate: the instance cannot take a request: {error}");
                sleep(REPORT_EVERY).await;
            }
        }
    }
}

async fn attend(socket: UnixStream, slots: Arc<RequestSlots>, server: Arc<ModelServer>) -> io::Result<()> {
    let (from, to) = socket.into_split();
    let mut socket = CallerSocket { from: BufReader::new(from), to };
    let (held, request) = match read_message(&mut socket.from).await? {
        ToInstance::Watch => return report(socket, &slots).await,
        ToInstance::Offer(head, body) => match slots.take_free() {
            Some(slot) => ((slot, slots.count()), (head, body.0)),
            None => return write_message(&mut socket.to, &FromInstance::Declined).await,
        },
        ToInstance::Reserve { is_repeated } => {
            let counted = (!is_repeated).then(|| slots.count());
            let slot = tokio::select! {
                slot = slots.reserve() => slot,
                _left = socket.from.read_u8() => None,
            };
            let Some(slot) = slot else { return Ok(()) };
            let held = (slot, counted.unwrap_or_else(|| slots.count()));
            write_message(&mut socket.to, &FromInstance::Reserved).await?;
            (held, read_request(&mut socket.from).await?)
        }
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    forward(&server, &slots, held, request, socket).await
}

async fn read_request(socket: &mut BufReader<OwnedReadHalf>) -> io::Result<(HttpRequest, Vec<u8>)> {
    let mut head = None;
    let mut body = Vec::new();
    loop {
        match timeout(CHUNK_TIMEOUT, read_message(socket)).await?? {
            ToInstance::Request(request) => head = Some(request),
            ToInstance::Data(chunk) => body.extend(chunk.0),
            ToInstance::End => return Ok((head.ok_or(io::ErrorKind::InvalidData)?, body)),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

async fn report(socket: CallerSocket, slots: &RequestSlots) -> io::Result<()> {
    let CallerSocket { mut from, mut to } = socket;
    let listening = async {
        while let ToInstance::Retire = read_message(&mut from).await? {
            slots.stop();
        }
        Ok(())
    };
    let reporting = async {
        let mut phase = slots.phase.subscribe();
        loop {
            write_message(&mut to, &FromInstance::Status(slots.report())).await?;
            let _unchanged = timeout(REPORT_EVERY, phase.changed()).await;
        }
    };
    tokio::select! {
        ended = listening => ended,
        ended = reporting => ended,
    }
}
