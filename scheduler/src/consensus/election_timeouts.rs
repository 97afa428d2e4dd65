//! Computes election timeouts deterministically, so that the same history elects the same leader.
//!
//! A tick is 10 ms. A controller waits 400 ms, plus 80 ms for each rank before its own in the term. No two controllers
//! start an election at the same moment, and the order changes with the term. On a slow network, `delays`
//! stretches all of these times alike.

use crate::time::Millis;

pub(super) const TICK_MS: u64 = 10;
/// The interval between heartbeats, in ticks (50 ms).
pub(super) const HEARTBEAT_TICKS: usize = 5;
/// The shortest election timeout, in ticks (400 ms).
pub(super) const ELECTION_TICKS: usize = 40;
/// The election timeout on a fast network.
pub const SHORTEST_TIMEOUT: Millis = Millis(ELECTION_TICKS as u64 * TICK_MS);
/// The longest time for which a controller with peers sleeps, in ticks. If more time passes between two steps, the process
/// did not run.
pub(super) const MAX_SLEEP_TICKS: u64 = 15;
const RANK_TICKS: u64 = 80 / TICK_MS;
/// The number of distinct ranks. In a group with more voters, ranks repeat.
const RANKS: u64 = 9;

/// The range in which the election timeout follows the measured round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionBounds {
    pub min: Millis,
    pub max: Millis,
}

impl Default for ElectionBounds {
    fn default() -> Self {
        ElectionBounds { min: SHORTEST_TIMEOUT, max: Millis::seconds(5) }
    }
}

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
