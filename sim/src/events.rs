//! The events of a simulation.

use crate::network::SimulatedHost;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::consensus::{PeerMessage, SnapshotPoint};
use tidegate_scheduler::ids::{Fence, NodeId, RequestKey};
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_scheduler::{Input, Outcome, Refusal};

/// The response to a client's request.
pub(crate) type CommandResponse = Result<Outcome, Refusal>;

/// An event of the event loop.
#[derive(Debug)]
pub(crate) enum ClusterEvent {
    /// An event arrives at a controller. It waits while the controller is paused, and is lost if the controller is
    /// down.
    Controller { to: u64, what: ToController },
    /// An event arrives at a VM.
    Vm { vm: u64, what: ToVm },
    /// A VM boots or disappears.
    Cloud,
    /// A client's request advances by one step.
    Request { number: usize, step: RequestStep },
    /// A crashed controller restarts.
    Restart { controller: u64 },
    /// A pause of a controller ends.
    Resume { controller: u64, life: u32 },
    /// The driver of a removed controller stops.
    Stop { controller: u64, life: u32 },
    /// A client sends the request at index `at` of the planned workload.
    Planned { at: usize },
    /// The client that reads continuously performs its next read.
    Watch,
    /// The fault at index `at` of the schedule begins.
    Fault { at: usize },
    /// The fault at index `at` of the schedule ends.
    FaultEnds { at: usize },
    /// Another second has passed.
    Second,
}

/// An event that is delivered to a controller.
#[derive(Debug)]
pub(crate) enum ToController {
    /// The wake-up that the core requested.
    Wake { life: u32 },
    /// A sync has ended.
    Synced { life: u32 },
    /// A snapshot of the controller's own state is on the disk.
    SnapshotWritten { life: u32 },
    /// An input that the driver generates.
    Input { life: u32, input: Box<Input> },
    /// A message from another controller.
    Peer { message: Box<PeerMessage> },
    /// A snapshot of another controller has arrived.
    SnapshotStream { stream: Box<SnapshotTransfer> },
    /// A snapshot of another controller is on the disk.
    SnapshotStored { life: u32, stream: Box<SnapshotTransfer> },
    /// The link of an agent is up.
    LinkUp { node: NodeId, vm: u64, link: u64 },
    /// The link of an agent is broken.
    LinkDown { node: NodeId, vm: u64, link: u64 },
    /// A message from an agent.
    Worker { node: NodeId, vm: u64, link: u64, message: Box<FromWorker> },
    /// The provider loop must compare its orders with the cloud.
    Look { life: u32 },
    /// A request, either from a client or forwarded by another controller.
    Request { call: Box<Call> },
    /// The leader's response to a forwarded request.
    Response { call: Box<Call>, response: Box<CommandResponse> },
}

/// A snapshot on its way from one controller to another.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotTransfer {
    pub(crate) from: u64,
    pub(crate) from_life: u32,
    pub(crate) to: u64,
    pub(crate) message: PeerMessage,
    pub(crate) point: SnapshotPoint,
    pub(crate) image: Vec<u8>,
}

/// One attempt at a request, on its way to the controller that responds.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) request: usize,
    pub(crate) attempt: u32,
    pub(crate) client: SimulatedHost,
    /// The controller that forwarded the request, if any.
    pub(crate) via: Option<u64>,
    pub(crate) what: CallKind,
}

/// The operation that a client requests.
#[derive(Clone, Debug)]
pub(crate) enum CallKind {
    Command { key: RequestKey, command: Box<ClientCommand> },
    Read,
    Transfer { dice: u64 },
}

/// An event that is delivered to a VM.
#[derive(Debug)]
pub(crate) enum ToVm {
    /// Another second has passed on the VM.
    Second,
    /// A wake-up for an attempt.
    Attempt { fence: Fence },
    /// A message from a controller.
    Message { controller: u64, link: u64, message: Box<ToWorker> },
    /// Messages that wait on a link must be sent.
    Pump { controller: u64, link: u64, to_controller: bool },
    /// The VM has rebooted.
    Back,
    /// A pause of the VM ends.
    Resume,
}

/// The next step of a request.
#[derive(Debug)]
pub(crate) enum RequestStep {
    /// The client sends the request, or retries it.
    Try { attempt: u32 },
    /// A response reaches the client.
    Response { attempt: u32, response: Box<CommandResponse>, by: u64 },
    /// The client's request has timed out without a response.
    TimeOut { attempt: u32 },
}
