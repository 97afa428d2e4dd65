//! Checks by a [trial](crate::plan::trial) that the nodes which a pool would rent get used.
//!
//! Counting nodes only proposes a rental. It overlooks what is reserved for other runs, that single runs fit beside a gang,
//! and which runs get the last of a quota. A node that is rented on such a count would idle, be released, and be rented again.

use super::node_request::NodeRequest;
use super::pool_growth::{Growth, count_lost_nodes};
use super::quota_claims;
use super::scale::{ScaledPool, min_nodes};
use super::wanted_nodes::{NodeSupply, WantedNodes, count_wanted_nodes};
use crate::command::{PlanCommand, ReleaseReason};
use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::{EqualGangs, Unplaced};
use crate::plan::trial::{BootOrder, PlacementTrial, RentalOutcome, has_coming_nodes, is_limited};
use crate::policy::Topology;
use crate::resources::Need;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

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
    /// `false` if the gang would fit now, but for the reservation of another run. A claim would go ahead of that, and leave
    /// the new nodes idle.
    pub(super) may_claim: bool,
    /// The gang that the trial has started.
    pub(super) claimant: Option<RunId>,
}

/// What trials have found out.
pub(super) struct RentalCorrections {
    /// The correction for the gangs of each need and number of members.
    gangs: BTreeMap<(Need, u32), GangCorrection>,
    /// The number of new nodes on which other runs start.
    pub(super) max_singles: u64,
    /// The number of further ones that elastic runs use.
    pub(super) max_elastic: u64,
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
    let ScaledPool { id, pool, nodes, queues, elastic, growth, .. } = scaled;
    let view = PoolInPass { input, id, pool, nodes };

    // The serverless queue rents for the single runs of an offer's pool.
    let max_singles = if pool.offer.is_some() { 0 } else { u64::MAX };

    // Each round that fails lowers a number of gangs, uses up one of the extra nodes, or leaves the same gangs fewer other nodes.
    let mut corrections = RentalCorrections { gangs: BTreeMap::new(), max_singles, max_elastic: u64::MAX };
    let mut base = None;
    loop {
        let mut wanted = count_wanted_nodes(view, unplaced, supply, below_min, &corrections, plan);
        let mut fork = || {
            base.get_or_insert_with(|| PlacementTrial::of_pool(input, queues, nodes, elastic, plan)).clone()
        };
        if supply.coming > 0 && has_tried_rental(input.state, &wanted.gangs) {
            drop_served_gangs(input.state, fork(), id, &mut wanted.gangs);
        }

        let has_rental = has_tried_rental(input.state, &wanted.gangs);
        let for_gangs: u64 =
            wanted.gangs.iter().filter(|batch| batch.is_granted).map(|batch| batch.nodes).sum();
        let for_singles = wanted.singles.min(growth.saturating_sub(for_gangs));
        let is_in_doubt = (wanted.elastic > 0
            || (for_singles > below_min && !is_count_exact(view, unplaced, &wanted, growth)))
            && can_tell_unused(input.state, unplaced, &wanted);
        if !has_rental && !is_in_doubt {
            return wanted;
        }

        // If a trial cannot tell, the counts stand.
        let count = for_gangs + for_singles + wanted.elastic;
        let mut outcome = None;
        if has_rental {
            let mut trial = fork();
            restore_pin(input.state, &mut trial, id, &wanted.gangs);
            let Some(together) = trial.try_rental(id, count, BootOrder::Together) else { return wanted };
            if !assign_gangs(input, &mut wanted.gangs, &together.started, &mut corrections) {
                // It may have been this gang's claim that left the nodes of other runs unused.
                (corrections.max_singles, corrections.max_elastic) = (max_singles, u64::MAX);
                continue;
            }
            outcome = Some(together);
        }

        // Other runs get what the gangs' claims leave of each node, as it becomes ready.
        let claimants = wanted.gangs.iter().filter(|batch| batch.claimant.is_some()).count();
        let has_others = is_in_doubt || outcome.as_ref().is_some_and(|it| it.started.len() > claimants);
        if !has_rental || (has_others && supply.coming + count <= BootOrder::MAX_TURNS) {
            let mut trial = fork();
            restore_pin(input.state, &mut trial, id, &wanted.gangs);
            trial.apply(predict_commands(view, unplaced, &wanted.gangs));
            outcome = trial.try_rental(id, count, BootOrder::InTurn);
        }
        let Some(RentalOutcome { started, unused, .. }) = outcome else { return wanted };

        // Elastic runs give their nodes up first. The nodes that go with stops have had a trial of their own.
        let unused = unused.saturating_sub(wanted.coming_for_stops);
        if !is_in_doubt || unused == 0 || (wanted.elastic == 0 && for_singles <= below_min) {
            if can_tell_unused(input.state, unplaced, &wanted) {
                spare_nodes(&mut wanted.gangs, unused.saturating_sub(for_singles + wanted.elastic));
            }
            if for_singles > 0 && quota_claims::has_rivals(view) {
                wanted.claimants = count_singles(input.state, &started);
            }
            return wanted;
        }
        corrections.max_elastic = wanted.elastic.saturating_sub(unused);
        if unused > wanted.elastic {
            corrections.max_singles = for_singles.saturating_sub(unused - wanted.elastic);
        }
    }
}

