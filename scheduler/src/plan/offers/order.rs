//! Merges the queues of serverless pools into one order, in which shares are measured in money.

use super::market::{Market, QueueOwner, find_nominal_price};
use crate::ids::{PoolId, RunId, WorkspaceId};
use crate::index::{Demands, Lane, Queue, Rank, Ranked};
use crate::plan::pass::PlanInput;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::queue::shares::PoolShares;
use crate::state::quota::Ratio;
use std::collections::BTreeMap;

/// The lanes of one owner in all serverless pools, each with its pool.
pub(super) type OwnerQueue<'q> = Vec<(PoolId, &'q Lane)>;

/// A part of a lane that the walk has yet to serve.
pub(super) struct OfferTurn<'q> {
    /// The position of the lane in its [`OwnerQueue`].
    pub(super) lane: usize,
    pub(super) demands: &'q Demands,
    /// What is left of a single demand that the walk has begun.
    pub(super) rest: Option<DemandRest<'q>>,
}

/// The runs of one demand that the walk has yet to serve.
pub(super) struct DemandRest<'q> {
    pub(super) rank: Rank,
    /// The waiting elements of the run with that rank.
    pub(super) elements: u64,
    /// The waiting elements of that run and of the `later` ones.
    pub(super) crowd: u64,
    pub(super) later: Ranked<'q>,
}

impl DemandRest<'_> {
    pub(super) fn run(&self) -> RunId {
        self.rank.run()
    }

    /// Passes `count` elements of the present run. Returns `false` if no element of any run is left.
    pub(super) fn advance(&mut self, count: u64) -> bool {
        self.elements -= count;
        self.crowd -= count;
        if self.elements == 0 {
            let Some((rank, elements)) = self.later.next() else { return false };
            (self.rank, self.elements) = (rank, elements.into());
        }
        true
    }
}

/// Sorts the lanes of the serverless pools of `workspace` by whose VMs their runs get.
pub(super) fn split_by_owner<'a, 'q>(
    input: &'a PlanInput<'a>,
    queues: &'q BTreeMap<PoolId, Queue>,
    workspace: WorkspaceId,
) -> BTreeMap<QueueOwner<'a>, OwnerQueue<'q>> {
    let mut owners: BTreeMap<_, OwnerQueue<'q>> = BTreeMap::new();
    for (id, queue) in queues {
        if input.state.pool(*id).is_none_or(|pool| pool.workspace != workspace || pool.offer.is_none()) {
            continue;
        }
        for lane in queue.lanes() {
            let first = lane.roots().next().map(|root| root.bounds.first.run());
            if let Some(owner) = first.and_then(|first| find_owner(input, first)) {
                owners.entry(owner).or_default().push((*id, lane));
            }
        }
    }
    for lanes in owners.values_mut() {
        lanes.sort_by_key(|(_, lane)| (lane.team(), lane.user()));
    }
    owners
}

/// Returns the owner of the serverless queue in which the run `id` waits, if any.
pub(super) fn find_owner<'a>(input: &PlanInput<'a>, id: RunId) -> Option<QueueOwner<'a>> {
    let state = input.state;
    let run = state.run(id)?;
    let of_pool = QueueOwner::of_pool(state.pool(run.pool)?)?;
    if state.list_offers(id).is_empty() {
        return Some(of_pool);
    }
    Some(QueueOwner { team: state.find_renting_team(run.workspace, run.team()), ..of_pool })
}

/// Starts a walk over `queue`. A share is the price of what a team or a person uses, and has used recently.
pub(super) fn walk<'q>(
    input: &PlanInput<'_>,
    market: &Market<'_>,
    queue: &OwnerQueue<'q>,
) -> QueueWalk<'q, OfferTurn<'q>> {
    let find_share = |team: &str, user: Option<&str>| {
        let mut sum = Ratio::NOTHING;
        for (position, (_, pool, _)) in market.pools.values().enumerate() {
            let shares = PoolShares::new(input, pool);
            let share = match user {
                Some(user) => shares.find_personal_share(team, user, 0),
                None => shares.find_team_share(team, 0),
            };
            sum.over += share.over * u128::from(find_nominal_price(&pool.settings.size)) / 1_000_000;
            sum.under = if position == 0 { share.under } else { sum.under.max(share.under) };
        }
        sum
    };

    let roots = queue.iter().enumerate().flat_map(|(position, &(_, lane))| {
        lane.roots().map(move |root| {
            (lane, root.bounds.first, OfferTurn { lane: position, demands: root, rest: None })
        })
    });
    QueueWalk::across_pools(roots, find_share)
}
