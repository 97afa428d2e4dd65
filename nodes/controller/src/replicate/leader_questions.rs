//! What a follower remembers of its questions to the leader.

use std::sync::atomic::AtomicU64;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The questions of this controller to the leader. One is asked at a time, and reads that wait meanwhile share the next one.
#[derive(Default)]
pub(crate) struct LeaderQuestions {
    /// The number of questions that were begun.
    pub(super) started: AtomicU64,
    pub(super) last: Mutex<LastQuestion>,
    /// Held by the client that asks for phases on behalf of all.
    pub(super) phases: Mutex<()>,
}

#[derive(Default)]
pub(super) struct LastQuestion {
    /// The number of the last question that was answered.
    pub(super) completed: u64,
    /// The term of the answer, and the last change in it.
    pub(super) known: (u64, u64),
    /// When a read has waited in vain for entries of the leader.
    pub(super) lagged: Option<Instant>,
}
