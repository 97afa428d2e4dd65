//! Decides whether the controllers have enough copies of files and history to allow a membership change.
//!
//! A file is acknowledged once a majority of the voters has it. A new controller therefore votes only when it has all
//! files, and a voter is removed only when a majority of the remaining voters has them. Each step is a separate change
//! with its own scan, so a successor already receives new files during the scan for the removal. Only an unreachable
//! voter is swapped for its successor in a single change.

use crate::consensus::Members;
use crate::controllers::FileSurvey;
use crate::ids::ControllerId;

/// Returns the reason why `scan` does not allow the learner `id` to become a voter yet, or `None` if it does.
pub(crate) fn delays_vote(scan: &FileSurvey, id: ControllerId) -> Option<String> {
    describe_missing(scan, id.0)
}

/// Returns the reason why `scan` does not allow the voter `id` to be removed yet, or `None` if it does. `is_reachable`
/// is whether that voter is connected.
pub(crate) fn delays_removal(
    scan: &FileSurvey,
    members: &Members,
    id: ControllerId,
    is_reachable: bool,
) -> Option<String> {
    // A reachable voter may have the only copy of a file, so wait until it is scanned. If the voter is dead, any
    // majority of the others together has every acknowledged file.
    if is_reachable && !scan.missing.contains_key(&id) {
        return Some("the leader has not compared the controllers' files yet".to_owned());
    }
    let remaining = members.voters.iter().filter(|voter| **voter != id.0);
    let reasons: Vec<String> = remaining.clone().filter_map(|voter| describe_missing(scan, *voter)).collect();
    (reasons.len() * 2 >= remaining.count()).then(|| {
        format!(
            "a majority of the remaining voters must have all files and history, but {}",
            reasons.join(", and ")
        )
    })
}

fn describe_missing(scan: &FileSurvey, id: u64) -> Option<String> {
    match scan.missing.get(&ControllerId(id)) {
        None => Some(format!("c{id} has not listed its files")),
        Some(missing) if missing.is_nothing() => None,
        Some(missing) => Some(format!("c{id} lacks {missing}")),
    }
}
