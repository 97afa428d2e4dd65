//! Judges a simulation by targets, apart from the code that answers questions.

use tidegate_planner::cluster::{ClusterOutcome, SimulatedJob};
use tidegate_planner::question::{JobsOf, Statistic, Target, TargetLimit};
use tidegate_planner::workload::{Workload, WorkloadJob};

/// Whether a simulation keeps all targets.
pub(super) fn keeps(targets: &[Target], workload: &Workload, outcome: &ClusterOutcome) -> bool {
    targets.iter().all(|target| keeps_one(target, workload, outcome))
}

fn keeps_one(target: &Target, workload: &Workload, outcome: &ClusterOutcome) -> bool {
    let is_meant = |team: &Option<std::sync::Arc<str>>| match &target.jobs {
        JobsOf::Team(name) => team.as_deref() == Some(name),
        JobsOf::All | JobsOf::Pool(_) => true,
    };
    let jobs = workload.jobs.iter().zip(&outcome.jobs).filter(|(job, _)| is_meant(&job.team));
    let keeps = |statistic, below: u64, time: fn(&SimulatedJob) -> u64| {
        let mut times: Vec<u64> = jobs.clone().map(|(_, simulated)| time(simulated) * 1000).collect();
        assert!(outcome.jobs.iter().all(|simulated| simulated.outcome.ended.is_some()), "all jobs end");
        let work = |job: &WorkloadJob| {
            f64::from(job.needs.gpu_milli.max(job.needs.vcpu) * job.instances) * job.runs.0 as f64
        };
        let weighted = jobs.clone().zip(&times).map(|((job, _), time)| work(job) * *time as f64).sum::<f64>()
            / jobs.clone().map(|(job, _)| work(job)).sum::<f64>();
        times.sort_unstable();
        let percentile = |percent: usize| times[(times.len() * percent).div_ceil(100) - 1];
        let value = match statistic {
            Statistic::Mean => times.iter().sum::<u64>() / times.len() as u64,
            Statistic::Weighted => weighted as u64,
            Statistic::P50 => percentile(50),
            Statistic::P90 => percentile(90),
            Statistic::P95 => percentile(95),
            Statistic::P99 => percentile(99),
            Statistic::Worst => percentile(100),
        };
        value < below
    };
    match target.limit {
        TargetLimit::Wait { statistic, below } => {
            assert!(outcome.jobs.iter().all(|job| job.stops == 0), "no later wait counts");
            keeps(statistic, below.0, |job| job.waits.total().0)
        }
        TargetLimit::Delay { statistic, below } => {
            keeps(statistic, below.0, |job| job.waits.total().0 + job.lost.0)
        }
        TargetLimit::Cost { below, .. } => {
            let cost = outcome.cost().expect("prices are known").total() as f64;
            cost / outcome.window.weeks() < below as f64
        }
    }
}
