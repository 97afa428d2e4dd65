//! The calls to a cloud, their responses, and the limits on how often they may be made.

use crate::ids::{Fence, NodeId};
use crate::mutants::{self, Mutant};
use crate::policy::Scarcity;
use crate::time::Millis;

/// One call to a cloud. The driver must return exactly one [`CloudAnswer`] for each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudCall {
    /// Lists the resources that have the account's tag.
    List {
        /// Whether to also list disks, network cards and addresses that have no VM.
        with_leftovers: bool,
    },
    /// Creates the VM of a node. Repeating the call with the same node and zone is the same request.
    Create {
        node: NodeId,
        /// The zone in which to create the VM. Empty if the cloud chooses.
        zone: String,
    },
    Delete {
        vm: String,
    },
    /// Looks up one VM by its id.
    Describe {
        vm: String,
    },
    /// Reads the end of the console output of a VM that has not joined.
    ReadBootLog {
        node: NodeId,
        vm: String,
    },
}

/// The response to a [`CloudCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudAnswer {
    Listed(Result<Vec<ListedVm>, CallFailure>),
    Created {
        node: NodeId,
        result: Result<ListedVm, CallFailure>,
    },
    Deleted {
        vm: String,
        /// On success, `true` if the cloud reports that the VM is gone, and `false` if it has only accepted the call.
        result: Result<bool, CallFailure>,
    },
    Described {
        vm: String,
        /// On success, the VM, or `None` if the cloud does not know it.
        result: Result<Option<ListedVm>, CallFailure>,
    },
    BootLog {
        node: NodeId,
        result: Result<String, CallFailure>,
    },
}

/// A VM as its cloud describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedVm {
    pub id: String,
    /// The node that the VM's tag names.
    pub node: NodeId,
    pub state: VmState,
    /// The VM's zone. Empty if the cloud does not report it.
    pub zone: String,
    /// The VM's private address. Empty if the cloud does not report it.
    pub address: String,
    /// The time until the VM's eviction, if the listing announces one.
    pub notice: Option<Millis>,
    /// The reason why the cloud has ended the VM, if it has done so of its own accord.
    pub end: Option<VmEnd>,
    /// The time since the cloud stopped billing the VM, if it has done so and says when.
    pub unbilled_for: Option<Millis>,
}

/// The reason why a cloud has ended a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VmEnd {
    /// The cloud has taken a low-priority VM back.
    Evicted,
    /// The cloud accepted the request, and then found no capacity. Holds the cloud's message.
    Shortage(String),
    /// The cloud accepted the request, and then found a quota of the whole account used up. Holds the cloud's message.
    Quota(String),
    /// The runs wrote too much. Holds the cloud's message.
    Storage(String),
    /// The runs took too much memory. Holds the attempts that the agent had last seen above their requests.
    Memory(Vec<Fence>),
}

/// The state of a VM in its cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmState {
    /// Starting or running.
    Live,
    /// Powered off. It may still be billed.
    Stopped,
    /// Being deleted. It still exists, but is no longer billed, and will never run again.
    Ending,
    Gone,
    /// Not a VM, but a resource that one has left behind: a disk, a network card, an address, or the record of a failed
    /// allocation.
    Leftover,
}

impl VmState {
    /// Returns `true` if the cloud may charge for a VM in this state. A VM keeps its node for as long as it is billed,
    /// and is deleted repeatedly for as long as it exists.
    pub(super) fn is_billed(self) -> bool {
        match self {
            VmState::Live | VmState::Stopped | VmState::Leftover => true,
            VmState::Ending => mutants::is(Mutant::BillEndingVm),
            VmState::Gone => false,
        }
    }
}

/// The error from a failed call to a cloud.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallFailure {
    pub kind: FailureKind,
    /// The cloud's error code and message.
    pub message: String,
}

/// The kind of a failure, which decides whether and when the call is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The zone has no VM of the requested size, or its subnet has no free address.
    StockOut,
    /// A quota of the cloud is used up. Holds its scope.
    Quota(Scarcity),
    Throttled {
        /// The delay that the cloud requests before a retry, or 0 if it names none.
        wait: Millis,
    },
    /// There was no response, or the response leaves open whether the call took effect.
    Uncertain,
    /// The same call would be refused again.
    Refused,
}

/// The intervals and timeouts of a reconciler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pacing {
    /// The interval between listings while VMs are being created or deleted. Calls without effect are repeated after twice
    /// this time.
    pub list_busy: Millis,
    /// The interval between listings while nothing is changing.
    pub list_idle: Millis,
    /// The interval between listings that include leftovers.
    pub sweep: Millis,
    /// The time for which the listings of an eventually consistent cloud may lack a new VM, or still have a deleted one.
    pub settle: Millis,
    /// The time for which the cloud may answer that it does not know a VM that it has just created.
    pub denial: Millis,
    /// The time after which an unfinished deletion is reported as a problem.
    pub overdue: Millis,
    /// The time for which a zone is avoided for a size that is out of stock there.
    pub stock_out: Millis,
    /// The minimum interval between calls, after a burst of ten.
    pub call: Millis,
}

impl Pacing {
    /// Derives all intervals from `poll`, the interval between listings while VMs are being created or deleted. The
    /// typical value is 5 s.
    pub fn every(poll: Millis) -> Pacing {
        let times = |factor: u64| Millis(poll.0.saturating_mul(factor));
        Pacing {
            list_busy: poll,
            list_idle: times(6),
            sweep: times(60),
            settle: times(60),
            denial: times(60),
            overdue: times(180),
            stock_out: times(36),
            call: Millis(poll.0 / 25),
        }
    }

    pub(super) fn repeat(&self) -> Millis {
        self.list_busy.after(self.list_busy)
    }
}

/// The rate limiter that all calls to one account share.
#[derive(Debug, Default)]
pub(super) struct CallLimiter {
    in_flight: u32,
    /// The time by which all calls so far would have been made at the steady rate.
    paid_until: Millis,
    paused_until: Millis,
    throttles: u32,
}

impl CallLimiter {
    const IN_FLIGHT: u32 = 64;
    const BURST: u64 = 10;

    /// Returns `true`, and counts the call, if the limits allow a call at `now`.
    pub(super) fn admit(&mut self, now: Millis, pacing: &Pacing) -> bool {
        let may = self.in_flight < Self::IN_FLIGHT
            && self.paused_until <= now
            && self.paid_until.since(now).0 <= pacing.call.0 * Self::BURST;
        if may {
            self.in_flight += 1;
            self.paid_until = self.paid_until.max(now).after(pacing.call);
        }
        may
    }

    /// Records the response to a call. A throttled call pauses all others, for longer with each consecutive throttle.
    pub(super) fn on_response(&mut self, now: Millis, failure: Option<&CallFailure>, pacing: &Pacing) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match failure.map(|failure| failure.kind) {
            Some(FailureKind::Throttled { wait }) => {
                // Concurrent calls are throttled together, so they increase the back-off only once.
                self.throttles += u32::from(self.paused_until <= now);
                let pause = Millis((pacing.list_busy.0 / 4) << self.throttles.min(5));
                self.paused_until = self.paused_until.max(now.after(pause.max(wait.min(pacing.settle))));
            }
            _ if self.paused_until <= now => self.throttles = 0,
            _ => {}
        }
    }
}
