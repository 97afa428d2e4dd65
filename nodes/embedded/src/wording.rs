//! The core's sentences in the words of this crate. They speak of runs, workspaces, commands and YAML keys, which a program
//! that embeds it does not have.

use crate::error::WorkFailure;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::forecast::Blocker;
use tidegate_scheduler::message::{End, Report};

/// For the sentences that the core has only as text. Phrases, not words, so that the names that users have given stay. A test
/// has the core say each of them.
const PHRASES: [(&str, &str); 10] = [
    ("usable run name", "usable key"),
    ("the run needs", "the work needs"),
    ("entitled run ", "entitled call "),
    ("single runs", "single calls"),
    ("runs that it", "pieces of work that it"),
    (" elements", " calls"),
    ("1 element ", "1 call "),
    (" instances ", " calls "),
    ("VM size embedded has", "a node has"),
    ("size, tier and location of a pool", "the size of its nodes"),
];

fn own_words(text: &str) -> String {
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
        Blocker::Concurrency { max_concurrent, .. } => {
            format!("no more than {max_concurrent} of its calls may run at once (`max_concurrent`)")
        }
        Blocker::Interrupted { evicted: 1.., .. } => "its node was evicted, and it waits for another".into(),
        Blocker::Share { pool, shares, .. } => {
            let shares = shares.iter().map(|share| match share.team.as_str() {
                "" => format!("work without a team has {}%", share.percent),
                team => format!("team {team} has {}%", share.percent),
            });
            let shares = shares.collect::<Vec<_>>().join(", ");
            format!(
                "the next place in pool {pool} goes to the team with the lowest share of its recent use: {shares}"
            )
        }
        Blocker::Capacity { pool, need, runs, others: others @ 1.., .. } => {
            format!(
                "it needs {need}; work {} and {others} more take the nodes of pool {pool}",
                runs.join(", ")
            )
        }
        Blocker::Gang { pool, members, need, room, .. } => {
            format!(
                "its {members} calls must start together, each on {need}; pool {pool} has room for {room}"
            )
        }
        Blocker::PoolMax { pool, max_instances, .. } => {
            format!("pool {pool} may not grow beyond its limit of {max_instances}")
        }
        Blocker::GivingWay { pools, .. } => {
            format!("it gets quota when calls have ended in pools with a larger share: {}", pools.join(", "))
        }
        Blocker::Quota { limit_of: key, .. }
        | Blocker::QuotaLent { limit_of: key, .. }
        | Blocker::Budget { budget_of: key, .. } => bare().replace(key, &owner(key)),
        // It has the words of the program's own source.
        Blocker::BootFailed { .. } => blocker.to_string(),
        _ => bare(),
    }
}

/// Why an attempt has ended without a result. `reason` is the core's sentence.
pub(crate) fn of_requeue(reason: &str, report: Option<&Report>) -> String {
    match report.map(|report| (&report.end, report.notes.last())) {
        Some((End::System { reason } | End::GivenBack { reason }, _) | (_, Some(reason))) => reason.clone(),
        Some((End::TimedOut, _)) => WorkFailure::TimedOut.to_string(),
        _ => own_words(reason),
    }
}

/// Why bytes are no value of some type. MessagePack's own text names a marker.
pub(crate) fn of_mismatch(error: &rmp_serde::decode::Error) -> String {
    match error {
        rmp_serde::decode::Error::TypeMismatch(_) => "a value has another type".into(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        BoxError, Preemption, Scheduler, SchedulerError, Work, WorkEvent, WorkPool, scheduler::quota_key,
    };
    use tidegate_scheduler::time::Millis;

    #[tokio::test]
    async fn the_core_says_each_phrase() -> Result<(), BoxError> {
        let pool = || WorkPool::new("default", 1).preemption(Preemption::Bands);
        let hangs = |(): (), _| std::future::pending::<Result<(), BoxError>>();
        let scheduler = Scheduler::in_memory().function("hangs", hangs).pool(pool()).start().await?;
        let (work, mut events) = (|| Work::new("hangs", ()), scheduler.events());
        let low = scheduler.submit(work().priority(10)).await?;
        while !matches!(events.next().await.expect("it runs"), WorkEvent::Started { .. }) {}
        scheduler.submit(work().priority(90)).await?;
        let reason = loop {
            if let WorkEvent::Requeued { reason, .. } = events.next().await.expect("it runs") {
                break reason;
            }
        };
        let mut said = Vec::new();
        let of_core = |error| match error {
            SchedulerError::Refused(refusal) => refusal.to_string(),
            other => panic!("{other}"),
        };
        for work in [
            work().key("a/b"),
            work().vcpu(2),
            work().array(0),
            work().array(2).scheduling(|all| all.deadline = Some(Millis(1))),
            work().scheduling(|all| all.max_concurrent = Some(0)),
            (0..10_000).fold(work(), |work, _| work.after(&low)),
        ] {
            said.push(of_core(scheduler.submit(work).await.unwrap_err()));
        }
        for pool in [pool().vcpu(0), pool().vcpu(2)] {
            said.push(of_core(scheduler.apply_pool(pool).await.unwrap_err()));
        }
        for (theirs, ours) in PHRASES {
            // An event has no text of the core, only ours.
            assert!(
                reason.contains(ours) || said.iter().any(|text| text.contains(theirs)),
                "the core no longer says `{theirs}`: {said:#?}"
            );
        }
        assert_eq!(
            [Some("ads"), None].map(|team| owner(&quota_key(team).to_string())),
            ["team ads", "all pools"]
        );
        Ok(())
    }
}
