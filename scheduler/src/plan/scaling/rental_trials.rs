//! Checks by a [trial](crate::plan::trial) that the nodes which a pool would rent get used.
//!
//! Counting free places overlooks what is reserved for other runs. A gang would rent a node and still not start, and a single
//! run would rent the node that a reservation counts on. Either node would idle, be released, and be rented again.

use super::node_request::NodeRequest;
use super::pool_growth::Growth;
use super::scale::ScaledPool;
use super::wanted_nodes::{NodeSupply, WantedNodes, count_wanted_nodes};
use crate::ids::RunId;
use crate::index::Index;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::timeline::{PoolInPass, Reservation, ReservationKind};
use crate::plan::placement::unplaced::{EqualGangs, Unplaced};
use crate::plan::trial::PlacementTrial;
use crate::policy::Topology;
use crate::resources::Need;
use crate::state::State;
use std::collections::BTreeMap;

/// The maximum number of nodes that a gang gets beyond its count, in place of free ones that it may not use.
const MAX_EXTRA_NODES: u64 = 3;

/// The nodes that one gang needs together.
pub(super) struct GangBatch {
    pub(super) gangs: EqualGangs,
    /// The number of nodes to request. It is 0 if the free and the coming nodes should do.
    pub(super) nodes: u64,
    /// Whether free quota covers the nodes. Otherwise quota has to be reclaimed first, and the trial waits until then.
    pub(super) is_granted: bool,
    /// Whether the gang counts on free places of existing nodes.
    pub(super) may_need_more: bool,
    /// The gang that the trial has started.
    pub(super) claimant: Option<RunId>,
}

/// What trials have found out.
pub(super) struct RentalCorrections {
    /// The correction for the gangs of each need and number of members.
    gangs: BTreeMap<(Need, u32), GangCorrection>,
    /// The number of new nodes on which other runs start.
    pub(super) max_singles: u64,
}

#[derive(Clone, Copy)]
pub(super) struct GangCorrection {
    pub(super) extra_nodes: u64,
    /// How many of the gangs start at most.
    pub(super) max_gangs: u64,
}

impl RentalCorrections {
    pub(super) fn find(&self, gangs: EqualGangs) -> GangCorrection {
        let none = GangCorrection { extra_nodes: 0, max_gangs: u64::MAX };
        self.gangs.get(&(gangs.need, gangs.members)).copied().unwrap_or(none)
    }

    /// Records that `batch` has not started its gang, after `started` equal ones.
    fn add_failure(&mut self, batch: &GangBatch, started: u64) {
        let mut correction = self.find(batch.gangs);
        if started == 0 && batch.may_need_more && correction.extra_nodes < MAX_EXTRA_NODES {
            correction.extra_nodes += 1;
        } else {
            correction.max_gangs = started;
        }
        self.gangs.insert((batch.gangs.need, batch.gangs.members), correction);
    }
}

impl GangBatch {
    /// The provider chooses the domain of a new node, so a trial says nothing about a gang that needs a single one.
    fn is_tried(&self, state: &State) -> bool {
        self.is_granted
            && state.run(self.gangs.first).is_some_and(|run| run.demand().topology != Topology::Required)
    }
}

