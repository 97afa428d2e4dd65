//! Threads for blocking I/O on the standard streams, so that the connection keeps running meanwhile.

use crate::error::CliError;
use crate::output;
use std::io::{ErrorKind, Read, Write};
use std::thread::{self, JoinHandle};
use tokio::sync::mpsc;

/// The maximum size of one input message, which is below the limits of the gateway and the agent.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// The capacity of each channel between an I/O thread and the connection, in chunks.
const WAITING: usize = 4;

/// Spawns a thread that reads `from` in chunks until its end, and returns the receiver of the chunks. A blocked read
/// cannot be interrupted, so the thread may live until the process exits.
pub(super) fn reader(mut from: Box<dyn Read + Send>) -> mpsc::Receiver<Vec<u8>> {
    let (chunks, read) = mpsc::channel(WAITING);
    thread::spawn(move || {
        let mut bytes = vec![0; CHUNK_BYTES];
        loop {
            match from.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(count) if count > 0 && chunks.blocking_send(bytes[..count].to_vec()).is_ok() => {}
                Ok(_) | Err(_) => return,
            }
        }
    });
    read
}

/// Spawns a thread that writes each chunk to `to` immediately. The thread ends when the sender is dropped or a write
/// fails, and returns the first error.
pub(super) fn spawn_writer(
    mut to: Box<dyn Write + Send>,
) -> (mpsc::Sender<Vec<u8>>, JoinHandle<Result<(), CliError>>) {
    let (chunks, mut waiting) = mpsc::channel::<Vec<u8>>(WAITING);
    let writing = thread::spawn(move || {
        while let Some(chunk) = waiting.blocking_recv() {
            output::write_bytes(&chunk, &mut to)?;
        }
        Ok(())
    });
    (chunks, writing)
}
