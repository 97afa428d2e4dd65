//! Every policy does the same amount of work.

use tidegate_planner::policies::{Policy, PolicyOptions, replay};
use tidegate_sim_base::Micros;

use super::{CPUS, busy_day};

#[test]
fn total_work_is_the_same_under_every_policy() {
    let jobs = busy_day();
    let work: u128 = jobs.iter().map(|job| u128::from(job.runs.0) * u128::from(job.cpus())).sum();
    for policy in Policy::ALL {
        let options = PolicyOptions { cpus: CPUS, warm_up: Micros(0), until: None };
        let replay = replay(&jobs, policy, &options);
        assert_eq!(replay.usage.total(replay.span.end), work, "{policy}");
        let figures = replay.figures(&jobs).expect("there are jobs");
        assert_eq!((figures.jobs, figures.still_waiting, figures.still_running), (3000, 0, 0), "{policy}");
        assert!(!figures.wait.mean.at_least, "{policy}");
    }
}
