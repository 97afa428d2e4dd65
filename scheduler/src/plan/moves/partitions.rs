//! Moves a waiting run that names several partitions to the first one in which it can start.

use crate::command::PlanCommand;
use crate::ids::RunId;
use crate::partition::PartitionTerms;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::state::State;
use std::collections::BTreeSet;

/// The number of a pool's oldest such runs that one pass checks. It also checks as many others.
pub(crate) const RUNS_PER_PASS: usize = 16;

/// Moves one of `runs`, which the pass has left waiting. The next pass starts it, and then moves the next run.
/// `first_command` is the position of the pool's first command in `plan`.
pub(crate) fn switch_partition(
    view: PoolInPass<'_>,
    runs: &BTreeSet<RunId>,
    unplaced: &Unplaced<'_>,
    first_command: usize,
    plan: &mut Plan,
) {
    if runs.is_empty() || unplaced.queue.is_none() || plan.unfinished.contains(&view.id) {
        return;
    }

    // A run at a limit does not count as waiting, but room can still appear for it in another partition.
    plan.waits = true;

    // After any of these decisions the next pass can reserve other resources, so only that pass knows what is left over.
    let changes_queue = |command: &PlanCommand| {
        use PlanCommand::{Move, Rearrange, Start, StartGang};
        matches!(command, Start { .. } | StartGang { .. } | Move { .. } | Rearrange(_))
    };
    if plan.commands[first_command..].iter().any(changes_queue) {
        return;
    }

    for &run in runs {
        if let Some(partition) = choose_partition(view, run, unplaced, plan) {
            plan.commands.push(PlanCommand::SwitchPartition { run, partition });
            return;
        }
    }
}

/// Returns whether the run `id` waits outside its first partition. It has come there for free room, and stops no run.
pub(crate) fn is_visiting(state: &State, id: RunId) -> bool {
    let Some(choice) = state.settings(id).and_then(|settings| settings.partitions.as_ref()) else {
        return false;
    };
    let first = choice.alternatives.iter().find(|terms| state.may_enter_partition(id, terms));
    first.is_some_and(|first| choice.current.as_ref() != Some(&first.partition))
        && state.run(id).is_some_and(|run| state.can_switch_partition(id, run))
}

/// Returns the first partition with room for the run `id`, or else its first one. Returns `None` if the run is to stay.
fn choose_partition(
    view: PoolInPass<'_>,
    id: RunId,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> Option<String> {
    let state = view.input.state;
    let choice = state.settings(id)?.partitions.as_ref()?;
    if view.input.now < choice.stays_until {
        plan.look_again_at(choice.stays_until);
        return None;
    }
    if state.claim(id).is_some() {
        return None;
    }

    let is_present = |terms: &&PartitionTerms| choice.current.as_ref() == Some(&terms.partition);
    let has_room = |terms: &&PartitionTerms| has_room(view, id, terms, unplaced);
    let open =
        Vec::from_iter(choice.alternatives.iter().filter(|terms| state.may_enter_partition(id, terms)));

    // A run that waits although its partition has room waits for its turn, and would do so in any other partition.
    let waits_for_turn = || open.iter().copied().filter(is_present).any(|terms| has_room(&terms));
    let with_room = open.iter().copied().filter(|terms| !is_present(terms)).find(has_room);
    let best = match with_room {
        Some(terms) if !waits_for_turn() => terms,
        _ => *open.first()?,
    };
    (!is_present(&best)).then(|| best.partition.clone())
}

/// Returns whether the run `id` would start at once under `terms`, in what the pass has left and not reserved.
fn has_room(view: PoolInPass<'_>, id: RunId, terms: &PartitionTerms, unplaced: &Unplaced<'_>) -> bool {
    // Without backfill, no run passes the first one.
    if unplaced.head.is_some_and(|(head, _)| head != id) {
        return false;
    }

    let Some(nodes) = view.nodes.pool(view.id) else { return false };
    let hosts = Vec::from_iter(nodes.hosts(&terms.need).into_iter().map(|(node, _)| node));
    if hosts.is_empty() {
        return false;
    }

    let mut state = view.input.state.fork();
    state.adopt_partition(id, terms);
    let Some(demand) = state.run(id).map(|run| run.demand()) else { return false };
    if state.workspace_of(view.pool.workspace).is_some_and(|workspace| workspace.room() < demand.members) {
        return false;
    }

    let input = PlanInput { state: &state, ..*view.input };
    let view = PoolInPass { input: &input, id: view.id, pool: view.pool, nodes: view.nodes };
    unplaced.to_scenario(view).fit(Eligibility::new(id, &demand), &demand, &hosts).is_ok()
}
