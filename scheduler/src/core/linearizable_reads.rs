//! Serves linearizable reads: a read completes once the local state contains everything that was committed before the
//! read arrived.
//!
//! Waiting reads share one request to the leader. Reads that arrive while that request is in flight share the next one.
//! A new request never replaces an earlier one, so a response counts however late it arrives in its term.

use super::Core;
use super::pending_reads::Reader;
use crate::consensus::SHORTEST_TIMEOUT;
use crate::effect::Effect;
use crate::ids::ClientToken;
use crate::mutants::{self, Mutant};
use crate::time::Millis;

/// The time after which another request is sent, because the last one may have been lost or may just be slow. Unless
/// new reads wait, it is stretched like the election timeout.
const RESEND_AFTER: Millis = Millis(150);

impl Core {
    pub(crate) fn read(&mut self, token: ClientToken) {
        self.reads.waiting.push(Reader::Client(token));
    }

    /// Returns the time at which another request is due, or `None` if no read waits for a response.
    pub(super) fn find_next_read_request(&self) -> Option<Millis> {
        if self.reads.unconfirmed.is_empty() {
            return None;
        }
        if !self.reads.waiting.is_empty() || mutants::is(Mutant::DropLateReads) {
            return Some(self.reads.sent_at.after(RESEND_AFTER));
        }
        let stretched = RESEND_AFTER.0 * self.consensus.election_timeout().0 / SHORTEST_TIMEOUT.0;
        Some(self.reads.sent_at.after(Millis(stretched)))
    }

    pub(super) fn confirm_reads(&mut self, responses: Vec<(u64, Vec<u8>)>) {
        self.reads.enter_term(self.consensus.term());
        for (index, context) in responses {
            self.reads.confirm(index, &context);
        }
    }

    /// Sends a request if reads wait for one, or if the last request has had no response. Returns `true` if Raft has new
    /// work to do.
    pub(super) fn request_reads(&mut self) -> bool {
        let now = self.moment.elapsed;
        self.reads.enter_term(self.consensus.term());
        let is_due = match self.find_next_read_request() {
            Some(at) => at <= now,
            None => !self.reads.waiting.is_empty(),
        };
        if !is_due {
            return false;
        }
        if mutants::is(Mutant::StaleRead) && self.consensus.leads() && !self.reads.waiting.is_empty() {
            let readers = std::mem::take(&mut self.reads.waiting);
            self.reads.confirmed.push((self.state.applied(), readers));
            return true;
        }
        let context = self.reads.start_request(now);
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