/// Returns whether the `wanted` nodes depend on more than a count of single runs, and not on the domains that they get. The
/// serverless queue also opens pools and moves runs for its rentals, so those cannot be dropped alone.
pub(super) fn needs_rehearsal(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    wanted: &WantedNodes,
    growth: u64,
) -> bool {
    let is_plain =
        wanted.optional == 0 && unplaced.gangs.is_empty() && is_count_exact(view, unplaced, wanted, growth);
    !is_plain && view.pool.offer.is_none() && !needs_domain(view.input.state, unplaced, wanted)
}

/// Returns the claims of the gangs of `batches`, which keep the idle nodes too. Without any, returns the releases of the idle
/// nodes that are due before a new one is ready.
fn predict_commands(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    batches: &[GangBatch],
) -> Vec<PlanCommand> {
    let PoolInPass { input, id, pool, .. } = view;
    if has_tried_rental(input.state, batches) {
        let claiming = batches.iter().filter(|batch| batch.nodes > 0 && batch.may_claim);
        let claim = |run| PlanCommand::ClaimStart { run, pool: id, places: Vec::new() };
        return claiming.filter_map(|batch| batch.claimant).map(claim).collect();
    }

    let Some(nodes) = view.nodes.pool(id) else { return Vec::new() };
    let ready = input.now.after(pool.usual_boot_time());
    let expiring =
        nodes.idle().take_while(|(since, _)| since.after(pool.settings.idle_time_before_scale_down) < ready);
    let unkept = expiring.map(|(_, node)| node).filter(|node| !unplaced.keeps(*node));
    let spare = nodes.serving().saturating_sub(min_nodes(pool, Some(nodes))) as usize;
    unkept.take(spare).map(|node| PlanCommand::ReleaseNode { node, reason: ReleaseReason::Idle }).collect()
}

fn has_tried_rental(state: &State, batches: &[GangBatch]) -> bool {
    batches.iter().any(|batch| batch.nodes > 0 && batch.is_tried(state))
}

/// Takes their nodes from the gangs of `batches` that start on those which are coming already, and so would not wait for more.
fn drop_served_gangs(state: &State, mut trial: PlacementTrial<'_>, pool: PoolId, batches: &mut [GangBatch]) {
    restore_pin(state, &mut trial, pool, batches);

    // A rental comes with a claim, which goes ahead of the reservations that keep a gang off the coming nodes now.
    let claiming = batches.iter().filter(|batch| batch.may_claim && batch.is_tried(state));
    let gangs = BTreeSet::from_iter(claiming.map(|batch| batch.gangs.first));
    let unclaimed = gangs.into_iter().filter(|run| state.claim(*run).is_none());
    trial.apply(unclaimed.map(|run| PlanCommand::ClaimStart { run, pool, places: Vec::new() }).collect());

    trial.wait_for_nodes(pool, BootOrder::Together);
    let mut started = list_unclaimed(state, &trial.settle(pool).unwrap_or_default());
    for equal in batches.chunk_by_mut(|one, other| one.gangs.first == other.gangs.first) {
        let served = take_equal(state, &mut started, equal[0].gangs).len();
        for batch in equal.iter_mut().take(served).filter(|batch| batch.is_tried(state)) {
            batch.nodes = 0;
        }
    }
}

/// Lists the runs that have `started`, except for those whose nodes were rented in an earlier pass.
fn list_unclaimed(state: &State, started: &[(RunId, u32)]) -> Vec<RunId> {
    let runs = started.iter().map(|(id, _)| *id);
    runs.filter(|id| state.claim(*id).is_none_or(|claim| !claim.waits_for_nodes())).collect()
}

