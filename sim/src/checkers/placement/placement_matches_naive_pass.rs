//! S2, checked in a second way: the runs that start, and their nodes, are those that a plain walk over the
//! previous state chooses. The order is by band, shares of the team and the person, and waiting time, or by priority alone if
//! the order is strict, within the limits of the workspace and the quota of runs, owners first,
//! and without delaying a reservation. An element
//! goes to the fullest node on which it fits, a run that needs a whole node to the one that became idle last,
//! and a gang as near together as required. Any free GPU is accepted. Of unequal machines, a run without GPUs
//! gets one with as few GPUs as possible, and the smallest if it needs a whole one. Passes in a [restricted](crate::naive::restrictions)
//! pool are left to other checkers. The members that elastic runs borrow must fit in what the walk and its reservations leave.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::constraints::is_constrained;
use crate::naive::demand::PassContext;
use crate::naive::gpus::{count_gpus, is_foreign};
use crate::naive::pass::{NaivePass, NextStart};
use crate::naive::run_quota::{NaiveRunQuota, list_member_nodes};
use crate::naive::running::NaiveRunningLimit;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, Place, PlanCommand, QueueOrder};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId, WorkspaceId};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;

pub(crate) struct PlacementMatchesNaivePass;

/// A start: the run, its element (for a gang, the first one), and the placements of all members.
type PlannedStart = (RunId, u32, Vec<Place>);

/// Returns the starts in `commands`, by pool.
fn collect_starts(commands: &[Command], state: &State) -> BTreeMap<PoolId, VecDeque<PlannedStart>> {
    let mut decided: BTreeMap<PoolId, VecDeque<PlannedStart>> = BTreeMap::new();
    for command in commands {
        let Command::Plan(plan) = command else { continue };
        match plan {
            PlanCommand::Start { slot, node, devices } => {
                let Some(run) = state.run(slot.run) else { continue };
                let place = Place { node: *node, devices: *devices };
                decided.entry(run.pool).or_default().push_back((slot.run, slot.element, vec![place]));
            }
            PlanCommand::StartGang { run: id, places } => {
                let Some(run) = state.run(*id) else { continue };
                decided.entry(run.pool).or_default().push_back((*id, 0, places.clone()));
            }
            _ => {}
        }
    }
    decided
}

/// Returns `true` if `places` are correct placements for `next_start`, and in that case takes their capacity from
/// `pass`.
fn fits(
    state: &State,
    pass: &mut NaivePass<'_>,
    next_start: &NextStart,
    places: &[Place],
    now: Millis,
) -> bool {
    if places.len() != next_start.demand.members as usize {
        return false;
    }
    let is_open = |place: &Place| {
        let count = places.iter().filter(|other| other.node == place.node).count() as u32;
        next_start.open.get(&place.node).is_some_and(|open| count <= *open)
    };
    if !places.iter().all(is_open) {
        return false;
    }
    let best = pass.capacity.best(&next_start.demand.need, &next_start.open);
    if next_start.demand.members == 1 && best.is_some_and(|best| best != places[0].node) {
        return false;
    }
    // A whole-node run takes all GPUs of its node, so it is right to skip a smaller node that has a GPU in foreign use.
    let mut rivals = next_start.open.clone();
    if next_start.demand.need == Need::WholeNode {
        rivals
            .retain(|node, _| !(0..count_gpus(state, *node)).any(|device| is_foreign(state, *node, device)));
    }
    if next_start.demand.members == 1
        && pass.capacity.wastes_gpus(places[0].node, &next_start.demand.need, &rivals)
    {
        return false;
    }
    let domains: BTreeSet<&str> = places.iter().map(|place| pass.capacity.domain(place.node)).collect();
    let mut free: Vec<u64> = pass.capacity.sum_by_domain(&next_start.open).into_values().collect();
    free.sort();
    let mut missing = u64::from(next_start.demand.members);
    let fewest = free.iter().rev().take_while(|elements| {
        let more = missing > 0;
        missing = missing.saturating_sub(**elements);
        more
    });
    let near = match next_start.demand.topology {
        Topology::Any => true,
        Topology::Preferred => domains.len() == fewest.count(),
        Topology::Required => domains.len() == 1,
    };
    (near || next_start.is_claimed)
        && places.iter().all(|place| pass.capacity.take(place, &next_start.demand, now))
}

