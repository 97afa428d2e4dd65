//! Receives messages from one stream. The inbox reads no further than needed to complete a frame, so that the stream's
//! flow control slows the sender down.

use quinn::RecvStream;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use crate::{
    close::CloseReason,
    error::{FrameError, LinkRecvError},
    frame::Decoder,
};

/// Maximum number of chunks read at once, which saves taking a lock for each packet.
const MAX_CHUNKS: usize = 32;

pub(super) struct Inbox(Mutex<InboxReader>);

struct InboxReader {
    stream: RecvStream,
    decoder: Decoder,
}

impl Inbox {
    pub(super) fn new(stream: RecvStream, max_frame: usize) -> Self {
        Self(Mutex::new(InboxReader { stream, decoder: Decoder::new(max_frame) }))
    }

    /// Returns the next message. No message is lost if the future is dropped.
    pub(super) async fn recv<T: DeserializeOwned>(&self) -> Result<T, LinkRecvError> {
        self.0.lock().await.next().await
    }

    /// Waits for one message, then appends it and any others that have already arrived to `into`, at most `max` in
    /// total. Returns the number of messages appended.
    pub(super) async fn recv_many<T: DeserializeOwned>(
        &self,
        into: &mut Vec<T>,
        max: usize,
    ) -> Result<usize, LinkRecvError> {
        let mut reader = self.0.lock().await;
        into.push(reader.next().await?);
        let mut count = 1;
        while count < max
            && let Some(value) = reader.decoder.next()?
        {
            into.push(value);
            count += 1;
        }
        Ok(count)
    }
}

impl InboxReader {
    async fn next<T: DeserializeOwned>(&mut self) -> Result<T, LinkRecvError> {
        loop {
            if let Some(value) = self.decoder.next()? {
                return Ok(value);
            }
            let mut chunks: [_; MAX_CHUNKS] = std::array::from_fn(|_| Default::default());
            match self.stream.read_chunks(&mut chunks).await {
                Ok(Some(count)) => chunks.iter().take(count).for_each(|chunk| self.decoder.push(chunk)),
                Ok(None) if self.decoder.pending() > 0 => return Err(FrameError::CutOff.into()),
                Ok(None) => return Err(LinkRecvError::Finished),
                Err(quinn::ReadError::ConnectionLost(error)) => {
                    return Err(LinkRecvError::Closed(error.into()));
                }
                Err(error) => {
                    let reason = format!("the peer aborted a message stream: {error}");
                    return Err(LinkRecvError::Closed(CloseReason::Protocol { reason }));
                }
            }
        }
    }
}