/// Removes the runs with the need and the size of `gangs` from `runs`, and returns them.
fn take_equal(state: &State, runs: &mut Vec<RunId>, gangs: EqualGangs) -> Vec<RunId> {
    let is_equal = |id: &mut RunId| {
        state.run(*id).is_some_and(|run| run.need == gangs.need && run.members() == gangs.members)
    };
    runs.extract_if(.., is_equal).collect()
}

/// Takes back the pin that this pass has given to one of the gangs of `batches`, as it will once that has its claim.
fn restore_pin(state: &State, trial: &mut PlacementTrial<'_>, pool: PoolId, batches: &[GangBatch]) {
    let pinned = trial.state().pinned_run(pool);
    let gets_claim =
        |batch: &GangBatch| Some(batch.gangs.first) == pinned && batch.nodes > 0 && batch.is_tried(state);
    if pinned != state.pinned_run(pool) && batches.iter().any(gets_claim) {
        trial.apply(vec![PlanCommand::Pin { pool, run: state.pinned_run(pool) }]);
    }
}

/// Counts the elements that have `started` of each run that is no gang, and has no claim on places.
fn count_singles(state: &State, started: &[(RunId, u32)]) -> BTreeMap<RunId, u32> {
    let mut singles = BTreeMap::new();
    for &(id, elements) in started {
        if state.run(id).is_some_and(|run| run.members() == 1) && state.claim(id).is_none() {
            *singles.entry(id).or_default() += elements;
        }
    }
    singles
}

/// Takes `unused` nodes from the last of the `batches`, whose gangs have found room beside the earlier ones.
fn spare_nodes(batches: &mut [GangBatch], mut unused: u64) {
    for batch in batches.iter_mut().rev().filter(|batch| batch.is_granted) {
        let spared = unused.min(batch.nodes);
        batch.nodes -= spared;
        unused -= spared;
    }
}

/// Returns whether the nodes go to single runs, and nothing but capacity decides which of them start. That is the usual case,
/// and needs no trial.
fn is_count_exact(view: PoolInPass<'_>, unplaced: &Unplaced<'_>, wanted: &WantedNodes, growth: u64) -> bool {
    let state = view.input.state;

    // A distant run stays first, so no gang behind it gets to reserve the nodes that it leaves over. After a failure, the
    // pool's or its own, it counts on no new node until one has come.
    let is_pausing = |id| state.run(id).is_some_and(|run| run.gang_at() > view.input.now);
    let reserved: usize = unplaced.timeline.reservations().iter().map(|other| other.future_nodes).sum();
    let lost = count_lost_nodes(view.input, (view.id, view.pool), view.nodes);
    let coming = view.nodes.pool(view.id).map_or(0, |nodes| nodes.coming().len() as u64);
    let is_uncontested = match unplaced.distant {
        None => unplaced.gangs.is_empty(),
        Some(distant) if view.has_just_failed() || is_pausing(distant) => false,
        Some(distant) => {
            unplaced.gangs.first().is_none_or(|(_, first, _)| first.run() == distant)
                && wanted.gangs.iter().all(|batch| !batch.is_granted)
                && wanted.singles.min(growth) + reserved as u64 <= growth + lost
        }
    };
    is_uncontested
        && unplaced.surely_fill(view.pool, coming + wanted.singles.min(growth))
        && !unplaced.has_gathering
        && unplaced.list_rented_gangs().next().is_none()
        && unplaced.head.is_none()
        && unplaced.constraints.is_none()
        && unplaced.timeline.bookings.is_empty()
        && !state.limits_running(view.pool.workspace)
        && !state.separates_users(view.id)
}

/// Returns `false` if the nodes that stay idle in a trial may be those of a gang that needs a single domain, and no
/// reservation withholds new nodes from the other runs.
fn can_tell_unused(state: &State, unplaced: &Unplaced<'_>, wanted: &WantedNodes) -> bool {
    !needs_domain(state, unplaced, wanted) || unplaced.reserves_new_nodes(state)
}

/// Returns whether some of the nodes are for a gang that needs a single domain.
fn needs_domain(state: &State, unplaced: &Unplaced<'_>, wanted: &WantedNodes) -> bool {
    unplaced.scattered.is_some()
        || wanted.gangs.iter().any(|batch| batch.is_granted && !batch.is_tried(state))
}

