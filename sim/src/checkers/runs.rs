//! Promises about the life cycle of runs and their attempts.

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
