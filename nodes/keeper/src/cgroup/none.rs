//! No cgroups: no limit is enforced, and the processes of a run are found by session, ancestry
//! and environment ([`super::super::orphans`]).

use super::Confinement;

/// The placeholder for a slot's cgroup when cgroups are not used.
#[derive(Debug)]
pub(in super::super) struct Cgroup;

/// Returns a `Confinement` that reports that no limit is enforced, with `notes` as the reasons.
pub(super) fn confinement(mut notes: Vec<String>) -> Confinement {
    if notes.is_empty() {
        notes.push("this machine has no cgroup controllers for memory, cpu and pids".to_owned());
    }
    notes.push("limits on memory and CPU time are not enforced".to_owned());
    Confinement { mechanism: "none".to_owned(), notes, ..Confinement::default() }
}
