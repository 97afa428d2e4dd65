//! Determines when a long-running run has had its turn, and could yield to runs that have had less execution time.
//!
//! This is least attained service in levels that double (Gu et al., "Tiresias", NSDI'19). A run that has yielded keeps
//! its position in the queue, so it gets the next resources that become free by themselves. Only attempts whose
//! checkpoints are fresh at the same moment stop together: gathering several over time keeps GPUs idle, and lengthens
//! the mean wait.

use super::victims::StopUnit;
use crate::ids::RunId;
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::runs::{Attempt, find_service_level};
use crate::time::Millis;

/// Returns the time after a checkpoint during which an attempt may yield, where `share` is the length of a turn (the
/// pool's `yield_after`). This bounds the lost work to a sixtieth of a turn, but leaves the leader time for a pass.
pub fn find_fresh_time(share: Millis) -> Millis {
    Millis(share.0 / 60).clamp(Millis::seconds(2), Millis::seconds(60))
}

/// Returns whether the run `id` can be stopped and resumed with no effect other than the delay.
pub(crate) fn is_interruptible(state: &State, id: RunId) -> bool {
    let is_attended = state.settings(id).is_some_and(|settings| settings.is_session || settings.is_service);
    // A parent may have lent its place to its children, and a run with a deadline cannot afford to wait.
    let is_tied = state.trees.open_children(id) > 0 || state.run(id).is_none_or(|run| run.is_timed());
    !is_attended && !is_tied && !state.starts_once(id)
}

/// Returns whether `attempt` has had its turn of `share`, and has just saved a checkpoint.
pub(super) fn is_fresh(attempt: &Attempt, share: Millis, now: Millis) -> bool {
    let Some(saved) = attempt.find_last_save() else { return false };
    if now.since(attempt.placed) < share {
        return false;
    }
    if mutants::is(Mutant::YieldAnyTime) {
        return true;
    }
    now.since(saved) <= find_fresh_time(share)
}

/// Returns whether `attempt` has saved so recently that it may move. A move needs no turn, so the time for which the
/// attempt had run at that save takes its place.
pub(crate) fn is_fresh_for_move(attempt: &Attempt, now: Millis) -> bool {
    attempt.find_last_save().is_some_and(|saved| is_fresh(attempt, saved.since(attempt.placed), now))
}

impl StopUnit<'_> {
    /// Returns whether every member that saves checkpoints is [fresh](is_fresh). In many gangs only one member saves.
    pub(super) fn is_fresh(&self, share: Millis, now: Millis) -> bool {
        // A member without a save may still be writing its part. Rank 0 usually writes the most, and finishes last.
        let knows_savers = self.first().saved > self.first().placed
            || self.list_attempts().all(|member| member.find_last_save().is_some());
        let mut saving = self.list_attempts().filter(|member| member.find_last_save().is_some());
        knows_savers && saving.all(|member| is_fresh(member, share, now))
    }

    /// Returns the service level of the run at the time `at`, or `None` if it has waited too long to yield again.
    pub(super) fn find_yielding_level(&self, share: Millis, at: Millis) -> Option<u8> {
        let service = self.run.service();
        if service.is_set_back(at) {
            return None;
        }
        Some(find_service_level(service.served.after(at.since(self.first().placed)), share))
    }
}
