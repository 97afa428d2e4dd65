//! The state of elastic runs: gangs that can have any size in a range, and that change it by restarting.
//!
//! A waiting elastic run has as many elements as its minimum, so the queue, quota and forecasts treat it like any other gang.
//! It gets further elements when it starts, and loses them once all members have stopped. The members whose rank is at least
//! the minimum are *borrowed*: they only ever get what no waiting run can use.

use super::State;
use super::runs::{Attempt, Run};
use crate::ids::Fence;
use crate::job::Elasticity;
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The period in which a run is resized at most [`agreed::RESIZES_PER_HOUR`] times.
const HOUR: Millis = Millis::seconds(3600);

/// The range of an elastic run, and the measurements on which decisions about its size rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ElasticRun {
    /// The smallest number of members, which is the `count` of the submission.
    pub min: u32,
    pub settings: Elasticity,
    /// The times at which the run was recently stopped in order to be resized, the oldest first.
    pub resizes: Vec<Millis>,
    /// The estimated time between two checkpoints, or `None` before the first one.
    pub save_interval: Option<Millis>,
    /// The running time that checkpoints have saved, summed over all members.
    pub saved_work: Millis,
}

impl ElasticRun {
    pub(crate) fn new(min: u32, settings: Elasticity) -> ElasticRun {
        ElasticRun { min, settings, resizes: Vec::new(), save_interval: None, saved_work: Millis(0) }
    }

    /// Returns the largest allowed size that needs at most `places` members, or `None` if even the minimum needs more.
    pub fn round_down(&self, places: u32) -> Option<u32> {
        let borrowed = places.min(self.settings.max).checked_sub(self.min)?;
        Some(self.min + borrowed - borrowed % self.settings.step.max(1))
    }

    /// Counts the resizes in the hour before `now`.
    pub fn count_recent_resizes(&self, now: Millis) -> usize {
        let is_recent = |at: &&Millis| at.after(HOUR) > now && !mutants::is(Mutant::ResizeWithoutLimit);
        self.resizes.iter().filter(is_recent).count()
    }

    /// Returns whether the run may have borrowed members. It may only while it has a resize left with which to return them.
    pub fn may_borrow(&self, now: Millis) -> bool {
        self.count_recent_resizes(now) < agreed::RESIZES_PER_HOUR
    }

    /// Returns the time from which the run has two resizes left, one to grow and one to shrink, or `None` if it has now.
    pub fn find_growth_pause(&self, now: Millis) -> Option<Millis> {
        let kept = agreed::RESIZES_PER_HOUR - 1;
        if self.count_recent_resizes(now) < kept {
            return None;
        }
        Some(self.resizes[self.resizes.len() - kept].after(HOUR))
    }

    pub(super) fn record_resize(&mut self, now: Millis) {
        self.resizes.retain(|at| at.after(HOUR) > now);
        self.resizes.push(now);
    }

    /// Records a checkpoint that has saved `elapsed` of the running time of `size` members.
    pub(super) fn record_checkpoint(&mut self, elapsed: Millis, size: u32, is_stopping: bool) {
        self.saved_work = self.saved_work.after(Millis(elapsed.0.saturating_mul(size.into())));

        // A checkpoint that answers a stop notice, or only appends to a log, comes early. So the estimated interval
        // falls slowly but rises immediately.
        if !is_stopping {
            let decayed = self.save_interval.map(|known| Millis(known.0 - known.0 / 4));
            self.save_interval = Some(elapsed.max(decayed.unwrap_or_default()));
        }
    }
}

impl Run {
    /// Returns the range and the measurements of an elastic run, or `None` if the run has a fixed size.
    pub fn elastic(&self) -> Option<&ElasticRun> {
        self.terms.as_ref()?.elastic.as_deref()
    }

    pub(super) fn elastic_mut(&mut self) -> Option<&mut ElasticRun> {
        self.terms.as_mut()?.elastic.as_deref_mut()
    }

    /// Returns the number of elements that the run was submitted with, which is the minimum of an elastic run.
    pub fn submitted_count(&self) -> u32 {
        self.elastic().map_or(self.elements.count(), |elastic| elastic.min)
    }

    /// Lists the attempts of the members above an elastic run's minimum.
    pub fn list_borrowed_members(&self) -> impl Iterator<Item = Fence> {
        let min = self.submitted_count();
        self.elements.placed().filter(move |(rank, _)| *rank >= min).map(|(_, fence)| fence)
    }
}

impl State {
    /// Returns the attempts of all members of a gang by rank, or `None` unless all of them run and none is stopping.
    pub fn list_steady_members(&self, run: &Run) -> Option<Vec<&Attempt>> {
        let find_attempt = |(_, fence)| self.attempt(fence).filter(|attempt| attempt.stopping.is_none());
        let members: Vec<&Attempt> = run.elements.placed().map_while(find_attempt).collect();
        (members.len() == run.elements.count() as usize).then_some(members)
    }

    /// Returns whether any member of a run is stopping because the run is being resized.
    pub fn is_resizing(&self, run: &Run) -> bool {
        let mut causes = run.elements.placed().filter_map(|(_, fence)| self.attempt(fence)?.stopping);
        run.elastic().is_some() && !run.cancel_requested && causes.any(|cause| cause.is_resize())
    }
}
