//! Applies the rule for runs that must not start a second time, as with Slurm's `--no-requeue` and
//! `PreemptMode=CANCEL`.

use super::AttemptVerdict;
use super::State;
use crate::ids::RunId;
use crate::job::Ending;
use crate::message::StopCause;
use crate::run_rules::PreemptionAction;
use crate::state::runs::Attempt;

impl State {
    /// Returns whether the run `id` fails if it is interrupted.
    pub fn starts_once(&self, id: RunId) -> bool {
        self.settings(id).is_some_and(|settings| settings.starts_once)
    }

    /// Returns whether `attempt` was preempted, and the rules of its run make that final.
    fn fails_by_preemption(&self, attempt: &Attempt) -> bool {
        attempt.stopping == Some(StopCause::Preempted)
            && self.find_rules_of(attempt.slot.run).defaults.on_preemption == Some(PreemptionAction::Fail)
    }

    /// Turns the requeue of a run that must not start again into a failure. The job's own retries still apply.
    pub(super) fn forbid_second_start(&self, attempt: &Attempt, verdict: AttemptVerdict) -> AttemptVerdict {
        match verdict {
            AttemptVerdict::Requeued(tries)
                if tries.user == attempt.tries.user
                    && (self.starts_once(attempt.slot.run) || self.fails_by_preemption(attempt)) =>
            {
                AttemptVerdict::Ended(Ending::Failed)
            }
            verdict => verdict,
        }
    }
}
