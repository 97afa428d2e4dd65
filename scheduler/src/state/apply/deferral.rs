//! Applies the earliest start of runs.

use super::{ApplyContext, IndexUpdate, State};
use crate::ids::RunId;
use crate::mutants::{self, Mutant};
use crate::state::runs::Run;
use crate::time::WallMicros;

impl State {
    /// Keeps a run that was just submitted out of the queue until `begin`, unless that has passed.
    pub(super) fn defer_run(&mut self, id: RunId, begin: WallMicros) {
        if begin <= self.wall || mutants::is(Mutant::BeginEarly) {
            return;
        }
        if let Some(run) = self.runs.get_mut(id) {
            run.terms.get_or_insert_default().begin = Some(begin);
            self.deferred.insert((begin, id), ());
        }
    }

    /// Queues those of `runs` whose earliest start has been reached, and returns whether there were any. Their waiting
    /// time counts from now, so deferring a run gains no rank.
    pub(super) fn begin_runs(&mut self, runs: &[RunId], context: &mut ApplyContext<'_>) -> bool {
        let before = self.deferred.len();
        for &id in runs {
            let Some(run) = self.runs.get_mut(id) else { continue };
            let Some(extras) = run.terms.as_mut() else { continue };
            let Some(begin) = extras.begin.take_if(|begin| *begin <= self.wall) else { continue };

            run.queued = self.now;
            run.waits_since = self.now;
            self.deferred.remove(&(begin, id));
            context.touch(IndexUpdate::Run(id));
        }
        self.deferred.len() < before
    }

    /// Removes the run `id` from the state if it has ended, and returns whether it was removed.
    pub(super) fn forget_run(&mut self, id: RunId) -> bool {
        let forgotten = self.runs.forget(id);
        if let Some(begin) = forgotten.as_ref().and_then(Run::begin) {
            self.deferred.remove(&(begin, id));
        }
        forgotten.is_some()
    }

    /// Lists the runs that have an earliest start and have not been queued yet, the earliest first.
    pub(crate) fn list_deferred_runs(&self) -> impl Iterator<Item = (WallMicros, RunId)> {
        self.deferred.iter().map(|(key, ())| key)
    }
}
