//! What passes between the connection and the task that serves one channel.

use std::sync::Arc;

use tidegate_wire::enter::TerminalSize;
use tokio::sync::{Semaphore, mpsc};

/// From the task of a channel.
pub(super) enum ChannelEvent {
    /// A connection was made, and the channel is open.
    Connected,
    NotConnected(String),
    /// This much more of the input was used.
    Taken(usize),
    Output {
        is_error: bool,
        bytes: Vec<u8>,
    },
    EndOfOutput,
    Exited(i32),
    Closed,
}

/// What the client has sent on a channel. It is closed when its sender is dropped.
pub(super) enum ChannelInput {
    Data(Vec<u8>),
    End,
    Resize(TerminalSize),
    Signal(String),
    /// The client cannot write any more of the standard output.
    OutputClosed,
}

/// The way from a channel's task to the client.
#[derive(Clone)]
pub(super) struct ChannelOutput {
    pub(super) number: u32,
    pub(super) events: mpsc::Sender<(u32, ChannelEvent)>,
    /// How many bytes the client still takes.
    pub(super) window: Arc<Semaphore>,
    pub(super) chunk_size: usize,
}

impl ChannelOutput {
    /// Sends an event. Returns false if the connection has ended.
    pub(super) async fn send_event(&self, event: ChannelEvent) -> bool {
        self.events.send((self.number, event)).await.is_ok()
    }

    /// Sends output as the client has room for it. Returns false if the channel is closed.
    pub(super) async fn print(&self, is_error: bool, bytes: &[u8]) -> bool {
        for chunk in bytes.chunks(self.chunk_size) {
            // A piece is far shorter than `u32` can count.
            let Ok(permits) = self.window.acquire_many(chunk.len() as u32).await else { return false };
            permits.forget();
            if !self.send_event(ChannelEvent::Output { is_error, bytes: chunk.to_vec() }).await {
                return false;
            }
        }
        true
    }
}