/// Runs the naive `pass` over a pool alongside the `starts` that were planned for it. Returns a description of the
/// first difference, if any.
fn follow(
    state: &State,
    pass: &mut NaivePass<'_>,
    mut starts: VecDeque<PlannedStart>,
    may_stop: bool,
    now: Millis,
    coverage: &mut Coverage,
) -> Option<String> {
    let mut borrowed = Vec::new();
    while let Some(next_start) = pass.next_preferring(starts.front().map(|(run, ..)| *run)) {
        let Some((run, element, mut places)) = starts.pop_front() else {
            // A pass has a limited number of steps, so it may have stopped early.
            return (!may_stop || !borrowed.is_empty())
                .then(|| format!("{next_start:?} could start, and does not: {}", pass.describe()));
        };
        let more = places.split_off(count_own_members(state, run, &places));
        borrowed.extend(more.into_iter().map(|place| (run, next_start.demand, place)));
        let nodes: Vec<NodeId> = places.iter().map(|place| place.node).collect();
        if (run, element) != (next_start.run, next_start.element)
            || !pass.constraints.admits(run, next_start.demand.need, &nodes)
            || !fits(state, pass, &next_start, &places, now)
        {
            return Some(format!(
                "element {element} of {run} starts on {places:?}; next should be {next_start:?}, with free capacity {:?}",
                pass.capacity
            ));
        }
        if pass.has_reservations() {
            coverage.mark(Mark::Backfilled);
        }
        if pass.is_shortest_first() {
            coverage.mark(Mark::BackfilledByPrediction);
        }
        pass.start(&next_start, &nodes);
    }
    if let Some((run, element, places)) = starts.pop_front() {
        return Some(format!(
            "element {element} of {run} starts on {places:?}, although no run can start: {}",
            pass.describe()
        ));
    }
    if !borrowed.is_empty() && pass.has_reservations() {
        coverage.mark(Mark::BorrowedBesideReservation);
    }
    let (run, _, place) =
        borrowed.into_iter().find(|(_, demand, place)| !pass.capacity.take(place, demand, now))?;
    Some(format!("{run} borrows {place:?}, which is reserved or not free: {}", pass.describe()))
}

/// Returns how many of the places of a start are not borrowed.
fn count_own_members(state: &State, run: RunId, places: &[Place]) -> usize {
    let elastic = state.run(run).and_then(|run| run.elastic());
    elastic.map_or(places.len(), |elastic| places.len().min(elastic.min as usize))
}

fn mark_order(pool: &Pool, pass: &NaivePass<'_>, coverage: &mut Coverage) {
    let cases = [
        (Mark::UnequalMachines, pool.sizes.as_ref().is_some_and(|sizes| sizes.len() > 1)),
        (Mark::StrictOrder, pool.settings.order == QueueOrder::Strict),
        (Mark::TeamsShared, pass.order.has_rival_teams()),
        (Mark::PeopleShared, pass.order.has_rival_people()),
    ];
    cases.into_iter().filter(|(_, applies)| *applies).for_each(|(mark, _)| coverage.mark(mark));
}

