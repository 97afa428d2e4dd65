//! The core's sentences in the words of this crate. They speak of runs, workspaces, commands and YAML keys, which a program
//! that embeds it does not have.

use tidegate_scheduler::Refusal;
use tidegate_scheduler::forecast::Blocker;

/// Phrases, not words, so that the names that users have given stay.
const PHRASES: [(&str, &str); 19] = [
    ("run name", "key"),
    ("the run ", "the work "),
    ("a run can", "a call can"),
    ("entitled run ", "entitled call "),
    ("single runs", "single calls"),
    ("runs that it", "pieces of work that it"),
    ("runs without a team have", "work without a team has"),
    ("no new runs", "no new work"),
    (" other runs are", " others are"),
    (" other run are", " other are"),
    (" elements", " calls"),
    ("1 element ", "1 call "),
    (" instances ", " calls "),
    ("VM size embedded", "a node"),
    ("size, tier and location of a pool", "the size of its nodes"),
    ("its VM was evicted by the provider", "its node was taken away"),
    ("max_instances = ", "its limit of "),
    ("limits.timeout", "its time limit"),
    ("system failure: ", ""),
];

pub(crate) fn own_words(text: &str) -> String {
    PHRASES.iter().fold(text.to_owned(), |text, (theirs, ours)| text.replace(theirs, ours))
}

fn without_hint(text: &str, hint: Option<String>) -> String {
    own_words(hint.and_then(|hint| text.strip_suffix(&format!("; {hint}"))).unwrap_or(text))
}

/// Whose quota the core means by this text.
fn owner(key: &str) -> String {
    key.split_once(", team ")
        .map_or("all pools".into(), |(_, team)| format!("team {}", team.trim_end_matches(')')))
}

pub(crate) fn of_refusal(refusal: &Refusal) -> String {
    let bare = || without_hint(&refusal.to_string(), refusal.hint().map(|hint| hint.text));
    match refusal {
        Refusal::UnknownPool(pool) => format!("there is no pool {pool}; add one with `pool` or `apply_pool`"),
        Refusal::NoPool => "there is no pool; add one with `pool` or `apply_pool`".into(),
        Refusal::PoolDeleting(_) => "the pool is being deleted, or is gone".into(),
        Refusal::PoolInUse { pool, .. } => format!("pool {pool} has work that has not ended"),
        Refusal::NeverFits { .. } => format!("{}; ask for less, or give the `WorkPool` larger nodes", bare()),
        Refusal::NameConflict { name, .. } => format!(
            "key {name} stands for another function, argument or number of calls; choose another key, or `forget` this one"
        ),
        Refusal::UnknownRun(id) => {
            format!("there is no work {id}: it was never submitted, or has ended and was removed")
        }
        Refusal::BadRun { reason, .. } => format!("the work is refused: {}", own_words(reason)),
        Refusal::BadQuota { key, reason } => format!("quota of {}: {reason}", owner(key)),
        Refusal::PrerequisiteNotMet { after, .. } => {
            format!("the work comes after work {after}, which has not completed; `retry` that first")
        }
        Refusal::NothingToRetry(id) => format!("no call of work {id} has failed or was cancelled"),
        Refusal::NotEnded(id) => format!("work {id} has not ended"),
        Refusal::StillNeeded { run, by } => {
            format!("work {by} comes after work {run}, and has not ended; cancel it first")
        }
        Refusal::UnknownController(id) => format!("there is no replica {}; they are numbered from 1", id.0),
        _ => bare(),
    }
}

pub(crate) fn of_blocker(blocker: &Blocker) -> String {
    let bare = || without_hint(&blocker.to_string(), blocker.hint().map(|hint| hint.text));
    match blocker {
        Blocker::Held { .. } => "it is held; `release` lets it start".into(),
        Blocker::Dependency { runs } => {
            let names: Vec<&str> = runs.iter().map(|after| after.run.as_str()).collect();
            format!("it comes after work {}", names.join(", "))
        }
        Blocker::Kept { pool, run, .. } => {
            format!("the free nodes of pool {pool} are reserved for work {run}")
        }
        Blocker::Quota { limit_of: key, .. }
        | Blocker::QuotaLent { limit_of: key, .. }
        | Blocker::Budget { budget_of: key, .. } => bare().replace(key, &owner(key)),
        // It has the words of the program's own source.
        Blocker::BootFailed { .. } => blocker.to_string(),
        _ => bare(),
    }
}

/// Why bytes are no value of some type. MessagePack's own text names a marker.
pub(crate) fn of_mismatch(error: &rmp_serde::decode::Error) -> String {
    match error {
        rmp_serde::decode::Error::TypeMismatch(_) => "a value has another type".into(),
        other => other.to_string(),
    }
}
