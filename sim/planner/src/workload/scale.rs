//! Scales a workload to more or less load.

use std::sync::Arc;

use super::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

const HOUR: u64 = 3_600_000_000;

/// The actual effect of scaling a workload. A few long jobs can outweigh all others, so the load does not grow exactly
/// like the number of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScaledLoad {
    pub jobs_before: usize,
    pub jobs_after: usize,
    /// The total work before scaling, in processor-microseconds.
    pub work_before: u128,
    pub work_after: u128,
}

impl ScaledLoad {
    /// Returns the load after scaling, in percent of the load before.
    pub fn percent(&self) -> f64 {
        if self.work_before == 0 { 100.0 } else { self.work_after as f64 * 100.0 / self.work_before as f64 }
    }
}

/// Scales the number of jobs to `percent` of the original, keeping the same kinds of jobs in the same hours. For
/// example, 150 adds half as many jobs again. Each copy is submitted at a random time within the hour of its original.
/// Sizes and run times stay as they are.
pub fn scale(workload: &Workload, percent: u32, seed: u64) -> (Workload, ScaledLoad) {
    let mut random = Random::stream(seed, "scale");
    // Sort by work, so that neighbouring jobs are similar and every kind of job gets its share of copies.
    let mut order: Vec<usize> = (0..workload.jobs.len()).collect();
    order.sort_by_key(|at| workload.jobs[*at].work());
    let mut due = random.below(100);
    let mut jobs = Vec::new();
    // If the trace has dates, align the hours with the wall clock.
    let phase = workload.begins.map_or(0, |begins| begins.0 % HOUR);
    let last = workload.jobs.last().map_or(0, |job| job.submitted.0);
    for at in order {
        due += u64::from(percent);
        let times = due / 100;
        due %= 100;
        let original = &workload.jobs[at];
        for copy in 0..times {
            if copy == 0 {
                jobs.push((at, original.clone()));
                continue;
            }
            let hour = (original.submitted.0 + phase) / HOUR * HOUR;
            let submitted = (hour + random.below(HOUR)).saturating_sub(phase).min(last);
            let name: Arc<str> = format!("{}+{copy}", original.name).into();
            jobs.push((
                at,
                WorkloadJob { name, submitted: Micros(submitted), waited: None, ..original.clone() },
            ));
        }
    }
    jobs.sort_by_key(|(at, job)| (job.submitted, *at));
    let jobs: Vec<WorkloadJob> = jobs.into_iter().map(|(_, job)| job).collect();
    let work = |jobs: &[WorkloadJob]| jobs.iter().map(WorkloadJob::work).sum();
    let growth = ScaledLoad {
        jobs_before: workload.jobs.len(),
        jobs_after: jobs.len(),
        work_before: work(&workload.jobs),
        work_after: work(&jobs),
    };
    let scaled = Workload {
        jobs,
        begins: workload.begins,
        drawn_for: workload.drawn_for,
        is_history: workload.is_history,
        cpus: workload.cpus,
        rows: workload.rows.clone(),
        notes: workload.notes.clone(),
        reading: workload.reading.clone(),
    };
    (scaled, growth)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::resources::Resources;

    /// Small jobs in the first hour and large ones in the third.
    fn workload() -> Workload {
        let job = |at: u64| {
            let large = at >= 900;
            let submitted = Micros::seconds(if large { 7200 + at } else { at });
            let needs = Resources { vcpu: if large { 16 } else { 1 }, ..Resources::default() };
            WorkloadJob {
                name: at.to_string().into(),
                submitted,
                instances: 1,
                needs,
                runs: Micros::seconds(60 + at),
                ..WorkloadJob::default()
            }
        };
        Workload { jobs: (0..1000).map(job).collect(), ..Workload::default() }
    }

    #[test]
    fn scaling_up_adds_similar_jobs_in_the_same_hours() {
        let before = workload();
        let (after, growth) = scale(&before, 150, 1);
        assert_eq!((growth.jobs_before, growth.jobs_after), (1000, 1500));
        assert!((149.0..151.0).contains(&growth.percent()), "{}", growth.percent());
        let large = |workload: &Workload| {
            workload
                .jobs
                .iter()
                .filter(|job| job.needs.vcpu == 16 && job.submitted >= Micros::seconds(7200))
                .count()
        };
        assert_eq!((large(&before), large(&after)), (100, 150));
        assert!(after.jobs.is_sorted_by_key(|job| job.submitted));
    }

    #[test]
    fn scaling_down_drops_jobs() {
        let (after, growth) = scale(&workload(), 25, 1);
        assert_eq!(after.jobs.len(), 250);
        assert!((24.0..26.0).contains(&growth.percent()), "{}", growth.percent());
    }

    #[test]
    fn scaling_to_100_percent_keeps_the_workload() {
        let before = workload();
        assert_eq!(scale(&before, 100, 7).0, before);
        assert_ne!(scale(&before, 150, 7).0, scale(&before, 150, 8).0);
        assert_eq!(scale(&before, 150, 7).0, scale(&before, 150, 7).0);
    }
}
