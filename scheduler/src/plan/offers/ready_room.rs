//! Finds room for a serverless run on the ready VMs of offers other than that of its pool.

use super::choice::{RunChoice, SuitableOffer};
use crate::command::{Place, PlanCommand};
use crate::ids::{NodeId, OfferId, PoolId};
use crate::index::Nodes;
use crate::plan::bookings::list_planned;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::constraints::PoolConstraints;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::plan::scenario::PoolScenario;
use crate::resources::{Resources, Tier};
use crate::state::run_quota::RunQuotas;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The maximum number of nodes of one pool that are tried for one element.
const NODES_TRIED: usize = 8;

/// Returns the nodes on which no run of another pool may start, because the state or `plan` has other uses for them.
pub(super) fn list_taken_nodes(input: &PlanInput<'_>, plan: &Plan) -> BTreeSet<NodeId> {
    let state = input.state;
    let mut taken = input.silent | &plan.over_quota;
    taken.extend(plan.list_claimed_nodes(state));
    for command in &plan.commands {
        if let PlanCommand::ReleaseNode { node, .. } | PlanCommand::GiveWay { node, .. } = command {
            taken.insert(*node);
        }
    }

    // The state does not show yet whose run has just taken a node that cannot keep users apart.
    let started = plan.list_starts().flat_map(|(_, places)| places).map(|place| place.node);
    taken.extend(
        started.filter(|node| state.node(*node).is_some_and(|node| state.separates_users(node.pool))),
    );
    taken
}

/// What a search has found.
#[derive(Default)]
pub(super) struct ReadyRoom {
    /// The offer and the place on the VM that would be fullest with the run.
    pub(super) best: Option<(OfferId, Place)>,
    /// The offers whose idle VM has refused the run, so that another one would not help.
    pub(super) futile: Vec<OfferId>,
}

/// What a search reads.
pub(super) struct RoomSearch<'a> {
    pub(super) input: &'a PlanInput<'a>,
    pub(super) nodes: &'a mut Nodes,
    pub(super) taken: &'a BTreeSet<NodeId>,
    pub(super) ledger: &'a RunQuotas,
}

impl RoomSearch<'_> {
    /// Searches the VMs of `tier` for a place for one element.
    pub(super) fn find(&mut self, choice: &RunChoice<'_>, tier: Tier) -> ReadyRoom {
        let mut found = ReadyRoom::default();
        let mut least_free = u64::MAX;
        for suitable in choice.list_offers(tier) {
            let offer = &suitable.offer;
            let Some(pool) = offer.pool_id.filter(|pool| *pool != choice.run.pool) else { continue };
            let Some((place, free)) = self.find_in_pool(choice, suitable, pool, &mut found.futile) else {
                continue;
            };

            let capacity = offer.capacity();
            let left = free.minus(&choice.demand.need.on(capacity)).unwrap_or_default();
            let unused = 1_000_000 - capacity.minus(&left).unwrap_or_default().dominant_part(capacity);
            if unused < least_free {
                least_free = unused;
                found.best = Some((offer.id, place));
            }
        }
        found
    }

    /// Returns the best place in `pool`, and what its node has free.
    fn find_in_pool(
        &mut self,
        choice: &RunChoice<'_>,
        suitable: &SuitableOffer<'_>,
        pool: PoolId,
        futile: &mut Vec<OfferId>,
    ) -> Option<(Place, Resources)> {
        let mut without = Cow::Borrowed(self.taken);
        for _ in 0..NODES_TRIED {
            let nodes = self.nodes.pool_mut(pool)?;
            let (node, _) = nodes.find_best_fit(&choice.demand.need, &without)?;
            let (_, devices) = nodes.devices_on(node, &choice.run.need)?;
            let free = self.nodes.find_ready(node)?.0.to_resources();

            // The other nodes are emptier, so the run would pay even more of them.
            if !choice.accepts_vm(suitable, &free) && !choice.is_short_for(suitable) {
                return None;
            }

            let place = Place { node, devices };
            if self.admits(choice, suitable, pool, place) {
                return Some((place, free));
            }
            if self.nodes.is_idle(node) {
                futile.push(suitable.offer.id);
            }
            without.to_mut().insert(node);
        }
        None
    }

    /// Returns whether the rules of the pool `id` allow the run in `place`.
    fn admits(&self, choice: &RunChoice<'_>, suitable: &SuitableOffer<'_>, id: PoolId, place: Place) -> bool {
        let input = self.input;
        let view = PoolInPass { input, id, pool: &suitable.offer.pool, nodes: self.nodes };
        let timeline = PoolTimeline::new(list_planned(input, id));
        let constraints = PoolConstraints::find(input, id, self.ledger);

        PoolScenario::new(view, &timeline, self.taken, constraints.as_ref()).fits_at(
            choice.id,
            &choice.run.demand(),
            &[place],
        )
    }
}
