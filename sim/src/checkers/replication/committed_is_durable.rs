//! Checks that every applied entry was synced by a majority of the voters at that moment, and by both majorities in
//! joint consensus.

use crate::controller::SimulatedController;
use std::collections::BTreeMap;
use tidegate_scheduler::consensus::Members;

/// Returns `true` if a majority of each group of voters in `members` has the entry with `index` and `term` on disk.
fn holds(controllers: &BTreeMap<u64, SimulatedController>, members: &Members, index: u64, term: u64) -> bool {
    let majority = |voters: &[u64]| {
        let has = |id: &&u64| controllers.get(*id).is_some_and(|other| other.disk.holds(index, term));
        voters.is_empty() || voters.iter().filter(has).count() * 2 > voters.len()
    };
    majority(&members.voters) && majority(&members.outgoing)
}

/// Checks an entry when it is applied for the first time. A leader commits according to the membership that it has
/// applied, so `members` holds the newest membership and those just before it.
pub(crate) fn check(
    controllers: &BTreeMap<u64, SimulatedController>,
    members: &[Members],
    index: u64,
    term: u64,
    problems: &mut Vec<String>,
) {
    if !members.iter().any(|members| holds(controllers, members, index, term)) {
        let reach = controllers.iter().map(|(id, other)| format!("{id} up to {}", other.disk.last()));
        problems.push(format!(
            "committed is durable: entry {index} of term {term} is applied, and no majority of {members:?} has it on disk; controllers have: \
             {}",
            reach.collect::<Vec<_>>().join(", ")
        ));
    }
}
