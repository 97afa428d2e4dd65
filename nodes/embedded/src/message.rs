//! The messages between the driver and the handles, the disk and the network.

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

/// A closure that runs on the driver's task.
pub(crate) type DriverJob = Box<dyn FnOnce(&mut EmbeddedDriver) + Send>;

/// The channel for sending jobs to the driver. A job that is sent after the driver has ended is dropped, and with it
/// any responder.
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

/// A message between replicas, apart from Raft's own. All but the last three variants go to the leader.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum ReplicaMessage {
    Command {
        number: u64,
        key: Option<RequestKey>,
        command: ClientCommand,
        /// The pools and quota of the sender's builder. They are sent with the first command of a start, whose response
        /// thus confirms them.
        declares: Option<BuilderNames>,
    },
    Ended {
        node: NodeId,
        report: Box<Report>,
    },
    /// A heartbeat, which requests the right to make calls, and a lease that counts from `sent`.
    Alive {
        process: Incarnation,
        sent: Millis,
        /// An earlier incarnation of the sender that shut down cleanly, but could not notify a majority.
        former: Option<Incarnation>,
        /// The sender's calls that wait for work, each with the run that it waits for.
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
    /// The call with this fence waits for work that can never end.
    Deadlock(Fence),
}

/// The links to the other replicas. A message that cannot be sent now is dropped, and its sender repeats it.
pub(crate) trait ReplicaLinks: Send {
    fn raft(&self, to: u64, message: &PeerMessage);
    /// Sends `message` to the replica `to`. Returns `true` if the message is on its way, and `false` if it was dropped.
    fn tell(&self, to: u64, message: &ReplicaMessage) -> bool;
    fn snapshot(&self, to: u64, message: PeerMessage);
    fn reaches(&self, replica: u64) -> bool;
    /// Returns the addresses at which the last attempt to connect has ended with a refused certificate.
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
    /// The machine version has risen to the given value.
    Version(u32),
    /// Records for the next start that this incarnation has shut down cleanly, and that no majority knows it.
    ShutDown(Incarnation),
}
