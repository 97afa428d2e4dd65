//! Chooses a loan under the rules of every other start.
//!
//! Only the lent resources go to a child ahead of the queue. What it takes from the free capacity of the node has to
//! [fit](crate::plan::fit) beside the pool's reservations, claims and bookings, the quota that is kept for waiting runs, and
//! the CPUs that are kept for GPUs.

use crate::command::{ClientCommand, Command, Entry, LoanOffer, Place};
use crate::demand::Demand;
use crate::ids::{Fence, RunId};
use crate::index::{Index, Queue};
use crate::mutants::{self, Mutant};
use crate::plan::bookings::list_planned;
use crate::plan::pass::{DrainMode, Plan, PlanInput};
use crate::plan::placement::constraints::PoolConstraints;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::node_timeline::NodeAmount;
use crate::plan::placement::place::{PoolPlacement, QueuedPool};
use crate::plan::placement::running_limit::RunningLimits;
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::scaling::pool_growth::Growth;
use crate::plan::scenario::PoolScenario;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::runs::Attempt;
use std::collections::BTreeSet;

/// Returns the command for the first of the `offers` of `lender` that the rules allow. The `index` is left as if the
/// pool's next pass had made its starts.
pub(crate) fn choose_loan(
    input: &PlanInput<'_>,
    index: &mut Index,
    lender: Fence,
    offers: &mut dyn Iterator<Item = LoanOffer>,
) -> Option<ClientCommand> {
    let state = input.state;
    let attempt = state.attempt(lender)?;
    let node = state.node(attempt.node)?;
    let id = node.pool;
    let pool = state.pool(id)?;

    // Nothing else starts on a node that is being drained, and the drain waits for the lender's children.
    if input.drain > DrainMode::No
        || pool.deleting
        || !node.is_ready()
        || mutants::is(Mutant::LendReservedCapacity)
    {
        return Some(ClientCommand::Lend(Box::new(offers.next()?)));
    }

    // A chain of children could otherwise keep the resources for any number of time limits.
    if state.has_expired_loan(attempt, input.now) && has_other_runs(state, index.queue(id)?, attempt.slot.run)
    {
        return None;
    }

    // Make the reservations that the pool's next pass would make.
    let mut plan = Plan::default();
    let mut growth = Growth::of(input);
    let mut limits = RunningLimits::default();
    let mut taken = Vec::new();
    let limit = limits.of(input, index, &mut growth, (pool.workspace, id), &BTreeSet::new());
    let (queues, nodes) = index.parts_mut();
    let queued = QueuedPool {
        id,
        pool,
        queue: queues.get(&id)?,
        growth: u32::try_from(growth.nodes(id, pool)).unwrap_or(u32::MAX),
        constraints: PoolConstraints::find(input, id, &growth.quota),
        bookings: list_planned(input, id),
    };
    let placement = PoolPlacement::new(input, queued, nodes, &mut taken, limit);
    let unplaced = placement.place(&[], Some(attempt.slot.run), &mut plan);

    // A pass that ends early has no reservations yet. The lender asks again within a second.
    if plan.unfinished.contains(&id) {
        return None;
    }

    let view = PoolInPass { input, id, pool, nodes };
    for offer in offers {
        // The child may take the quota of a run that waits for one of its ancestors, or whose start is unknown and might.
        let ancestors = list_ancestors_attempts(state, offer.child);
        let ends =
            Vec::from_iter(ancestors.map(|(_, attempt)| unplaced.timeline.find_end(attempt, input.now)));
        let mut constraints = unplaced.constraints.clone();
        if let Some(constraints) = &mut constraints {
            constraints.retain_promises(|promise| promise.from > input.now && !ends.contains(&promise.from));
        }

        let mut scenario = PoolScenario::new(view, &unplaced.timeline, input.silent, constraints.as_ref());
        scenario.overridden = list_dependent_reservations(&scenario, &offer);

        let commands =
            [ClientCommand::Lend(Box::new(offer.clone())), ClientCommand::LendSparingly(Box::new(offer))];
        if let Some(command) = commands.into_iter().find(|command| is_allowed(scenario.clone(), command)) {
            return Some(command);
        }
    }
    None
}

/// Returns whether `queue` has a run outside the tree of `lender`.
fn has_other_runs(state: &State, queue: &Queue, lender: RunId) -> bool {
    let find_root = |run| state.trees().ancestors(run).last().unwrap_or(run);
    let root = find_root(lender);
    let mut runs = queue.shapes().flat_map(|(.., shape)| shape.runs());
    runs.any(|(rank, _)| find_root(rank.run()) != root)
}

