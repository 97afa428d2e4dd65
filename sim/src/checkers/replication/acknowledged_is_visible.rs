//! S16: checks that a response to a client comes from a committed entry and agrees with what the request did, and that
//! later reads at any controller show the request's effect.

use crate::reference::ReferenceReplica;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::RequestKey;
use tidegate_scheduler::{Outcome, Refusal, State};

/// Returns `true` if `reply` leaves the request undecided, so that the client retries it.
pub(crate) fn is_undecided(reply: &Result<Outcome, Refusal>) -> bool {
    matches!(reply, Err(Refusal::NotLeader | Refusal::Uncertain | Refusal::Unavailable(_)))
}

/// Checks the `reply` that a client received for `command`.
pub(crate) fn check_reply(
    key: RequestKey,
    command: &ClientCommand,
    reply: &Result<Outcome, Refusal>,
    reference: &ReferenceReplica,
    problems: &mut Vec<String>,
) {
    let known = reference.responses(key);
    // A request that the current machine version cannot store is refused without a log entry.
    let too_new = *reply == Err(Refusal::NotUpgraded);
    if !too_new && !known.iter().any(|(_, agreed)| agreed == reply) {
        problems.push(format!(
            "S16 clients: a client was told {reply:?}, which is the answer of no committed entry; its key has the answers \
             {known:?}"
        ));
    }
    reference.requests().check_response(key, command, reply, problems);
}

/// Checks the `state` that a read at controller `by` returned. Entry `floor` was already committed when the read began.
pub(crate) fn read(
    by: u64,
    floor: u64,
    state: &State,
    reference: &ReferenceReplica,
    problems: &mut Vec<String>,
) {
    if state.applied() < floor {
        problems.push(format!(
            "S16 clients: a read at controller {by} shows entry {}, but entry {floor} was committed before it began",
            state.applied()
        ));
    }
    reference.requests().read(by, state, problems);
}
