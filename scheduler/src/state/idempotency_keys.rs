//! Replies to requests with an idempotency key. A repeated request gets the same reply, also from another leader.

use crate::command::{ClientCommand, Outcome};
use crate::ids::{FNV_OFFSET, RequestKey, fnv1a};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use crate::refusal::Refusal;
use crate::stored;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

type KeyedReply = Result<Outcome, Refusal>;

/// One entry expires at most this many replies, plus two for each reply that it may add.
const DROPPED_AT_ONCE: usize = 64;

/// The replies of the last 24 hours, by key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IdempotencyKeys {
    answers: PageMap<RequestKey, StoredReply>,
    by_age: PageMap<(Millis, RequestKey), ()>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredReply {
    digest: u64,
    answer: KeyedReply,
}

impl IdempotencyKeys {
    /// The stored reply for this key, or a refusal if the key was used for a different request.
    pub fn answer(&self, key: RequestKey, digest: u64) -> Option<KeyedReply> {
        let known = self.answers.get(&key)?;
        Some(if known.digest == digest { known.answer.clone() } else { Err(Refusal::KeyReused) })
    }

    /// Whether a request with this key was answered in the last 24 hours.
    pub fn is_known(&self, key: RequestKey) -> bool {
        self.answers.get(&key).is_some()
    }

    /// What the request with this key achieved, if it succeeded.
    pub fn outcome(&self, key: RequestKey) -> Option<&Outcome> {
        self.answers.get(&key)?.answer.as_ref().ok()
    }

    /// Keeps the reply to a request with a key.
    pub fn remember(&mut self, key: RequestKey, digest: u64, now: Millis, reply: KeyedReply) {
        if mutants::is(Mutant::ForgetKeys) {
            return;
        }
        self.answers.insert(key, StoredReply { digest, answer: reply });
        self.by_age.insert((now, key), ());
    }

    /// Drops replies that are older than 24 hours, and the oldest beyond the limit. `incoming` is how many may
    /// be added next.
    pub fn expire(&mut self, now: Millis, incoming: usize) {
        for _ in 0..DROPPED_AT_ONCE + 2 * incoming {
            let oldest = self.by_age.iter().next().map(|(oldest, ())| oldest);
            let full = self.by_age.len() + incoming > agreed::KEYS;
            let due = |(at, _): &(Millis, RequestKey)| full || at.after(agreed::KEYS_KEPT) <= now;
            let Some((at, key)) = oldest.filter(due) else { return };
            self.by_age.remove(&(at, key));
            self.answers.remove(&key);
        }
    }

    /// How many replies are kept.
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether no reply is kept.
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }
}

/// A hash that tells requests apart: FNV-1a over the encoded command.
pub fn digest(command: &ClientCommand) -> u64 {
    // A request that is repeated after the machine version has risen is the same request.
    let bytes = stored::write(command.as_environment_command().as_ref().unwrap_or(command));
    fnv1a(FNV_OFFSET, &bytes)
}
