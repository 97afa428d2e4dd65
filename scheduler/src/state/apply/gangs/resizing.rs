//! Applies changes to the size of [elastic runs](crate::state::elastic).
//!
//! Growing and shrinking are the same operation. All members are stopped, and the run claims the places of its minimum. It
//! then starts like any elastic run, with everything that the waiting runs have left.

use crate::event::What;
use crate::ids::{Fence, NodeId, RunId};
use crate::job::Elasticity;
use crate::limits::agreed;
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::state::State;
use crate::state::apply::stops::StopRequest;
use crate::state::apply::{ApplyContext, IndexUpdate};
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::collections::BTreeMap;

/// Refuses a range of instances that has no size other than `min`, or whose maximum is not one of its sizes.
pub(in crate::state::apply) fn check_range(run: &str, min: u32, range: &Elasticity) -> Result<(), Refusal> {
    let Elasticity { max, step, .. } = *range;
    check_limit(BrokenRule::TooManyMembers.text(), max.into(), agreed::MEMBERS.into())?;
    let reason = if max <= min {
        format!(
            "its maximum of {max} instances is not above its minimum of {min}; raise the maximum, or remove it"
        )
    } else if step == 0 || !(max - min).is_multiple_of(step) {
        format!("steps of {step} instances do not lead from {min} to {max}; change the step or the maximum")
    } else {
        return Ok(());
    };
    Err(Refusal::BadRun { run: run.to_owned(), reason })
}

impl State {
    /// Returns whether an elastic run may be stopped in order to grow or to shrink, as `cause` says.
    pub(in crate::state::apply) fn allows_resize(&self, run: &Run, cause: StopCause) -> bool {
        let Some(elastic) = run.elastic() else { return false };
        if self.list_steady_members(run).is_none() {
            return false;
        }
        if cause == StopCause::Shrinking {
            return run.elements.count() > elastic.min;
        }

        // A client may have held the run since this was planned, in which case it would not restart.
        elastic.find_growth_pause(self.now).is_none() && !run.elements.is_held()
    }

    /// Stops all members of an elastic run, so that it can grow, or so that the waiting run `by` gets its borrowed places.
    /// Borrowed places are those beyond the run's minimum size. Returns `None` if the planner's decision no longer fits.
    pub(in crate::state::apply) fn resize(
        &mut self,
        id: RunId,
        by: Option<RunId>,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let run = self.run(id)?;
        let now = self.now;
        let elastic = run.elastic()?;
        // All members must be running, and none may be stopping already.
        let members = self.list_steady_members(run)?;
        let cause = if by.is_some() { StopCause::Shrinking } else { StopCause::Growing };
        let is_waiting = |by| self.run(by).is_some_and(|by| by.startable() > 0);
        if !self.allows_resize(run, cause) || !by.is_none_or(is_waiting) {
            return None;
        }

        // The run keeps the places of its first members, up to its minimum.
        let mut kept_members_by_node: BTreeMap<NodeId, u32> = BTreeMap::new();
        for attempt in members.iter().take(elastic.min as usize) {
            *kept_members_by_node.entry(attempt.node).or_default() += 1;
        }

        let fences: Vec<Fence> = run.elements.placed().map(|(_, fence)| fence).collect();
        self.stop_attempts(&fences, &StopRequest { by, ..StopRequest::new(cause) }, context);
        self.runs.get_mut(id)?.elastic_mut()?.record_resize(now);

        // If one of these nodes is being drained, no claim is created and the run waits in the queue.
        if !mutants::is(Mutant::ResizeWithoutClaim) {
            self.add_claim(id, &Vec::from_iter(kept_members_by_node), context);
        }
        context.touch(IndexUpdate::Run(id));
        Some(())
    }

    /// Changes the number of elements of an elastic run. Does nothing unless all of them wait.
    pub(super) fn set_gang_size(&mut self, id: RunId, count: u32, context: &mut ApplyContext<'_>) {
        if let Some(run) = self.runs.get_mut(id).filter(|run| run.elastic().is_some())
            && run.elements.resize(count)
        {
            context.event(What::Resized { run: id, count });
        }
    }

    /// Removes the borrowed elements of an elastic run once all its members wait.
    pub(in crate::state::apply) fn restore_min_size(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        if let Some(min) = self.run(id).and_then(|run| Some(run.elastic()?.min)) {
            self.set_gang_size(id, min, context);
        }
    }

    /// Records a new checkpoint of a member of an elastic run. `attempt` is the member as it was before that checkpoint.
    /// `saved` is the time of its save, if it has a new one.
    pub(in crate::state::apply) fn record_elastic_checkpoint(
        &mut self,
        attempt: &Attempt,
        saved: Option<Millis>,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let run = self.runs.get_mut(attempt.slot.run).filter(|run| run.elastic().is_some())?;

        // The new checkpoint may allow the run to grow, so replan its pool.
        context.touch(IndexUpdate::Pool(run.pool));

        let size = run.elements.count();
        let extras = run.terms.as_mut()?;

        // Drop the checkpoints of ranks that the run no longer has, as history does. Every checkpoint of this attempt
        // includes their files.
        extras.checkpoints.retain(|rank, _| *rank < size);

        // In many gangs only some members save checkpoints, so the lowest of those ranks represents the run.
        let (lowest, _) = extras.checkpoints.iter().find(|(_, kept)| !kept.lacks_save)?;
        if *lowest != attempt.slot.element {
            return None;
        }

        let elastic = extras.elastic.as_mut()?;
        let interval = saved?.since(attempt.saved);
        elastic.record_checkpoint(interval, size, attempt.stopping.is_some());
        Some(())
    }
}
