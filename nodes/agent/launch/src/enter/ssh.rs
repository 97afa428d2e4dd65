//! An SSH server on standard input and output, which runs inside an attempt as an entered command. `ssh`, `scp`,
//! `rsync` and editors on a person's machine reach it through `tidegate ssh-proxy`.
//!
//! Its encryption protects nothing, because the connection is already authenticated and encrypted. It exists because
//! these clients support no other protocol. So the server has few algorithms, generates a new key each time, and
//! accepts every login.
//!
//! The `russh` crate is not used, because it drops the request `eow@openssh.com`, by which a client says that its output
//! is closed. With it, `ssh HOST yes | head -1` never ends, which `tests/stories/interactive_access/clients.rs` tries.

mod channel_ends;
mod channels;
mod cipher;
mod command;
mod exchange;
mod format;
mod forward;
mod packets;
mod transport;

use std::io;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::unix::pipe::{Receiver, Sender},
    runtime,
    sync::mpsc,
    task::LocalSet,
};

use channels::Channels;
use std::os::fd::AsFd;
use transport::Transport;

const READ_BYTES: usize = 64 << 10;
/// The number of unwritten bytes above which channels have to wait.
const MAX_UNWRITTEN: usize = 128 << 10;
const QUEUE: usize = 16;

/// Serves one client on standard input and output until it has gone. Its commands may still run then; their parent ends them.
///
/// # Errors
///
/// These are no pipes, or the client has sent something wrong.
pub fn serve() -> io::Result<()> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let served = LocalSet::new().block_on(&runtime, async {
        let from = Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
        let to = Sender::from_owned_fd(io::stdout().as_fd().try_clone_to_owned()?)?;
        serve_on(from, to).await
    });
    // Do not wait for a thread that is still resolving a host name.
    runtime.shutdown_background();
    served
}

/// Reads arbitrary bytes as those of a client, up to the messages about channels. Fuzzing checks only that this returns.
pub fn fuzz_client(bytes: &[u8]) {
    let Ok(mut transport) = Transport::new() else { return };
    for chunk in bytes.chunks(61) {
        transport.incoming.push(chunk);
        while let Ok(Some(_)) = transport.next() {}
    }
}

async fn serve_on(mut from: Receiver, mut to: Sender) -> io::Result<()> {
    let mut transport = Transport::new()?;
    let (events, mut happened) = mpsc::channel(QUEUE);
    let mut channels = Channels::new(events);
    let mut bytes = vec![0; READ_BYTES];
    loop {
        if let Err(error) = take(&mut transport, &mut channels) {
            if error.kind() == io::ErrorKind::ConnectionReset {
                return Ok(());
            }
            transport.disconnect(&error)?;
            to.write_all(&transport.outgoing.bytes).await?;
            return Err(error);
        }
        let unwritten = transport.outgoing.bytes.len();
        tokio::select! {
            read = from.read(&mut bytes) => match read? {
                0 => return Ok(()),
                count => transport.incoming.push(&bytes[..count]),
            },
            written = to.write(&transport.outgoing.bytes), if unwritten > 0 => {
                drop(transport.outgoing.bytes.drain(..written?));
            }
            Some(event) = happened.recv(), if !transport.is_exchanging && unwritten < MAX_UNWRITTEN => {
                channels.on_event(event, &mut transport.outgoing)?;
            }
        }
    }
}

/// Handles all messages that have arrived completely.
fn take(transport: &mut Transport, channels: &mut Channels) -> io::Result<()> {
    while let Some(message) = transport.next()? {
        channels.handle(&message, &mut transport.outgoing)?;
    }
    Ok(())
}
