//! Computes the position of a run in its pool's queue.
//!
//! As in the planner, runs within their team's guarantee go first, and teams and people take turns according to their
//! shares.

use crate::ids::RunId;
use crate::index::{Index, Lane, Rank};
use crate::plan::{PlanInput, PoolConstraints, QueueWalk};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Run;

/// The maximum number of steps in which turns are simulated. The remaining runs are counted by rank.
const STEPS: u64 = 100_000;

/// The position of a run in the queue of its pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueuePosition {
    /// The number of elements that start before the run. A gang counts as one.
    pub(super) ahead: u64,
    /// The total number of elements in the queue.
    pub(super) waiting: u64,
    /// Whether a run of another team comes first only because its team has a lower share.
    pub(super) by_share: bool,
    /// Whether a run of another person in the team comes first only because that person has a lower share.
    pub(super) by_person: bool,
    /// If the run would borrow, the first run of another team that is within its guarantee.
    pub(super) first_owner: Option<RunId>,
}

/// Returns the queue position of the run `id`, or `None` if the run is not in a queue.
///
/// It replays the planner's walk over the queue, one start at a time, until the run has its turn. If the pool has owners, the
/// walk has two rounds: the first defers each run that would borrow, and the second takes the deferred runs.
///
/// *Owners* are teams with a guarantee in the pool. A *start* is one element, or one whole gang. A *lane* has the waiting
/// runs of one team or person, ordered by *rank*, which ignores shares. The walk always takes the lane whose turn it is by
/// fair share.
pub(super) fn position(input: &PlanInput<'_>, index: &Index, id: RunId) -> Option<QueuePosition> {
    let state = input.state;
    let run = state.run(id).filter(|run| run.startable() > 0)?;
    let pool = state.pool(run.pool)?;
    let queue = index.queue(run.pool)?;
    let own_rank = Rank::of(id, run, &pool.settings);
    let (ahead_by_rank, waiting) = queue.position(own_rank);

    // `limits` tells which runs quota forbids. `owners` tells which are within a guarantee: it is `Some` only during the
    // first round, and is charged with that round's starts.
    let limits = PoolConstraints::find(input, run.pool, &state.copy_quota_for_plan(input.moment()));
    let mut owners = PoolConstraints::find(input, run.pool, &state.copy_quota_with_devices())
        .filter(PoolConstraints::has_owners);

    // Each lane enters the walk with the remaining starts of its next run, and with its later runs. Runs in a lower band
    // can be ahead only if the pool has owners.
    let has_owners = owners.is_some();
    let lanes = queue.lanes().filter_map(|lane| {
        let mut runs =
            lane.order().runs().take_while(move |(rank, _)| has_owners || rank.band() <= own_rank.band());
        let (rank, starts) = runs.next()?;
        Some((lane, rank, (starts, Some(runs))))
    });
    let mut walk = QueueWalk::new(input, pool, lanes);

    let mut position = QueuePosition { waiting, ..QueuePosition::default() };
    let mut first_owner = None;
    for _ in 0..STEPS {
        let Some((lane, rank, (mut starts, later_runs))) = walk.next() else {
            // A round has ended without the run's turn. Begin the second, unless this was the last.
            if owners.take().is_none() {
                break;
            }
            // The run would borrow, so the owners so far are ahead because of their guarantees, not their shares.
            position = QueuePosition { by_share: false, by_person: false, first_owner, ..position };
            walk.resume_deferred();
            continue;
        };

        let other_id = rank.run();
        let other = state.run(other_id)?;
        if rank != own_rank && is_held_by_quota(state, limits.as_ref(), other_id, other) {
            // The planner skips the other run, so it is not ahead.
            starts = 0;
        } else if owners.as_ref().is_some_and(|owners| !owners.is_guaranteed(other_id, &other.demand())) {
            // The run whose turn it is would borrow, so it waits for the second round.
            walk.defer(lane, rank, (std::mem::take(&mut starts), None));
        } else if rank == own_rank {
            return Some(position);
        } else if limits.is_none() && walk.is_last_person() {
            // Only runs of the same person are left, and those start in rank order.
            position.ahead += count_ahead(lane, rank, starts, own_rank);
            while let Some((lane, rank, (starts, _))) = walk.next() {
                position.ahead += count_ahead(lane, rank, starts, own_rank);
            }
            return Some(position);
        } else {
            // One element, or one gang, of the other run starts first.
            starts -= 1;
            let has_later_rank = rank > own_rank;
            let is_of_same_team = lane.team() == run.team();
            position.count_start(has_later_rank, is_of_same_team);
            walk.charge(measure_start(other, pool));
            if let Some(owners) = &mut owners {
                owners.charge_future(other_id, &other.demand(), 1);
                if first_owner.is_none() && state.charged_team(other_id) != state.charged_team(id) {
                    first_owner = Some(other_id);
                }
            }
        }

        // The lane returns to the walk with the rest of this run, or else with its next run.
        if starts > 0 {
            walk.push(lane, rank, (starts, later_runs));
        } else if let Some(mut runs) = later_runs
            && let Some((rank, starts)) = runs.next()
        {
            walk.push(lane, rank, (starts, Some(runs)));
        }
    }

    // The walk has ended before the run's turn, as it does after `STEPS`. Fall back on the count by rank.
    Some(QueuePosition { ahead: position.ahead.max(ahead_by_rank), ..position })
}

impl QueuePosition {
    /// Counts one start of another run. If that run has a later rank, it can be ahead only because of a share.
    fn count_start(&mut self, has_later_rank: bool, is_of_same_team: bool) {
        self.ahead += 1;
        self.by_share |= has_later_rank && !is_of_same_team;
        self.by_person |= has_later_rank && is_of_same_team;
    }
}

/// Returns whether the planner skips the run `id` because of quota. A run with a claim has already been charged.
fn is_held_by_quota(state: &State, limits: Option<&PoolConstraints<'_>>, id: RunId, run: &Run) -> bool {
    limits.is_some_and(|limits| state.claim(id).is_none() && limits.count_allowed(id, &run.demand()) == 0)
}

/// Returns the size of one start of `run`, in millionths of a node.
fn measure_start(run: &Run, pool: &Pool) -> u64 {
    run.need.on(pool.capacity()).dominant_part(pool.capacity()) * u64::from(run.members())
}

/// Counts the starts of a lane before the rank `own`, beginning with `starts` of the run with `rank`.
fn count_ahead(lane: &Lane, rank: Rank, starts: u64, own: Rank) -> u64 {
    let before = |rank| lane.order().starts_before(rank);
    if rank < own { before(own) - before(rank) - lane.order().starts_of(rank) + starts } else { 0 }
}