/// Returns whether `command` starts borrowers, and what each of them takes from the free capacity fits in `scenario`.
fn is_allowed(mut scenario: PoolScenario<'_>, command: &ClientCommand) -> bool {
    let input = scenario.view.input;
    let commands = vec![Command::Client { key: None, command: command.clone() }];
    let mut after = input.state.fork();
    after.apply(after.applied() + 1, &Entry { now: input.now, wall: input.wall, commands });

    let is_new = |(fence, _): &(Fence, &Attempt)| input.state.attempt(*fence).is_none();
    let borrowers = Vec::from_iter(after.attempts().filter(is_new).map(|(_, attempt)| attempt));

    for borrower in &borrowers {
        let Some(run) = input.state.run(borrower.slot.run) else { return false };
        if borrower.resources == Resources::default() {
            continue;
        }

        // A child on lent GPUs may use the CPUs that are kept for GPUs, although it takes no GPU from the node.
        if borrower.resources.gpu_milli < borrower.granted().gpu_milli {
            scenario.constraints = None;
        }

        let demand = Demand { need: Need::Part(borrower.resources), ..run.demand() };
        let places = [Place { node: borrower.node, devices: borrower.devices }];

        // The lenders lend their places among the running runs, which `apply` checks.
        let who = Eligibility::new(borrower.slot.run, &demand).for_further_members();
        if !scenario.has_quota_at(&who, &demand, &places)
            || !scenario.clone().ignore_quota().fits_at(borrower.slot.run, &demand, &places)
        {
            return false;
        }
        scenario.start(borrower.slot.run, demand.need, &places);
    }
    !borrowers.is_empty()
}

fn list_ancestors_attempts(state: &State, child: RunId) -> impl Iterator<Item = (Fence, &Attempt)> {
    let ancestors = state.trees().ancestors(child).filter_map(|id| state.run(id));
    ancestors
        .flat_map(|run| run.elements.placed())
        .filter_map(|(_, fence)| Some((fence, state.attempt(fence)?)))
}

/// Lists the positions of the reservations that wait for an ancestor of the child in `offer`. The child may delay those,
/// since they cannot begin before it has run.
fn list_dependent_reservations(scenario: &PoolScenario<'_>, offer: &LoanOffer) -> BTreeSet<usize> {
    let PoolInPass { input, pool, .. } = scenario.view;
    let state = input.state;
    let timeline = scenario.timeline;

    let of_ancestors = Vec::from_iter(list_ancestors_attempts(state, offer.child));
    let mut waiting = BTreeSet::from_iter(of_ancestors.iter().map(|(fence, _)| *fence));
    waiting.extend(&offer.waiting);

    let mut dependent = BTreeSet::new();
    for (_, attempt) in of_ancestors {
        // A reservation that begins when the attempt ends waits for its resources or its quota.
        let end = timeline.find_end(attempt, input.now);
        for (position, reservation) in timeline.reservations().iter().enumerate() {
            if reservation.from == end {
                dependent.insert(position);
            }
        }

        // A reservation without a known start is in force already, and needs what the waiting attempts hold.
        let Some(node) = state.node(attempt.node) else { continue };
        let neighbours = state.attempts_on(attempt.node).filter(|(fence, _)| waiting.contains(fence));
        let held = Vec::from_iter(
            neighbours.map(|(_, other)| NodeAmount::from_placement(&other.resources, other.devices)),
        );
        for reserved in timeline.list_binding_holds(state, attempt.node, offer.child) {
            if reserved.hold.from < end && reserved.hold.needs_part_of(node.capacity(pool), &held) {
                dependent.insert(reserved.reservation);
            }
        }

        // On a machine that takes one user at a time, any other user waits for the attempt.
        for neighbour in state.list_nodes_for_one_user(attempt.node) {
            for reserved in timeline.list_binding_holds(state, neighbour, offer.child) {
                let waiting_run = timeline.reservations()[reserved.reservation].run;
                if state.user_of(waiting_run) != state.user_of(attempt.slot.run) {
                    dependent.insert(reserved.reservation);
                }
            }
        }
    }

    // A claim waits only for attempts that are stopping.
    dependent.retain(|position| timeline.reservations()[*position].kind != ReservationKind::Claim);
    dependent
}
