//! Applies the rule for runs that must not start a second time, as with Slurm's `--no-requeue`.

use super::AttemptVerdict;
use super::State;
use crate::ids::RunId;
use crate::job::Ending;
use crate::state::runs::Attempt;

impl State {
    /// Returns whether the run `id` fails if it is interrupted.
    pub fn starts_once(&self, id: RunId) -> bool {
        self.settings(id).is_some_and(|settings| settings.starts_once)
    }

    /// Turns the requeue of a run that starts once into a failure. The job's own retries still apply.
    pub(super) fn forbid_second_start(&self, attempt: &Attempt, verdict: AttemptVerdict) -> AttemptVerdict {
        match verdict {
            AttemptVerdict::Requeued(tries)
                if tries.user == attempt.tries.user && self.starts_once(attempt.slot.run) =>
            {
                AttemptVerdict::Ended(Ending::Failed)
            }
            verdict => verdict,
        }
    }
}