/// Drops the nodes for single and elastic runs that the pools which were planned later have left without quota or slots. Not
/// all of those runs have claims, and an owner's start goes before any borrower's claim.
pub(crate) fn drop_outdated(
    input: &PlanInput<'_>,
    index: &Index,
    growth: &mut Growth<'_>,
    requests: &mut [NodeRequest],
    plan: &mut Plan,
) {
    let state = input.state;
    let mut trial = None;

    // An elastic run grows into what the waiting runs of all pools leave over, so the pools that only grow come last.
    let waiting =
        BTreeSet::from_iter(requests.iter().filter(|request| request.may_take).map(|request| request.pool));
    let has_rivals = requests.iter().any(|request| request.pool != requests[0].pool);
    let (first, last): (Vec<_>, Vec<_>) = requests
        .chunk_by_mut(|one, other| one.pool == other.pool)
        .partition(|own| waiting.contains(&own[0].pool));
    for own in first.into_iter().chain(last) {
        let id = own[0].pool;
        let Some(pool) = must_exist(state.pool(id)).filter(|pool| is_limited(state, pool)) else { continue };
        let starts_elsewhere =
            plan.decided_runs().into_iter().any(|run| state.run(run).is_some_and(|run| run.pool != id));
        let boots_elsewhere =
            || state.pools().any(|(other, _)| other != id && has_coming_nodes(index, other));
        if !(has_rivals || starts_elsewhere || boots_elsewhere()) {
            continue;
        }

        // The right to stop others depends on what the teams hold, so the next pass judges it again.
        for request in own.iter_mut().filter(|request| request.is_for_stops && starts_elsewhere) {
            (request.nodes, request.unclaimed) = (0, 0);
            plan.unfinished.insert(id);
        }

        // Nodes beyond the free quota are tried once that has been reclaimed.
        let count = count_tried_nodes(own).min(growth.nodes(id, pool));
        if count == 0 {
            continue;
        }

        let trial = trial.get_or_insert_with(|| {
            let mut trial = PlacementTrial::new(input, index.clone(), plan, &|_| true);
            for rival in trial.list_rival_pools() {
                trial.boot_nodes(rival);
                trial.settle(rival);
            }
            trial
        });
        drop_unused(trial, own, count);
    }
}

/// Counts the nodes of `requests` on which a trial should see a start.
fn count_tried_nodes(requests: &[NodeRequest]) -> u64 {
    requests.iter().filter(|it| it.gang.is_some() || it.unclaimed > 0).map(|request| request.nodes).sum()
}

/// Drops those of `count` nodes for the `requests` of one pool that stay unused in `trial`, which keeps the others.
fn drop_unused(trial: &mut PlacementTrial<'_>, requests: &mut [NodeRequest], count: u64) {
    let id = requests[0].pool;
    let before = trial.clone();
    let Some(mut outcome) = trial.try_rental(id, count, BootOrder::InTurn) else { return };

    // If a node within the free quota stays unused, so would all beyond it.
    let wanted = count_tried_nodes(requests);
    let mut unused = if outcome.unused > 0 { outcome.unused + wanted - count } else { 0 };
    let mut kept = wanted;
    for request in requests.iter_mut().rev() {
        let dropped = unused.min(request.unclaimed);
        request.nodes -= dropped;
        unused -= dropped;
        kept -= dropped;
    }

    // The dropped nodes would take the quota of VMs from the trials of later pools.
    if kept < count {
        *trial = before;
        let Some(fewer) = trial.try_rental(id, kept, BootOrder::InTurn) else { return };
        outcome = fewer;
    }
    trial.apply(outcome.remaining);
}

/// Gives each batch one of the gangs that have `started`, as its claimant. Returns `false` if one that rents nodes gets none,
/// and adds that to `corrections`.
fn assign_gangs(
    input: &PlanInput<'_>,
    batches: &mut [GangBatch],
    started: &[(RunId, u32)],
    corrections: &mut RentalCorrections,
) -> bool {
    let state = input.state;
    let mut started = list_unclaimed(state, started);

    // A gang that pauses after a partial supply has no right to new nodes, so the claim of a later one goes ahead of it.
    let is_pausing = |id: &mut RunId| state.run(*id).is_some_and(|run| run.gang_at() > input.now);
    let mut passed = started.extract_if(.., is_pausing).count();
    let mut is_confirmed = true;
    for equal in batches.chunk_by_mut(|one, other| one.gangs.first == other.gangs.first) {
        let gangs = take_equal(state, &mut started, equal[0].gangs);
        for (at, batch) in equal.iter_mut().enumerate().filter(|(_, batch)| batch.is_tried(state)) {
            match gangs.get(at) {
                Some(gang) => batch.claimant = state.claim(*gang).is_none().then_some(*gang),
                None if batch.nodes == 0 => {}
                None if at == 0 && passed > 0 => {
                    batch.claimant = Some(batch.gangs.first).filter(|gang| state.claim(*gang).is_none());
                    passed -= 1;
                }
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
