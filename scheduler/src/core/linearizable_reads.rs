//! Serves linearizable reads: a read completes once the local state contains everything that was committed before the
//! read arrived.
//!
//! Waiting reads share one request to the leader. Reads that arrive while that request is in flight share the next one.

use super::Core;
use super::pending_reads::{ReadRequest, Reader};
use crate::effect::Effect;
use crate::ids::ClientToken;
use crate::mutants::{self, Mutant};
use crate::time::Millis;

/// The timeout after which a read request is sent again, because it may have been lost or have reached a previous
/// leader.
const RESEND_AFTER: Millis = Millis(150);

impl Core {
    pub(crate) fn read(&mut self, token: ClientToken) {
        self.reads.waiting.push(Reader::Client(token));
    }

    /// Sends a request for the waiting reads, or resends a request that has had no response. Returns `true` if Raft has
    /// new work to do.
    pub(super) fn request_reads(&mut self) -> bool {
        let now = self.moment.elapsed;
        let term = self.consensus.term();
        if let Some(request) =
            self.reads.request.take_if(|request| request.resend_at <= now || request.term != term)
        {
            self.reads.waiting.splice(0..0, request.readers);
        }
        if self.reads.waiting.is_empty() || self.reads.request.is_some() {
            return false;
        }
        if mutants::is(Mutant::StaleRead) && self.consensus.leads() {
            let readers = std::mem::take(&mut self.reads.waiting);
            self.reads.confirmed.push((self.state.applied(), readers));
            return true;
        }
        self.reads.number += 1;
        let mut context = self.reads.salt.to_vec();
        context.extend(self.reads.number.to_be_bytes());
        let readers = std::mem::take(&mut self.reads.waiting);
        let resend_at = now.after(RESEND_AFTER);
        self.reads.request = Some(ReadRequest { context: context.clone(), readers, resend_at, term });
        self.consensus.read(context);
        true
    }

    pub(super) fn serve_reads(&mut self) {
        let applied = self.state.applied();
        let ready: Vec<_> = self.reads.confirmed.extract_if(.., |(index, _)| *index <= applied).collect();
        for reader in ready.into_iter().flat_map(|(_, readers)| readers) {
            match reader {
                Reader::Client(token) => self.effects.push_back(Effect::Readable { token }),
                Reader::Machine(request) => self.renew_lease(&request),
                Reader::Follower(token, view) => {
                    self.follow(*view);
                    self.effects.push_back(Effect::Readable { token });
                }
            }
        }
    }
}
