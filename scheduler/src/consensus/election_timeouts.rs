//! Computes election timeouts deterministically, so that the same history elects the same leader.
//!
//! A tick is 10 ms. A controller waits 400 ms, plus 80 ms for each rank before its own in the term. No two controllers
//! start an election at the same moment, and the order changes with the term.

pub(super) const TICK_MS: u64 = 10;
/// The interval between heartbeats, in ticks (50 ms).
pub(super) const HEARTBEAT_TICKS: usize = 5;
/// The shortest election timeout, in ticks (400 ms).
pub(super) const ELECTION_TICKS: usize = 40;
const RANK_TICKS: u64 = 80 / TICK_MS;
/// The number of distinct ranks. In a group with more voters, ranks repeat.
const RANKS: u64 = 9;

/// Returns the number of ticks that controller `id` waits for a leader in `term` before it starts an election.
pub(super) fn election_ticks(id: u64, term: u64, voters: &[u64]) -> usize {
    let count = (voters.len() as u64).clamp(1, RANKS);
    // Use the position among the voters instead of the ID, because IDs are never reused and so have gaps.
    let place = voters.iter().filter(|voter| **voter < id).count() as u64;
    ELECTION_TICKS + (RANK_TICKS * ((place + term) % count)) as usize
}

/// Returns the exclusive upper bound on election timeouts, in ticks, which the Raft library requires.
pub(super) fn max_ticks() -> usize {
    ELECTION_TICKS + (RANK_TICKS * RANKS) as usize + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeouts_differ_between_members_in_each_term() {
        for voters in [vec![1], vec![1, 2, 3], vec![2, 5, 9, 10, 44]] {
            for term in 0..20 {
                let mut waits: Vec<usize> =
                    voters.iter().map(|id| election_ticks(*id, term, &voters)).collect();
                waits.sort();
                waits.dedup();
                assert_eq!(waits.len(), voters.len());
                assert!(waits.iter().all(|wait| (ELECTION_TICKS..max_ticks()).contains(wait)));
            }
        }
    }
}