/// Returns the nodes that the pool rents out of `supply`. It is `below_min` nodes short of its minimum.
pub(super) fn choose_rentals(
    input: &PlanInput<'_>,
    scaled: ScaledPool<'_>,
    unplaced: &Unplaced<'_>,
    supply: NodeSupply,
    below_min: u64,
    plan: &mut Plan,
) -> WantedNodes {
    let ScaledPool { id, pool, nodes, queues, growth } = scaled;
    let view = PoolInPass { input, id, pool, nodes };

    // A single run that counts on a new node requests it at once, unless its start is distant.
    let is_withheld = |other: &Reservation| {
        let is_gang = input.state.run(other.run).is_some_and(|run| run.members() > 1);
        other.kind == ReservationKind::Queue
            && other.future_nodes > 0
            && (is_gang || unplaced.distant == Some(other.run))
    };
    let reserves_new_nodes = unplaced.timeline.reservations().iter().any(is_withheld);

    // Each round that fails lowers a number of gangs or of nodes, or uses up one of the extra nodes.
    let mut corrections = RentalCorrections { gangs: BTreeMap::new(), max_singles: u64::MAX };
    let mut base = None;
    loop {
        let mut wanted = count_wanted_nodes(view, unplaced, supply, below_min, &corrections, plan);
        let has_rental = wanted.gangs.iter().any(|batch| batch.nodes > 0 && batch.is_tried(input.state));
        let for_gangs: u64 =
            wanted.gangs.iter().filter(|batch| batch.is_granted).map(|batch| batch.nodes).sum();
        let for_singles = wanted.singles.min(growth.saturating_sub(for_gangs));
        if !has_rental && (for_singles == 0 || !reserves_new_nodes) {
            return wanted;
        }

        // If the trial cannot tell, as with more starts than a few passes make, the counts stand.
        let fork = || PlacementTrial::new(input, Index::of_queues(queues), plan, &|_| true);
        let mut trial = base.get_or_insert_with(fork).clone();
        let idle_before = trial.count_idle_nodes(id);
        let Some(started) = trial.rent(id, for_gangs + for_singles).and_then(|_| trial.settle(id)) else {
            return wanted;
        };
        if !assign_gangs(input.state, &mut wanted.gangs, started, &mut corrections) {
            continue;
        }

        let unused = trial.count_idle_nodes(id).saturating_sub(idle_before);
        let used = for_singles.saturating_sub(unused);
        if !reserves_new_nodes || used == for_singles || used >= corrections.max_singles {
            return wanted;
        }
        corrections.max_singles = used;
    }
}

/// Drops the nodes for single runs whose quota or slots the other pools of the pass have taken.
pub(crate) fn drop_outdated(
    input: &PlanInput<'_>,
    index: &Index,
    growth: &mut Growth<'_>,
    requests: &mut [NodeRequest],
    plan: &Plan,
) {
    let state = input.state;
    let mut trial = None;
    let has_rivals = requests.iter().any(|request| request.pool != requests[0].pool);
    for own in requests.chunk_by_mut(|one, other| one.pool == other.pool) {
        let id = own[0].pool;
        let Some(pool) = must_exist(state.pool(id)) else { continue };
        let is_limited = state.run_quota().covers(&pool.settings) || state.limits_running(pool.workspace);
        let starts_elsewhere =
            || plan.list_starts().any(|(run, _)| state.run(run).is_some_and(|run| run.pool != id));
        if !is_limited || !(has_rivals || starts_elsewhere()) {
            continue;
        }

        // Nodes beyond the free quota are tried once that has been reclaimed.
        let needed = own.iter().filter(|request| request.gang.is_some() || request.for_singles > 0);
        let count = needed.map(|request| request.nodes).sum::<u64>().min(growth.nodes(id, pool));
        if count == 0 {
            continue;
        }

        let trial =
            trial.get_or_insert_with(|| PlacementTrial::new(input, index.fork_queues(), plan, &|_| true));
        let idle_before = trial.count_idle_nodes(id);
        if trial.rent(id, count).and_then(|_| trial.settle(id)).is_some() {
            let unused = trial.count_idle_nodes(id).saturating_sub(idle_before);
            for request in own {
                request.nodes -= unused.min(request.for_singles);
            }
        }
    }
}

/// Gives each batch one of the gangs that have `started`, as its claimant. Returns `false` if one that rents nodes gets none,
/// and adds that to `corrections`.
fn assign_gangs(
    state: &State,
    batches: &mut [GangBatch],
    mut started: Vec<RunId>,
    corrections: &mut RentalCorrections,
) -> bool {
    let mut is_confirmed = true;
    for equal in batches.chunk_by_mut(|one, other| one.gangs.first == other.gangs.first) {
        let EqualGangs { need, members, .. } = equal[0].gangs;
        let is_equal =
            |id: &mut RunId| state.run(*id).is_some_and(|run| run.need == need && run.members() == members);
        let gangs = Vec::from_iter(started.extract_if(.., is_equal));

        for (at, batch) in equal.iter_mut().enumerate().filter(|(_, batch)| batch.is_tried(state)) {
            match gangs.get(at) {
                Some(gang) => batch.claimant = state.claim(*gang).is_none().then_some(*gang),
                None if batch.nodes == 0 => {}
                None => {
                    corrections.add_failure(batch, gangs.len() as u64);
                    is_confirmed = false;
                    break;
                }
            }
        }
    }
    is_confirmed
}
