//! The stream of what happens to work and nodes.

use crate::ledger::WorkLedger;
use crate::wording;
use crate::work::WorkId;
use std::pin::Pin;
use std::task::{Context, Poll};
use tidegate_scheduler::event::{Ending, NodeChange, What};
use tidegate_scheduler::ids::NodeId;
use tokio::sync::mpsc;

/// The maximum number of events that are buffered for one reader.
const BACKLOG: usize = 1 << 16;

/// An event that the log has recorded. All replicas see the same events in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkEvent {
    Submitted {
        id: WorkId,
    },
    Started {
        id: WorkId,
        index: u32,
        attempt: u32,
        node: NodeId,
    },
    /// An attempt has ended without a result, and another follows.
    Requeued {
        id: WorkId,
        index: u32,
        reason: String,
    },
    /// All elements have ended.
    Ended {
        id: WorkId,
        ending: Ending,
    },
    Node {
        node: NodeId,
        pool: String,
        change: NodeChange,
    },
    /// Events are missing here: the reader was too slow, or the replica has caught up by a snapshot.
    Missed,
}

impl WorkEvent {
    fn of(what: &What, ledger: &WorkLedger) -> Option<WorkEvent> {
        let id = |run| ledger.work(run).map(|work| work.id.clone());
        Some(match what {
            What::Submitted { run, .. } => WorkEvent::Submitted { id: id(*run)? },
            What::Started { slot, node, attempt, .. } => {
                WorkEvent::Started { id: id(slot.run)?, index: slot.element, attempt: *attempt, node: *node }
            }
            What::Requeued { slot, reason, report, .. } => {
                let reason = wording::describe_requeue(reason, report.as_deref());
                WorkEvent::Requeued { id: id(slot.run)?, index: slot.element, reason }
            }
            What::RunEnded { run, ending } => WorkEvent::Ended { id: id(*run)?, ending: *ending },
            What::Node { node, pool, change } => {
                WorkEvent::Node { node: *node, pool: pool.clone(), change: change.clone() }
            }
            _ => return None,
        })
    }
}

/// A stream of events, which ends with the scheduler. A slow reader delays nothing.
#[derive(Debug)]
pub struct WorkEvents(mpsc::Receiver<WorkEvent>);

impl WorkEvents {
    pub(crate) fn channel() -> (mpsc::Sender<WorkEvent>, WorkEvents) {
        let (sender, receiver) = mpsc::channel(BACKLOG);
        (sender, WorkEvents(receiver))
    }

    /// Waits for the next event. Returns `None` once the scheduler has ended.
    pub async fn next(&mut self) -> Option<WorkEvent> {
        self.0.recv().await
    }
}

impl futures_core::Stream for WorkEvents {
    type Item = WorkEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WorkEvent>> {
        self.0.poll_recv(context)
    }
}

#[derive(Default)]
pub(crate) struct EventReaders(pub(crate) Vec<mpsc::Sender<WorkEvent>>);

impl EventReaders {
    pub(crate) fn record(&mut self, what: &What, ledger: &WorkLedger) {
        if !self.0.is_empty()
            && let Some(event) = WorkEvent::of(what, ledger)
        {
            self.send(&event);
        }
    }

    pub(crate) fn send(&mut self, event: &WorkEvent) {
        // The last free slot gets `Missed`, so a reader always learns that events were dropped.
        self.0.retain(|reader| match reader.capacity() {
            0 => !reader.is_closed(),
            1 => reader.try_send(WorkEvent::Missed).is_ok(),
            _ => reader.try_send(event.clone()).is_ok(),
        });
    }
}
