//! The position of a run in the queue of its pool: teams take turns by their shares, as in the planner.

use crate::command::QueueOrder;
use crate::ids::RunId;
use crate::index::{Index, Rank};
use crate::plan::PlanInput;
use crate::plan::share_with;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// After this many starts the rest is counted by rank.
const STARTS: u64 = 100_000;

/// The position of a run in the queue of its pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueuePosition {
    /// Elements that start before it; a gang counts as one.
    pub(super) ahead: u64,
    /// All elements in the queue.
    pub(super) waiting: u64,
    /// A run of another team comes first only because its team has a lower share.
    pub(super) by_share: bool,
}

/// The position of a run; `None` if it is in no queue.
pub(super) fn position(input: &PlanInput<'_>, index: &Index, id: RunId) -> Option<QueuePosition> {
    let state = input.state;
    let run = state.run(id).filter(|run| run.startable() > 0)?;
    let pool = state.pool(run.pool)?;
    let queue = index.queue(run.pool)?;
    let own = Rank::of(id, run, pool.settings.order);
    let (by_rank, waiting) = queue.position(own);
    if pool.settings.order == QueueOrder::Strict || queue.teams().len() < 2 {
        return Some(QueuePosition { ahead: by_rank, waiting, by_share: false });
    }
    // The next run of each team, with the starts that it has left.
    let mut turns = BinaryHeap::new();
    let mut later_runs = Vec::new();
    for (at, (team, order)) in queue.orders().enumerate() {
        let share = share_with(input, pool, team, 0);
        // Runs of a lower band never come first.
        let mut runs = order.runs().take_while(move |(rank, _)| rank.band() <= own.band());
        turns.extend(runs.next().map(|(rank, starts)| Reverse((rank.band(), share, rank, starts, at))));
        later_runs.push(runs);
    }
    let mut turns_taken = vec![0; later_runs.len()];
    let mut position = QueuePosition { ahead: 0, waiting, by_share: false };
    while let Some(Reverse((_, mut share, rank, starts, at))) =
        turns.pop().filter(|_| position.ahead < STARTS)
    {
        if rank == own {
            return Some(position);
        }
        if turns.is_empty() {
            // Only the run's own team is left, whose runs start by rank.
            let (_, order) = queue.orders().nth(at)?;
            position.ahead += order.starts_before(own) - turns_taken[at];
            return Some(position);
        }
        turns_taken[at] += 1;
        position.ahead += 1;
        position.by_share |= rank > own;
        let started = state.run(rank.run())?;
        let millionths = started.need.on(pool.capacity()).dominant_part(pool.capacity());
        share.over += u128::from(millionths) * u128::from(started.members()) * 1000;
        let next = if starts > 1 { Some((rank, starts - 1)) } else { later_runs[at].next() };
        turns.extend(next.map(|(rank, starts)| Reverse((rank.band(), share, rank, starts, at))));
    }
    Some(QueuePosition { ahead: position.ahead.max(by_rank), ..position })
}
