//! Finds jobs that were submitted in reaction to the end of an earlier job.
//!
//! People often wait for a result before they submit the next job. On a slower or faster cluster they would submit it
//! later or earlier, and a replay with the recorded times would misjudge the load.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use super::Workload;
use tidegate_sim_base::Micros;

/// The maximum time between the end of a job and a submission that counts as a reaction to it.
const LONGEST_THOUGHT: Micros = Micros::seconds(20 * 60);

/// The dependency of a job on an earlier job of the same user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reaction {
    /// The index of the earlier job in the workload.
    pub to: usize,
    /// The time between the end of the earlier job and the submission of the dependent job.
    pub after: Micros,
}

/// The end time of a job, and its index in the workload.
type End = (Micros, usize);

/// Returns, for each job, the earlier job to whose end it was a reaction, if any. Reactions can be found only in traces
/// that record users and waits.
pub fn reactions(workload: &Workload) -> Vec<Option<Reaction>> {
    let mut running: BTreeMap<&Arc<str>, BinaryHeap<Reverse<End>>> = BTreeMap::new();
    let mut ended: BTreeMap<&Arc<str>, End> = BTreeMap::new();
    let mut found = Vec::with_capacity(workload.jobs.len());
    for (at, job) in workload.jobs.iter().enumerate() {
        let (Some(user), Some(waited)) = (&job.user, job.waited) else {
            found.push(None);
            continue;
        };
        let jobs = running.entry(user).or_default();
        while let Some(Reverse(next)) = jobs.peek().copied().filter(|Reverse((end, _))| *end <= job.submitted)
        {
            jobs.pop();
            ended.insert(user, next);
        }
        let reaction =
            ended.get(user).map(|(end, to)| Reaction { to: *to, after: job.submitted.since(*end) });
        found.push(reaction.filter(|reaction| reaction.after <= LONGEST_THOUGHT));
        jobs.push(Reverse((job.submitted.after(waited).after(job.runs), at)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadJob;

    #[test]
    fn a_job_reacts_to_its_users_most_recently_finished_job() {
        let job = |user: &str, submitted, waited, runs| WorkloadJob {
            user: Some(user.into()),
            submitted: Micros::seconds(submitted),
            waited: Some(Micros::seconds(waited)),
            runs: Micros::seconds(runs),
            ..WorkloadJob::default()
        };
        let jobs = vec![
            job("ann", 0, 10, 90),
            job("ann", 50, 0, 1000),
            job("bob", 100, 0, 5),
            job("ann", 160, 0, 10),
            job("ann", 2000, 0, 10),
            job("ann", 9000, 0, 10),
        ];
        let workload = Workload { jobs, ..Workload::default() };
        let reaction = |to, after| Some(Reaction { to, after: Micros::seconds(after) });
        assert_eq!(reactions(&workload), [None, None, None, reaction(0, 60), reaction(1, 950), None]);
    }
}
