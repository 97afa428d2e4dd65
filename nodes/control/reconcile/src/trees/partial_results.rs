//! Lets a parallel step merge the rows of shards that have failed only because some of their items did.
//!
//! The shards fail, so that a retry scores their missing items. The merge fails too, and is provisional: a retry drops
//! it, and the rows are merged anew.

use super::pipeline::OpenPipeline;
use crate::error::ReconcileResult;
use crate::runs::history::{self, HistoryAttempt};
use tidegate_scheduler::Core;
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::tree::ChildState;
use tidegate_scheduler::version::PROVISIONAL_STEPS;
use tidegate_spec::{PlannedStep, SHARDS};

/// The exit code of a shard that has tried all its mini-batches, as in `tidegate_parallel.py`.
pub(super) const HAS_FAILED_ITEMS: i32 = 3;

/// Returns the position of the shards whose results `step` merges, or `None` for any other step.
pub(super) fn find_shards(step: &PlannedStep) -> Option<usize> {
    Some(step.holes.get(SHARDS)?.from.step)
}

/// Returns `children` as the graph of steps should see them: such shards count as completed until their merge has ended.
pub(super) async fn excuse_shards(
    pipeline: &OpenPipeline<'_>,
    children: &[ChildState],
) -> ReconcileResult<Vec<ChildState>> {
    let mut seen = children.to_vec();
    for (step, merge) in pipeline.plan.steps.iter().zip(children) {
        let has_failed = |shards: &usize| children[*shards] == ChildState::Ended(Ending::Failed);
        let Some(shards) = find_shards(step).filter(has_failed) else { continue };
        let is_excused = match merge {
            ChildState::Absent => can_merge(pipeline, shards).await?,
            ChildState::Open | ChildState::Stopping => true,
            ChildState::Ended(_) => false,
        };
        if is_excused {
            seen[shards] = ChildState::Ended(Ending::Completed);
        }
    }
    Ok(seen)
}

/// Returns `true` if each shard of the step at `position` has left its results.
async fn can_merge(pipeline: &OpenPipeline<'_>, position: usize) -> ReconcileResult<bool> {
    let parent = pipeline.id;
    let find = move |core: &Core| {
        let state = core.state();
        let shards = state.trees().step_at(parent, position as u32)?;
        (state.version() >= PROVISIONAL_STEPS).then_some((shards, state.run(shards)?.elements.count()))
    };
    let Some((run, count)) = pipeline.app.read(find).await? else { return Ok(false) };

    let rows = history::query(pipeline.app, move |history| Ok(history.attempt_of_each_element(run, None)?));
    let mut finished = 0;
    for row in rows.await? {
        finished += u32::from(matches!(HistoryAttempt::read(row)?.exit_code(), Some(0 | HAS_FAILED_ITEMS)));
    }
    Ok(finished == count)
}
