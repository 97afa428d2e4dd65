//! Moves a waiting run that names several partitions to one in which it starts, on free resources or by stopping runs.

use super::run_moves::RunMoves;
use crate::command::PlanCommand;
use crate::ids::{PoolId, RunId};
use crate::plan::assertions::must_exist;
use crate::plan::pass::Plan;
use crate::plan::trial::PlacementTrial;
use crate::state::State;
use std::collections::BTreeSet;

/// The number of a pool's oldest such runs that one pass checks. It also checks as many others.
pub(crate) const RUNS_PER_PASS: usize = 16;

/// How a run starts in another partition, with the commands that follow the change.
enum PartitionStart {
    OnFreeResources(Vec<PlanCommand>),
    ByStops(Vec<PlanCommand>),
}

/// Tries the other partitions of `runs`, which the pass has left waiting in `pool`.
pub(super) fn switch_partitions(
    moves: &mut RunMoves<'_>,
    pool: PoolId,
    runs: &BTreeSet<RunId>,
    plan: &mut Plan,
) {
    let state = moves.input.state;

    // A run at a limit does not count as waiting, but room can still appear for it in another partition.
    plan.waits = true;

    // A pass makes one decision about stops in a pool.
    let mut may_stop = plan.stops.iter().all(|(other, _)| *other != pool);
    let mut stuck = Vec::new();
    for &id in runs {
        if moves.decided.contains(&id) || state.is_promised_start(id) {
            continue;
        }
        let Some(run) = must_exist(state.run(id)) else { continue };
        let open = list_open_partitions(state, id);
        let present = state.settings(id).and_then(|settings| settings.find_partition());

        // A user's equal runs would fail in the same way.
        let kind = (state.owner(id), run.team(), run.band, run.demand(), present, open.clone());
        let others = open.iter().copied().filter(|partition| Some(*partition) != present);
        let found =
            if stuck.contains(&kind) { None } else { choose_partition(moves, id, pool, others, plan) };

        let switch =
            |partition: &str| PlanCommand::SwitchPartition { run: id, partition: partition.to_owned() };
        match found {
            Some((partition, PartitionStart::OnFreeResources(claim))) => {
                moves.commit(id, pool, [vec![switch(partition)], claim].concat(), plan);
            }
            Some((partition, PartitionStart::ByStops(stops))) if may_stop => {
                may_stop = false;
                moves.commit(id, pool, [vec![switch(partition)], stops].concat(), plan);
            }
            Some((_, PartitionStart::ByStops(_))) => {}

            // A run that starts nowhere waits in its first partition, where it may get a reservation.
            None => {
                stuck.push(kind);
                if let Some(first) = open.first().filter(|first| may_stop && Some(**first) != present) {
                    moves.commit(id, pool, vec![switch(first)], plan);
                }
            }
        }
    }
}

/// Lists the partitions of the run `id` that its owner may still use, in order of preference.
fn list_open_partitions(state: &State, id: RunId) -> Vec<&str> {
    let choice = state.settings(id).and_then(|settings| settings.partitions.as_ref());
    let all = choice.into_iter().flat_map(|choice| &choice.alternatives);
    all.filter(|terms| state.may_enter_partition(id, terms)).map(|terms| terms.partition.as_str()).collect()
}

/// Returns the first of `partitions` that has free resources for the run `id`, or else the first in which it may stop runs.
fn choose_partition<'p>(
    moves: &mut RunMoves<'_>,
    id: RunId,
    pool: PoolId,
    partitions: impl Iterator<Item = &'p str>,
    plan: &mut Plan,
) -> Option<(&'p str, PartitionStart)> {
    let mut by_stops = None;
    for partition in partitions {
        let Some(tried) = moves.prepare_trial(pool, plan).try_partition(id, partition) else { continue };

        // A stop may become due later, such as after `min_run_time`.
        if let Some(moment) = tried.look_again {
            plan.look_again_at(moment);
        }
        match read_start(moves, id, pool, tried) {
            Some(start @ PartitionStart::OnFreeResources(_)) => return Some((partition, start)),
            Some(_) if by_stops.is_none() => {
                by_stops = confirm_stops(moves, id, partition, plan).map(|start| (partition, start));
            }
            _ => {}
        }
    }
    by_stops
}

/// Returns the stops that start the run `id` in `partition` now. Rights must not rest on the starts on booting nodes, which the
/// pass's own trial has made.
fn confirm_stops(moves: &RunMoves<'_>, id: RunId, partition: &str, plan: &Plan) -> Option<PartitionStart> {
    let mut trial = PlacementTrial::new(moves.input, moves.index.clone(), plan, &|at| !plan.is_stop(at));
    let start = read_start(moves, id, moves.input.state.run(id)?.pool, trial.try_partition(id, partition)?)?;
    matches!(start, PartitionStart::ByStops(_)).then_some(start)
}

/// Returns how the pass `tried` starts the run `id`, if it does.
fn read_start(moves: &RunMoves<'_>, id: RunId, pool: PoolId, tried: Plan) -> Option<PartitionStart> {
    let state = moves.input.state;
    if let Some((_, mut places)) = tried.list_starts().find(|(run, _)| *run == id) {
        // An elastic run claims its minimum, and borrows the rest when it starts.
        places.truncate(state.run(id)?.members() as usize);
        if !moves.are_ready(&places) {
            places.clear();
        }
        let mut claim = Plan::default();
        claim.claim_start(state, id, pool, places);
        return Some(PartitionStart::OnFreeResources(claim.commands));
    }

    // Stops that depend on what only the trial has started are left to a later pass.
    let is_real = |command: &PlanCommand| match command {
        PlanCommand::Rearrange(decision) if decision.by == Some(id) => {
            let mut fences = decision.stops.iter().flat_map(|stop| &stop.fences);
            fences.all(|fence| state.attempt(*fence).is_some())
                && decision.claims.iter().all(|(_, places)| moves.are_ready(places))
        }
        _ => false,
    };
    if !tried.commands.iter().any(is_real) || tried.list_starts().next().is_some() {
        return None;
    }

    let mut stops = tried.commands;
    stops.retain(|command| matches!(command, PlanCommand::ReleaseClaim { .. } | PlanCommand::Rearrange(_)));
    Some(PartitionStart::ByStops(stops))
}