fn judge<'a>(
    commands: &[Command],
    state: &'a State,
    find_quota: impl FnOnce() -> NaiveRunQuota<'a>,

    context: &PassContext<'_>,
    budget: usize,
    coverage: &mut Coverage,
) -> Vec<String> {
    let now = context.now;
    let planned = commands.iter().filter(|command| matches!(command, Command::Plan(_))).count();
    let mut decided = collect_starts(commands, state);
    if decided.is_empty() {
        return Vec::new();
    }
    let (mut quota, mut broken) = (find_quota(), Vec::new());
    let mut limits: BTreeMap<WorkspaceId, NaiveRunningLimit> = BTreeMap::new();
    // A start within a booking needs no quota, so the pass may not have charged it before planning later pools.
    let (bookings, mut has_served_holder) = (list_upcoming(state, context.wall, commands), false);
    // Visit the pools in the planner's order, whose first pool rotates between passes.
    let first = state.turn(now);
    let mut pools: Vec<(PoolId, &Pool)> = state.pools().collect();
    pools.sort_by_key(|(id, _)| (*id < first, *id));
    for (id, pool) in pools {
        let limit = limits
            .entry(pool.workspace)
            .or_insert_with(|| NaiveRunningLimit::of(state, pool.workspace, context));
        let starts = decided.remove(&id).unwrap_or_default();
        // A pool without starts may not have been planned in this pass. The L3 check requires that it is planned soon.
        if !starts.is_empty() {
            let wrong = match NaivePass::of(state, id, context, *limit, &quota) {
                None => Some("a run starts, although the pool is being deleted".into()),
                Some(pass) if !pass.is_exact() || (has_served_holder && is_constrained(state, id)) => None,
                Some(mut pass) => {
                    mark_order(pool, &pass, coverage);
                    follow(state, &mut pass, starts.clone(), planned >= budget, now, coverage)
                }
            };
            broken.extend(wrong.map(|what| format!("for {id}: {what}")));
        }
        for (run, _, places) in starts {
            has_served_holder |=
                bookings.iter().any(|booking| booking.shelters(run, places[0].node, places[0].devices));
            let nodes: Vec<NodeId> = places.iter().map(|place| place.node).collect();
            let own = &nodes[..count_own_members(state, run, &places)];
            if state.claim(run).is_some_and(|claim| list_member_nodes(&claim.nodes) == own) {
                quota.refund_claim(run);
            }
            quota.charge(state, run, &nodes);
            limit.take(run, limit.all.min(nodes.len() as u32));
        }
        for (run, _) in state.claims().filter(|(_, claim)| claim.pool == id) {
            if commands.contains(&Command::Plan(PlanCommand::ReleaseClaim { run })) {
                quota.refund_claim(run);
            }
        }
    }
    broken.extend(decided.into_keys().map(|id| format!("a run starts in {id}, which does not exist")));
    broken
}

