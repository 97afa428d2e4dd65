//! Checks the guarantees about the life cycle of runs and their attempts.

pub(super) mod attempts_are_numbered;
pub(super) mod cancels_are_final;
pub(super) mod dependencies_are_kept;
pub(super) mod earliest_starts_are_kept;
pub(super) mod gangs_are_whole;
pub(super) mod grace_is_given;
pub(super) mod holds_are_kept;
pub(super) mod no_run_is_lost;
pub(super) mod one_attempt_is_accepted;
pub(super) mod stalls_follow_rules;
pub(super) mod states_follow_the_graph;
pub(super) mod tries_are_counted;
pub(super) mod waiting_times_restart;
pub(super) mod work_is_counted;
pub(super) mod work_is_resumed;

use super::AppliedEntry;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::RunId;

/// Returns whether an entry has submitted a run as a gang. One element is no gang, unless more may join it.
fn is_submitted_gang(at: &AppliedEntry<'_>, run: RunId, submit: &Submit) -> bool {
    let is_elastic = at.after.settings(run).is_some_and(|settings| settings.elasticity.is_some());
    submit.scheduling.gang.is_some() && (submit.count > 1 || is_elastic)
}
