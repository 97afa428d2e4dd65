//! The position of a run in the queue of its pool: teams and people take turns by their shares, as in the planner.

use crate::ids::RunId;
use crate::index::{Index, Lane, Rank};
use crate::plan::{PlanInput, QueueWalk};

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
    /// A run of a team mate comes first only because that person has a lower share.
    pub(super) by_person: bool,
}

/// The position of a run; `None` if it is in no queue.
pub(super) fn position(input: &PlanInput<'_>, index: &Index, id: RunId) -> Option<QueuePosition> {
    let state = input.state;
    let run = state.run(id).filter(|run| run.startable() > 0)?;
    let pool = state.pool(run.pool)?;
    let queue = index.queue(run.pool)?;
    let own = Rank::of(id, run, pool.settings.order);
    let (by_rank, waiting) = queue.position(own);
    // Each lane is a part, with the starts that its next run has left. Runs of a lower band never come first.
    let lanes = queue.lanes().filter_map(|lane| {
        let mut runs = lane.order().runs().take_while(move |(rank, _)| rank.band() <= own.band());
        let (rank, starts) = runs.next()?;
        Some((lane, rank, (starts, runs)))
    });
    let mut walk = QueueWalk::new(input, pool, lanes);
    let mut position = QueuePosition { waiting, ..QueuePosition::default() };
    while let Some((lane, rank, (starts, mut runs))) = walk.next().filter(|_| position.ahead < STARTS) {
        if rank == own {
            return Some(position);
        }
        if walk.is_last_person() {
            // Only the run's own person is left, whose runs start by rank.
            let count_ahead = |(lane, rank, (starts, _)): (&Lane, Rank, (u64, _))| {
                let before = |rank| lane.order().starts_before(rank);
                if rank < own {
                    before(own) - before(rank) - lane.order().starts_of(rank) + starts
                } else {
                    0
                }
            };
            let rest = std::iter::from_fn(|| walk.next());
            position.ahead +=
                [(lane, rank, (starts, runs))].into_iter().chain(rest).map(count_ahead).sum::<u64>();
            return Some(position);
        }
        position.ahead += 1;
        position.by_share |= rank > own && lane.team() != run.team();
        position.by_person |= rank > own && lane.team() == run.team();
        let started = state.run(rank.run())?;
        walk.charge(
            started.need.on(pool.capacity()).dominant_part(pool.capacity()) * u64::from(started.members()),
        );
        if let Some((rank, starts)) = if starts > 1 { Some((rank, starts - 1)) } else { runs.next() } {
            walk.push(lane, rank, (starts, runs));
        }
    }
    Some(QueuePosition { ahead: position.ahead.max(by_rank), ..position })
}
