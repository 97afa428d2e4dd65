//! The queue of messages to send on one stream. Frames are appended to one buffer, which the writer takes as a whole:
//! many small frames become one write, and a frame is sent at once if the writer is idle.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
};

use quinn::{Connection, SendStream, WriteError};
use tokio::sync::Notify;

use crate::{
    config::{Config, QueueLimits},
    frame::KEEP_BYTES,
};

/// The limits on a connection's unacknowledged bytes.
///
/// QUIC's priorities only order the data that it has accepted, and a few bulk streams on a slow line keep the window full.
/// Messages therefore have a reserve beyond it.
#[derive(Clone, Copy)]
pub(super) struct SendWindow {
    shared: u64,
    with_reserve: u64,
}

impl SendWindow {
    pub(super) fn new(config: &Config) -> Self {
        let shared = config.send_window as u64;
        // Each of the two message streams can have one stream window in flight.
        Self { shared, with_reserve: shared + 2 * config.stream_window as u64 }
    }

    /// Writes all of `bytes` to the message stream `stream`, using the reserve if the shared window is full.
    async fn write_all(
        self,
        connection: &Connection,
        stream: &mut SendStream,
        mut bytes: &[u8],
    ) -> Result<(), WriteError> {
        while !bytes.is_empty() {
            let write = poll_fn(|cx| {
                let written = Pin::new(&mut *stream).poll_write(cx, bytes);
                if written.is_ready() {
                    return written;
                }
                connection.set_send_window(self.with_reserve);
                let written = Pin::new(&mut *stream).poll_write(cx, bytes);
                connection.set_send_window(self.shared);
                written
            });
            let count = write.await?;
            bytes = &bytes[count..];
        }
        Ok(())
    }
}

/// The result of offering a frame to the queue.
pub(super) enum PushResult {
    /// The frame will be sent unless the connection is lost.
    Taken,
    Full,
    Closed,
}

pub(super) struct Outbox {
    limits: QueueLimits,
    state: Mutex<OutboxState>,
    /// Notifies the writer that there is new data or that the stream is ending.
    ready: Notify,
    /// Notifies senders that the queue has space or that the stream has ended.
    changed: Notify,
}

#[derive(Default)]
struct OutboxState {
    buffer: Vec<u8>,
    frames: usize,
    phase: OutboxPhase,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum OutboxPhase {
    #[default]
    Open,
    /// Accepts no more frames; the writer sends the rest and waits until the peer has received it.
    Finishing,
    /// The peer has received everything.
    Delivered,
    Lost,
}

impl Outbox {
    pub(super) fn new(limits: QueueLimits) -> Self {
        Self { limits, state: Mutex::default(), ready: Notify::new(), changed: Notify::new() }
    }

    pub(super) fn try_push(&self, frame: &[u8]) -> PushResult {
        let mut state = self.lock();
        if state.phase != OutboxPhase::Open {
            return PushResult::Closed;
        }
        if state.frames >= self.limits.frames || state.buffer.len() >= self.limits.bytes {
            return PushResult::Full;
        }
        let idle = state.buffer.is_empty();
        state.buffer.extend_from_slice(frame);
        state.frames += 1;
        drop(state);
        if idle {
            self.ready.notify_one();
        }
        PushResult::Taken
    }

    /// Queues `frame`, waiting until the queue has space. Returns `false` if the stream has ended.
    pub(super) async fn push(&self, frame: &[u8]) -> bool {
        loop {
            // Create the future before trying to push, so that a notification in between is not missed.
            let changed = self.changed.notified();
            match self.try_push(frame) {
                PushResult::Taken => return true,
                PushResult::Closed => return false,
                PushResult::Full => changed.await,
            }
        }
    }

