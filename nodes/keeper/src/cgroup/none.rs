//! No cgroups: no limit is enforced, and the processes of a run are found by session, ancestry
//! and environment ([`super::super::orphans`]).

use super::Confinement;

/// Stands for a slot's cgroup where there is none.
#[derive(Debug)]
pub(in super::super) struct Cgroup;

/// Says that no limit is enforced, and why.
pub(super) fn confinement(mut notes: Vec<String>) -> Confinement {
    if notes.is_empty() {
        notes.push("this machine has no cgroup controllers for memory, cpu and pids".to_owned());
    }
    notes.push("limits on memory and CPU time are not enforced".to_owned());
    Confinement { mechanism: "none".to_owned(), notes, ..Confinement::default() }
}
