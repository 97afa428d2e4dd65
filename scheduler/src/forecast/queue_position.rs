//! Computes the position of a run in its pool's queue.
//!
//! As in the planner, runs within their team's guarantee go first, and teams and people take turns according to their
//! shares.

use crate::ids::RunId;
use crate::index::{Index, Lane, Rank};
use crate::plan::{PlanInput, PoolConstraints, QueueWalk};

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
pub(super) fn position(input: &PlanInput<'_>, index: &Index, id: RunId) -> Option<QueuePosition> {
    let state = input.state;
    let run = state.run(id).filter(|run| run.startable() > 0)?;
    let (pool, queue) = (state.pool(run.pool)?, index.queue(run.pool)?);
    let run_rank = Rank::of(id, run, &pool.settings);
    let (by_rank, waiting) = queue.position(run_rank);
    let limits = PoolConstraints::find(input, run.pool, &state.copy_quota_for_plan(input.moment()));
    // These constraints are `Some` only during the owners' round, and are charged with the owners' starts.
    let mut owners = PoolConstraints::find(input, run.pool, &state.copy_quota_with_devices())
        .filter(PoolConstraints::has_owners);
    let has_owners = owners.is_some();
    // Each lane enters the walk with the remaining starts of its next run. Runs in a lower band can be ahead only if
    // the pool has owners.
    let lanes = queue.lanes().filter_map(|lane| {
        let mut runs =
            lane.order().runs().take_while(move |(rank, _)| has_owners || rank.band() <= run_rank.band());
        let (rank, starts) = runs.next()?;
        Some((lane, rank, (starts, Some(runs))))
    });
    let mut walk = QueueWalk::new(input, pool, lanes);
    let (mut position, mut first_owner) = (QueuePosition { waiting, ..QueuePosition::default() }, None);
    for _ in 0..STEPS {
        let Some((lane, rank, (mut starts, runs))) = walk.next() else {
            if owners.take().is_none() {
                break;
            }
            position = QueuePosition { by_share: false, by_person: false, first_owner, ..position };
            walk.resume_deferred();
            continue;
        };
        let (next, found) = (rank.run(), state.run(rank.run())?);
        let is_allowed = |limits: &PoolConstraints<'_>| {
            rank == run_rank || state.claim(next).is_some() || limits.count_allowed(next, &found.demand()) > 0
        };
        if !limits.as_ref().is_none_or(is_allowed) {
            starts = 0;
        } else if owners.as_ref().is_some_and(|owners| !owners.is_guaranteed(next, &found.demand())) {
            walk.defer(lane, rank, (std::mem::take(&mut starts), None));
        } else if rank == run_rank {
            return Some(position);
        } else if limits.is_none() && walk.is_last_person() {
            // Only runs of the same person are left, and those start in rank order.
            let rest =
                std::iter::from_fn(|| walk.next()).map(|(lane, rank, (starts, _))| (lane, rank, starts));
            let ahead: u64 = rest.chain([(lane, rank, starts)]).map(|part| count_ahead(part, run_rank)).sum();
            return Some(QueuePosition { ahead: position.ahead + ahead, ..position });
        } else {
            starts -= 1;
            position.ahead += 1;
            position.by_share |= rank > run_rank && lane.team() != run.team();
            position.by_person |= rank > run_rank && lane.team() == run.team();
            let part = found.need.on(pool.capacity()).dominant_part(pool.capacity());
            walk.charge(part * u64::from(found.members()));
            if let Some(owners) = &mut owners {
                owners.charge_future(next, &found.demand(), 1);
                let is_of_other_team = state.charged_team(next) != state.charged_team(id);
                first_owner = first_owner.or(is_of_other_team.then_some(next));
            }
        }
        if starts > 0 {
            walk.push(lane, rank, (starts, runs));
        } else if let Some(mut runs) = runs
            && let Some((rank, starts)) = runs.next()
        {
            walk.push(lane, rank, (starts, Some(runs)));
        }
    }
    Some(QueuePosition { ahead: position.ahead.max(by_rank), ..position })
}

/// Counts the starts of a lane before the rank `own`, beginning with `starts` of the run with `rank`.
fn count_ahead((lane, rank, starts): (&Lane, Rank, u64), own: Rank) -> u64 {
    let before = |rank| lane.order().starts_before(rank);
    if rank < own { before(own) - before(rank) - lane.order().starts_of(rank) + starts } else { 0 }
}
