//! Serves serverless runs from one queue, and chooses the offer of each VM when it is rented.
//!
//! Each [offer](crate::state::rentals::offers) keeps its VMs in a pool, which places the runs that wait in it as any
//! pool does. This stage then walks over what all those pools have left, in one order of bands, shares and age. Each run
//! gets the first of:
//!
//! 1. room on a ready VM of another offer, unless the run would keep a dear VM alive;
//! 2. room on a VM that is booting, for its own pool first;
//! 3. a new VM of the offer on which its work costs least, within its bound;
//! 4. the quota that its queue's VMs hold for later runs, which give way.
//!
//! Nothing is stored but the run's pool, so every pass chooses again with the prices, quota and stock of that moment. A
//! team with a quota of VMs has a queue of its own, and [`grant`](super::quota::grant) decides between queues.

mod choice;
mod giving_way;
mod market;
mod obstacles;
mod order;
mod ready_room;
mod serving;

use super::PlanningPass;
use super::pass::{DrainMode, PlanInput};
use super::placement::running_limit::RunningLimits;
use crate::ids::{PoolId, WorkspaceId};
use crate::index::Index;
pub(crate) use choice::PRICE_FACTOR;
pub(crate) use market::{KeptRental, Market, OfferView, QueueOwner, find_nominal_price};
pub(crate) use obstacles::{OfferObstacles, find_offer_obstacles};
use serving::QueueServer;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Returns `dirty` with all pools of the serverless queues that it touches, and the workspaces of those queues.
pub(super) fn add_related_pools<'a>(
    input: &PlanInput<'_>,
    index: &Index,
    dirty: &'a BTreeSet<PoolId>,
) -> (Cow<'a, BTreeSet<PoolId>>, BTreeSet<WorkspaceId>) {
    let find_workspace =
        |id: PoolId| input.state.pool(id).filter(|pool| pool.offer.is_some()).map(|pool| pool.workspace);
    let touched = BTreeSet::from_iter(dirty.iter().copied().filter_map(find_workspace));

    let mut pools = Cow::Borrowed(dirty);
    let mut workspaces = BTreeSet::new();
    if !touched.is_empty() && input.drain == DrainMode::No {
        // A pool without a queue may keep nodes for an elastic run.
        for id in index.queues().map(|(id, _)| id).chain(index.list_elastic_pools()) {
            if let Some(workspace) = find_workspace(id).filter(|workspace| touched.contains(workspace)) {
                pools.to_mut().insert(id);
                workspaces.insert(workspace);
            }
        }
    }
    (pools, workspaces)
}

/// Serves the serverless queues of `workspace`, whose pools the pass has just planned.
pub(super) fn serve_queues(
    pass: &mut PlanningPass<'_>,
    index: &mut Index,
    limits: &mut RunningLimits,
    workspace: WorkspaceId,
) {
    let input = pass.input;
    let is_serverless = |id: PoolId| {
        input.state.pool(id).is_some_and(|pool| pool.offer.is_some() && pool.workspace == workspace)
    };

    // It is not known yet which runs are left, and the next pass follows at once.
    if pass.plan.unfinished.iter().any(|id| is_serverless(*id)) {
        pass.requests.retain(|request| !is_serverless(request.pool));
        return;
    }

    let limit = limits.of(input, index, &mut pass.growth, (workspace, PoolId::NONE), &pass.plan.over_quota);
    let urgent = Vec::from_iter(index.runs_with_deadline(input.now).take(serving::URGENT_RUNS_PER_PASS));
    let (queues, nodes) = index.parts_mut();
    for (owner, queue) in order::split_by_owner(input, queues, workspace) {
        QueueServer::new(pass, owner, queues, nodes, limit).serve(queue, &urgent);
    }
}
