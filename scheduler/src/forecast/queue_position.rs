//! The position of a run in the queue of its pool: teams take turns by their shares, as in the planner.

use crate::index::Rank;
use crate::plan::Situation;
use crate::plan::share_with;
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// After this many starts the rest is counted by rank.
const STARTS: u64 = 100_000;

/// The position of a run in the queue of its pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueuePosition {
    /// Elements that start before it; a gang counts as one.
    pub(super) ahead: u64,
    /// All elements in the queue.
    pub(super) waiting: u64,
    /// The run is so far behind that it is not simulated.
    pub(super) far: bool,
    /// A run of another team comes first only because its team has a lower share.
    pub(super) by_share: bool,
}

/// A waiting run in the queue of a pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingRun<'a> {
    pub(super) rank: Rank,
    pub(super) team: &'a str,
    /// How many elements may start; 1 for a gang.
    pub(super) starts: u64,
    /// What one start takes, in millionths of a node.
    pub(super) part: u64,
}

/// The position of the run with this rank.
pub(super) fn position(
    situation: &Situation<'_>,
    pool: &Pool,
    mut queue: Vec<WaitingRun<'_>>,
    own: Rank,
) -> QueuePosition {
    queue.sort_unstable_by_key(|run| run.rank);
    let waiting = queue.iter().map(|run| run.starts).sum();
    let by_rank = queue.iter().filter(|run| run.rank < own).map(|run| run.starts).sum();
    let mut position = QueuePosition { ahead: by_rank, waiting, far: false, by_share: false };
    let mut teams: BTreeMap<&str, Vec<WaitingRun<'_>>> = BTreeMap::new();
    for run in queue.iter().rev() {
        teams.entry(run.team).or_default().push(*run);
    }
    if pool.settings.order == crate::command::QueueOrder::Strict || teams.len() < 2 {
        return position;
    }
    let mut teams: Vec<(Ratio, Vec<WaitingRun<'_>>)> =
        teams.into_iter().map(|(team, runs)| (share_with(situation, pool, team, 0), runs)).collect();
    let key = |(share, runs): &(Ratio, Vec<WaitingRun<'_>>)| {
        runs.last().map(|run| (run.rank.band(), *share, run.rank))
    };
    let mut order: BinaryHeap<_> =
        teams.iter().enumerate().filter_map(|(at, team)| Some(Reverse((key(team)?, at)))).collect();
    position.ahead = 0;
    while let Some(Reverse(((_, _, rank), at))) = order.pop().filter(|_| position.ahead < STARTS) {
        if rank == own {
            return position;
        }
        position.ahead += 1;
        position.by_share |= rank > own;
        let (share, runs) = &mut teams[at];
        if let Some(first) = runs.last_mut() {
            share.over += u128::from(first.part) * 1000;
            first.starts -= 1;
            if first.starts == 0 {
                runs.pop();
            }
        }
        order.extend(key(&teams[at]).map(|key| Reverse((key, at))));
    }
    position.ahead = position.ahead.max(by_rank);
    position
}
