//! Checks that a message leaves a controller only after what it promises is durable: a vote, received entries, or the
//! term of a candidate. An agent receives the acknowledgement that lets it forget an attempt only once the attempt's
//! end is committed.

use crate::controller::SimulatedController;
use std::collections::BTreeSet;
use tidegate_scheduler::consensus::{PeerMessage, PeerMessageKind};
use tidegate_scheduler::ids::Fence;

/// Checks that the controller `from` has synced everything that `message` promises to another controller.
pub(crate) fn check_message(from: &SimulatedController, message: &PeerMessage, problems: &mut Vec<String>) {
    let id = from.member.id;
    let synced = from.disk.hard_state();
    let mut broken = |what: String| {
        problems.push(format!(
            "promises are durable: controller {id} {what}, but has only synced {synced:?} and entries up to {}",
            from.disk.last()
        ));
    };
    let PeerMessage { kind, term, to, index, reject, .. } = message;
    let voted = |candidate| synced.term > *term || (synced.term == *term && synced.vote == candidate);
    match kind {
        PeerMessageKind::RequestVoteResponse if !reject && !voted(*to) => {
            broken(format!("votes for {to} in term {term}"));
        }
        PeerMessageKind::RequestVote if !voted(id) => broken(format!("stands for election in term {term}")),
        // This only tells a former leader that its term is over.
        PeerMessageKind::AppendResponse if *index == 0 => {}
        PeerMessageKind::AppendResponse if !reject && (from.disk.last() < *index || synced.term < *term) => {
            broken(format!("acknowledges entry {index} in term {term}"));
        }
        _ => {}
    }
}

/// Checks that the end of the attempt `fence` is committed (in `settled`) when controller `id` acknowledges it, since
/// the agent then forgets the attempt.
pub(crate) fn check_acknowledgement(
    id: u64,
    fence: Fence,
    settled: &BTreeSet<Fence>,
    problems: &mut Vec<String>,
) {
    if !settled.contains(&fence) {
        problems.push(format!(
            "promises are durable: controller {id} lets an agent forget {fence}, whose end is not committed"
        ));
    }
}
