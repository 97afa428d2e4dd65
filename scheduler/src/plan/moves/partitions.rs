//! Moves a waiting run that names several partitions to the first one in which it can start.

use crate::command::PlanCommand;
use crate::ids::RunId;
use crate::partition::PartitionTerms;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::scenario::PoolScenario;
use std::collections::BTreeSet;

/// The number of a pool's oldest such runs that one pass checks. It also checks as many others.
pub(crate) const RUNS_PER_PASS: usize = 16;

/// Moves one of `runs`, which the pass has left waiting. The next pass starts it, and then moves the next run.
pub(crate) fn switch_partition(
    view: PoolInPass<'_>,
    runs: &BTreeSet<RunId>,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) {
    if runs.is_empty() || unplaced.queue.is_none() || plan.unfinished.contains(&view.id) {
        return;
    }

    let decided = plan.decided_runs();
    for &run in runs.difference(&decided) {
        // A run at a limit does not count as waiting, but room can still appear for it in another partition.
        plan.waits = true;
        if let Some(partition) = choose_partition(view, run, unplaced) {
            plan.commands.push(PlanCommand::SwitchPartition { run, partition });
            return;
        }
    }
}

/// Returns the first partition with room for the run `id`, or else its first one. Returns `None` if the run is to stay.
fn choose_partition(view: PoolInPass<'_>, id: RunId, unplaced: &Unplaced<'_>) -> Option<String> {
    let state = view.input.state;
    let choice = state.settings(id)?.partitions.as_ref()?;
    if view.input.now < choice.stays_until || state.claim(id).is_some() {
        return None;
    }

    let mut open = choice.alternatives.iter().filter(|terms| state.may_enter_partition(id, terms));
    let with_room = open.clone().find(|terms| has_room(view, id, terms, unplaced));
    let best = &with_room.or(open.next())?.partition;
    (choice.current.as_ref() != Some(best)).then(|| best.clone())
}

/// Returns whether the run `id` would start at once under `terms`, in what the pass has left and not reserved.
fn has_room(view: PoolInPass<'_>, id: RunId, terms: &PartitionTerms, unplaced: &Unplaced<'_>) -> bool {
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
    let scenario =
        PoolScenario::new(view, &unplaced.timeline, &unplaced.excluded, unplaced.constraints.as_ref());
    scenario.fit(Eligibility::new(id, &demand), &demand, &hosts).is_ok()
}
