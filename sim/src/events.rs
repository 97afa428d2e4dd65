//! The events of a simulation.

use crate::network::SimulatedHost;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::consensus::{PeerMessage, SnapshotPoint};
use tidegate_scheduler::ids::{Fence, NodeId, RequestKey};
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_scheduler::{Input, Outcome, Refusal};

/// The answer to a client's request.
pub(crate) type CommandResponse = Result<Outcome, Refusal>;

/// An event of the event loop.
#[derive(Debug)]
pub(crate) enum ClusterEvent {
    /// Something arrives at a controller. It waits while the controller is paused, and is lost if it is dead.
    Controller { to: u64, what: ToController },
    /// Something arrives at a VM.
    Vm { vm: u64, what: ToVm },
    /// A VM boots or disappears.
    Cloud,
    /// A client's request makes a step.
    Request { number: usize, step: RequestStep },
    /// A crashed controller restarts.
    Restart { controller: u64 },
    /// A pause of a controller ends.
    Resume { controller: u64, life: u32 },
    /// The driver of a removed controller stops.
    Stop { controller: u64, life: u32 },
    /// A client makes the planned request at this position.
    Planned { at: usize },
    /// The client that reads all the time reads again.
    Watch,
    /// The fault at this position of the schedule begins.
    Fault { at: usize },
    /// The fault at this position of the schedule ends.
    FaultEnds { at: usize },
    /// Another second has passed.
    Second,
}

/// What arrives at a controller.
#[derive(Debug)]
pub(crate) enum ToController {
    /// The wake-up that the core asked for.
    Wake { life: u32 },
    /// A sync has ended.
    Synced { life: u32 },
    /// A snapshot of the controller's own state is on the disk.
    SnapshotWritten { life: u32 },
    /// An input that the driver makes.
    Input { life: u32, input: Box<Input> },
    /// A message of another controller.
    Peer { message: Box<PeerMessage> },
    /// A snapshot of another controller has arrived.
    SnapshotStream { stream: Box<SnapshotTransfer> },
    /// A snapshot of another controller is on the disk.
    SnapshotStored { life: u32, stream: Box<SnapshotTransfer> },
    /// The link of an agent is up.
    LinkUp { node: NodeId, vm: u64, link: u64 },
    /// The link of an agent is broken.
    LinkDown { node: NodeId, vm: u64, link: u64 },
    /// A message of an agent.
    Worker { node: NodeId, vm: u64, link: u64, message: Box<FromWorker> },
    /// The provider must compare its orders with the cloud.
    Look { life: u32 },
    /// A request, from a client or passed on by another controller.
    Request { call: Box<Call> },
    /// The leader's answer to a request that was passed on.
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

/// One attempt at a request, on its way to the controller that answers.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) request: usize,
    pub(crate) attempt: u32,
    pub(crate) client: SimulatedHost,
    /// The controller that passed the request on.
    pub(crate) via: Option<u64>,
    pub(crate) what: CallKind,
}

/// What a client asks for.
#[derive(Clone, Debug)]
pub(crate) enum CallKind {
    Command { key: RequestKey, command: Box<ClientCommand> },
    Read,
    Transfer { dice: u64 },
}

/// What arrives at a VM.
#[derive(Debug)]
pub(crate) enum ToVm {
    /// Another second has passed on the VM.
    Second,
    /// A wake-up for an attempt.
    Attempt { fence: Fence },
    /// A message of a controller.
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
    /// The client sends the request, or repeats it.
    Try { attempt: u32 },
    /// An answer reaches the client.
    Response { attempt: u32, response: Box<CommandResponse>, by: u64 },
    /// The client has waited too long for an answer.
    TimeOut { attempt: u32 },
}
