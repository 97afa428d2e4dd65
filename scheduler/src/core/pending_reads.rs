//! Linearizable reads that wait for the leader or for the local state.

use crate::ids::{ClientToken, NodeId};
use crate::leader_view::LeaderView;
use crate::time::{Millis, Moment};

/// A request that waits for a linearizable read to be confirmed.
pub(super) enum Reader {
    Client(ClientToken),
    Machine(LeaseRequest),
    /// A view received from the leader, and the client that waits for it to be adopted.
    Follower(ClientToken, Box<LeaderView>),
}

/// A machine's request to renew its lease.
pub(super) struct LeaseRequest {
    pub(super) node: NodeId,
    pub(super) sent: Millis,
    /// The term in which this controller was the leader when the request arrived.
    pub(super) term: u64,
}

pub(crate) struct PendingReads {
    /// A salt that makes read contexts unique across controllers and restarts.
    pub(super) salt: [u8; 24],
    pub(super) number: u64,
    pub(super) waiting: Vec<Reader>,
    pub(super) request: Option<ReadRequest>,
    /// Confirmed reads, with the index that must be applied first.
    pub(super) confirmed: Vec<(u64, Vec<Reader>)>,
}

pub(super) struct ReadRequest {
    pub(super) context: Vec<u8>,
    pub(super) readers: Vec<Reader>,
    pub(super) resend_at: Millis,
    pub(super) term: u64,
}

impl PendingReads {
    pub(super) fn new(id: u64, moment: Moment) -> PendingReads {
        let mut salt = [0; 24];
        for (part, number) in salt.chunks_exact_mut(8).zip([id, moment.wall.0, moment.elapsed.0]) {
            part.copy_from_slice(&number.to_be_bytes());
        }
        PendingReads { salt, number: 0, waiting: Vec::new(), request: None, confirmed: Vec::new() }
    }

    pub(super) fn resend_at(&self) -> Option<Millis> {
        self.request.as_ref().map(|request| request.resend_at)
    }

    pub(super) fn confirm(&mut self, confirmations: Vec<(u64, Vec<u8>)>) {
        for (index, context) in confirmations {
            if let Some(request) = self.request.take_if(|request| request.context == context) {
                self.confirmed.push((index, request.readers));
            }
        }
    }
}
