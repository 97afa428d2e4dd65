//! Threads for standard input and outputs, which can block: the connection must go on meanwhile.

use crate::error::CliError;
use crate::output;
use std::io::{ErrorKind, Read, Write};
use std::thread::{self, JoinHandle};
use tokio::sync::mpsc;

/// The size of one message of input, which is below the limits of the gateway and the agent.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// Pieces that wait on the way through this process.
const WAITING: usize = 4;

/// Reads the input in pieces up to its end. The thread ends with this process: nothing can wake it while it reads.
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

/// Writes each piece at once. Once the sender is dropped, the thread ends with the first error.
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
