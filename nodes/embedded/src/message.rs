//! What the driver gets from handles, disk and network, and what it gives to them.

use crate::driver::EmbeddedDriver;
use crate::error::SchedulerError;
use crate::ledger::{BuilderNames, Incarnation, WorkLedger};
use serde::{Deserialize, Serialize};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::consensus::{PeerMessage, Persist, SnapshotPoint};
use tidegate_scheduler::ids::{Fence, NodeId, RequestKey, RunId};
use tidegate_scheduler::message::Report;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, Outcome, Refusal, State};
use tokio::sync::{mpsc, oneshot};

pub(crate) type Responder<T> = oneshot::Sender<Result<T, SchedulerError>>;

/// Runs on the driver's task.
pub(crate) type DriverJob = Box<dyn FnOnce(&mut EmbeddedDriver) + Send>;

/// The way to the driver. What is sent after its end is dropped, and with it any responder.
#[derive(Clone)]
pub(crate) struct DriverInbox(pub(crate) mpsc::UnboundedSender<DriverJob>);

impl DriverInbox {
    pub(crate) fn run(&self, job: impl FnOnce(&mut EmbeddedDriver) + Send + 'static) {
        drop(self.0.send(Box::new(job)));
    }

    pub(crate) fn step(&self, input: Input) {
        self.run(|driver| driver.step(input));
    }

    pub(crate) fn fail(&self, error: SchedulerError) {
        self.run(|driver| driver.fail(error));
    }
}

/// What replicas tell each other beside Raft. All but the last three go to the leader.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum ReplicaMessage {
    Command {
        number: u64,
        key: Option<RequestKey>,
        command: ClientCommand,
        /// Comes with the first command of a start, whose answer thus confirms it.
        declares: Option<BuilderNames>,
    },
    Ended {
        node: NodeId,
        report: Box<Report>,
    },
    /// Asks to make calls, and for a lease that counts from `sent`.
    Alive {
        process: Incarnation,
        sent: Millis,
        /// An earlier life that has shut down in order, but could not tell a majority.
        former: Option<Incarnation>,
        /// Its calls that wait for work.
        waits: Vec<(Fence, RunId)>,
    },
    Leave(Incarnation),
    Adopt {
        run: RunId,
        by: Incarnation,
    },
    Answer {
        number: u64,
        result: Result<Outcome, Refusal>,
    },
    Lease {
        process: Incarnation,
        sent: Millis,
    },
    /// The waits of this call can never end.
    Deadlock(Fence),
}

/// The links to the other replicas. What cannot be sent now is dropped, and its sender repeats it.
pub(crate) trait ReplicaLinks: Send {
    fn raft(&self, to: u64, message: &PeerMessage);
    /// Returns whether the message is on its way.
    fn tell(&self, to: u64, message: &ReplicaMessage) -> bool;
    fn snapshot(&self, to: u64, message: PeerMessage);
    fn reaches(&self, replica: u64) -> bool;
    /// The addresses at which the last attempt to connect has ended with a refused certificate.
    fn strangers(&self) -> Vec<String>;
}

/// Work for the thread that owns the folder.
pub(crate) enum FolderJob {
    Write(Persist),
    Save {
        point: SnapshotPoint,
        state: Box<State>,
        ledger: Box<WorkLedger>,
    },
    Compact(u64),
    /// The machine version has risen to this.
    Version(u32),
    /// For the next start: this life has shut down in order, and no majority knows it.
    ShutDown(Incarnation),
}
