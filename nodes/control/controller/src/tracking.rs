//! Sends metrics, parameters and tags through the log into history.
//!
//! One batch is in flight at a time. Requests that arrive meanwhile form the next batch, so a lone request does not
//! wait. A batch completes when this controller's history has written it, so data enters the log no faster than history
//! can store it.

use crate::controller::Controller;
use std::collections::VecDeque;
use thiserror::Error;
use tidegate_history::tracking::{TrackingRefusal, TrackingRequest, TrackingVerdict};
use tidegate_os::locked;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::command::ClientCommand;
use tidegate_wire::peer::MAX_COMMAND;
use tokio::sync::oneshot;

/// The size limit of a batch's requests, in bytes. It leaves 1 KiB for the command that wraps them.
const MAX_BATCH: usize = MAX_COMMAND - 1024;

/// The maximum size of the queued requests, in bytes. Above it, new requests are refused.
const MAX_WAITING: usize = 32 << 20;

/// The reason why a change to a tracked item was not confirmed.
#[derive(Clone, Debug, Error)]
pub enum TrackError {
    #[error(transparent)]
    Refused(#[from] TrackingRefusal),
    #[error(transparent)]
    NotLogged(#[from] Refusal),
    #[error("the change has {0} bytes, and at most {MAX_BATCH} are possible")]
    TooLarge(usize),
    #[error("this controller's run history lags behind the log. Nothing was changed; send the request again")]
    Lagging,
}

type WaitingRequest = (Vec<u8>, oneshot::Sender<Result<String, TrackError>>);

/// The requests that wait for the next batch.
#[derive(Default)]
pub(crate) struct TrackingQueue {
    waiting: VecDeque<WaitingRequest>,
    bytes: usize,
    is_sending: bool,
}

impl TrackingQueue {
    /// Removes the next batch from the queue, and returns it. If the batch is empty, marks the queue as no longer
    /// sending.
    fn take(&mut self) -> Vec<WaitingRequest> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while self.waiting.front().is_some_and(|(next, _)| bytes + next.len() <= MAX_BATCH)
            && let Some(next) = self.waiting.pop_front()
        {
            bytes += next.0.len();
            batch.push(next);
        }
        self.bytes -= bytes;
        self.is_sending = !batch.is_empty();
        batch
    }
}

impl Controller {
    /// Changes a tracked item, and returns its id. On success, the change is durable on a majority of the controllers,
    /// and recorded in this controller's history. Must be called inside an actix system.
    pub async fn track(&self, request: &TrackingRequest) -> Result<String, TrackError> {
        let request = request.encode();
        let (reply, replied) = oneshot::channel();
        if request.len() > MAX_BATCH {
            return Err(TrackError::TooLarge(request.len()));
        }
        {
            let mut queue = locked(&self.0.tracking);
            if queue.bytes > MAX_WAITING {
                return Err(TrackError::Lagging);
            }
            queue.bytes += request.len();
            queue.waiting.push_back((request, reply));
            // Send from a separate task, because this client may disconnect while other requests are still waiting.
            if !std::mem::replace(&mut queue.is_sending, true) {
                actix_rt::spawn(self.clone().send_batches());
            }
        }
        replied.await.unwrap_or(Err(Refusal::Uncertain.into()))
    }

    async fn send_batches(self) {
        loop {
            let batch = locked(&self.0.tracking).take();
            if batch.is_empty() {
                return;
            }
            let mut verdicts = self.send_batch(&batch).await.map(Vec::into_iter);
            for (_, reply) in batch {
                let verdict = verdicts.as_mut().map_err(|error| error.clone());
                // The client may have gone.
                drop(reply.send(verdict.and_then(|all| Ok(all.next().ok_or(Refusal::Uncertain)??))));
            }
        }
    }

    async fn send_batch(&self, requests: &[WaitingRequest]) -> Result<Vec<TrackingVerdict>, TrackError> {
        let history = self.history();
        if history.is_behind() || self.settle_history().await != Ok(true) {
            return Err(TrackError::Lagging);
        }
        let number = rand::random();
        let batch = history.begin_batch(number, requests.iter().map(|(request, _)| request.as_slice()));
        let logged = self.execute_on_leader_with(None, ClientCommand::Track(batch)).await;
        // If history could not be written, there are no verdicts.
        let _settled = self.settle_history().await;
        history.take_verdicts(number).ok_or_else(|| logged.err().unwrap_or(Refusal::Uncertain).into())
    }
}