impl Checker for PlacementMatchesNaivePass {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let Some(silent) = at.silent else { return };
        let context = PassContext {
            silent,
            now: at.after.now(),
            wall: at.after.wall(),
            reserve_after: at.limits.patience,
        };
        let find_quota = || NaiveRunQuota::for_pass(at.before, at.after.moment());
        let broken =
            judge(at.commands, at.before, find_quota, &context, at.limits.placements_per_pass, coverage);
        problems.extend(broken.into_iter().map(|what| format!("S2 placement: entry {}: {what}", at.index)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, part, pool, request, submit};
    use tidegate_scheduler::command::{ClientCommand, RunLimits, Scheduling, Submit};
    use tidegate_scheduler::ids::Slot;
    use tidegate_scheduler::resources::Need;

    fn start(run: u64, element: u32, node: u64) -> Command {
        let slot = Slot { run: RunId(run), element };
        Command::Plan(PlanCommand::Start { slot, node: NodeId(node), devices: Default::default() })
    }

    /// Two nodes with 4 vCPU; 2 vCPU of the first one are in use.
    fn initial_state() -> State {
        let mut state = State::new();
        let first = Submit { priority: 10, ..submit("a", 1, part(2)) };
        let submit = |submit| request(ClientCommand::Submit(Box::new(submit)));
        apply(&mut state, vec![request(pool("main", 4)), submit(first)]);
        let id = state.pools().next().expect("the pool").0;
        add_node(&mut state, id);
        apply(&mut state, vec![start(1, 0, 1)]);
        add_node(&mut state, id);
        state
    }

    fn run_judge(
        commands: &[Command],
        state: &State,
        silent: &BTreeSet<NodeId>,
        budget: usize,
    ) -> Vec<String> {
        let context =
            PassContext { silent, now: Millis(0), wall: state.wall(), reserve_after: Millis::seconds(3600) };
        judge(commands, state, NaiveRunQuota::default, &context, budget, &mut Coverage::default())
    }

    fn with(need: Need, priorities: &[u8]) -> State {
        let mut state = initial_state();
        for priority in priorities {
            let next = Submit { priority: *priority, ..submit(&format!("p{priority}"), 1, need) };
            apply(&mut state, vec![request(ClientCommand::Submit(Box::new(next)))]);
        }
        state
    }

    #[test]
    fn wrong_nodes_and_a_wrong_start_order_are_detected() {
        let none = BTreeSet::new();
        let is_right = |state: &State, commands: &[Command]| run_judge(commands, state, &none, 9).is_empty();
        let small = with(part(1), &[50, 90]);
        assert!(is_right(&small, &[start(3, 0, 1), start(2, 0, 1)]));
        assert!(!is_right(&small, &[start(2, 0, 1), start(3, 0, 1)]), "the wrong order");
        assert!(!is_right(&small, &[start(3, 0, 2), start(2, 0, 2)]), "not the fullest node");
        assert!(!is_right(&small, &[start(3, 0, 1)]), "one run is left although it fits");
        assert!(is_right(&small, &[]), "L3 demands that the planner looks");
        let whole = with(Need::WholeNode, &[50, 90]);
        assert!(is_right(&whole, &[start(3, 0, 2)]));
        assert!(!is_right(&whole, &[start(2, 0, 2)]), "the other run is first");
    }

    #[test]
    fn a_pass_may_run_out_of_steps_and_avoids_silent_nodes() {
        let state = with(part(1), &[50, 90]);
        assert!(run_judge(&[start(3, 0, 1)], &state, &BTreeSet::new(), 1).is_empty());
        assert!(!run_judge(&[start(2, 0, 1)], &state, &BTreeSet::new(), 1).is_empty());
        let silent = [NodeId(1)].into();
        assert!(run_judge(&[start(3, 0, 2), start(2, 0, 2)], &state, &silent, 9).is_empty());
        assert!(!run_judge(&[start(3, 0, 1), start(2, 0, 1)], &state, &silent, 9).is_empty());
    }

    #[test]
    fn violations_of_team_order_and_workspace_limits_are_detected() {
        let mut state = State::new();
        let of_team = |name: &str, team: &str| {
            let scheduling = Scheduling { team: Some(team.into()), ..Scheduling::default() };
            request(ClientCommand::Submit(Box::new(Submit { scheduling, ..submit(name, 2, part(1)) })))
        };
        let commands = vec![request(pool("main", 4)), of_team("a", "x"), of_team("b", "y")];
        apply(&mut state, commands);
        let id = state.pools().next().expect("the pool").0;
        add_node(&mut state, id);
        let none = BTreeSet::new();
        let pass = [start(1, 0, 1), start(2, 0, 1), start(1, 1, 1), start(2, 1, 1)];
        assert_eq!(run_judge(&pass, &state, &none, 9), Vec::<String>::new());
        let one_team = [start(1, 0, 1), start(1, 1, 1), start(2, 0, 1), start(2, 1, 1)];
        assert!(!run_judge(&one_team, &state, &none, 9).is_empty());
        let limits = RunLimits { max_running: Some(3), max_open: None };
        apply(&mut state, vec![request(ClientCommand::SetWorkspace { workspace: "default".into(), limits })]);
        assert!(!run_judge(&pass, &state, &none, 9).is_empty());
        assert_eq!(run_judge(&pass[..3], &state, &none, 9), Vec::<String>::new());
    }
}