    /// Stops accepting frames, and waits until the peer has received all queued ones. Returns `false` if the connection
    /// was lost first.
    pub(super) async fn finish(&self) -> bool {
        {
            let mut state = self.lock();
            if state.phase == OutboxPhase::Open {
                state.phase = OutboxPhase::Finishing;
            }
        }
        self.ready.notify_one();
        self.changed.notify_waiters();
        loop {
            let changed = self.changed.notified();
            match self.lock().phase {
                OutboxPhase::Delivered => return true,
                OutboxPhase::Lost => return false,
                OutboxPhase::Open | OutboxPhase::Finishing => {}
            }
            changed.await;
        }
    }

    /// Drops queued frames; waiting senders get an error.
    pub(super) fn abandon(&self) {
        self.end(OutboxPhase::Lost);
    }

    /// Sends queued frames until the stream or the connection ends.
    pub(super) async fn run(&self, mut stream: SendStream, connection: &Connection, window: SendWindow) {
        tokio::select! {
            end = self.write(&mut stream, connection, window) => self.end(end),
            _ = connection.closed() => self.end(OutboxPhase::Lost),
        }
    }

    async fn write(
        &self,
        stream: &mut SendStream,
        connection: &Connection,
        window: SendWindow,
    ) -> OutboxPhase {
        let mut batch = Vec::new();
        while self.take(&mut batch).await {
            if window.write_all(connection, stream, &batch).await.is_err() {
                return OutboxPhase::Lost;
            }
        }
        if stream.finish().is_err() {
            return OutboxPhase::Lost;
        }
        match stream.stopped().await {
            Ok(None) => OutboxPhase::Delivered,
            Ok(Some(_)) | Err(_) => OutboxPhase::Lost,
        }
    }

    /// Replaces `batch`, which was already sent, with the queued frames. Returns `false` if there will be no more.
    async fn take(&self, batch: &mut Vec<u8>) -> bool {
        batch.clear();
        batch.shrink_to(KEEP_BYTES);
        loop {
            {
                let mut state = self.lock();
                if !state.buffer.is_empty() {
                    std::mem::swap(&mut state.buffer, batch);
                    state.frames = 0;
                    drop(state);
                    self.changed.notify_waiters();
                    return true;
                }
                if state.phase != OutboxPhase::Open {
                    return false;
                }
            }
            self.ready.notified().await;
        }
    }

    fn end(&self, phase: OutboxPhase) {
        {
            let mut state = self.lock();
            if state.phase != OutboxPhase::Delivered {
                state.phase = phase;
            }
            state.buffer = Vec::new();
            state.frames = 0;
        }
        self.ready.notify_one();
        self.changed.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, OutboxState> {
        // The lock cannot be poisoned: no code that may panic runs while it is held.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn senders_wait_while_the_queue_is_full() {
        let outbox = Outbox::new(QueueLimits { frames: 2, bytes: 100 });
        assert!(outbox.push(b"a").await && outbox.push(b"b").await);
        assert!(matches!(outbox.try_push(b"c"), PushResult::Full));
        let mut batch = Vec::new();
        let (sent, _) = tokio::join!(outbox.push(b"c"), outbox.take(&mut batch));
        assert!(sent);
        assert_eq!(batch, b"ab");
        assert!(outbox.take(&mut batch).await);
        assert_eq!(batch, b"c");
    }

    #[tokio::test]
    async fn queued_bytes_are_limited() {
        let outbox = Outbox::new(QueueLimits { frames: 1000, bytes: 10 });
        assert!(matches!(outbox.try_push(&[0; 9]), PushResult::Taken));
        assert!(
            matches!(outbox.try_push(&[0; 500]), PushResult::Taken),
            "a frame may exceed the limit if the queue was below it"
        );
        assert!(matches!(outbox.try_push(&[0; 1]), PushResult::Full));
    }

    #[tokio::test]
    async fn a_waiting_sender_gets_an_error_when_the_stream_is_lost() {
        let outbox = Outbox::new(QueueLimits { frames: 1, bytes: 100 });
        assert!(outbox.push(b"a").await);
        let (sent, ()) = tokio::join!(outbox.push(b"b"), async { outbox.abandon() });
        assert!(!sent);
        assert!(matches!(outbox.try_push(b"c"), PushResult::Closed));
        assert!(!outbox.finish().await);
    }
}
