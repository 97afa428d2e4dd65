//! Tidegate's own planner simulates the log of KTH's IBM SP2 as EASY does: it is the code that decides in production.

use std::fs::File;
use std::io::BufReader;

use tidegate_planner::scenario::PlannedPool;
use tidegate_planner::workload::{TraceOptions, Workload, WorkloadJob, read};
use tidegate_scheduler::command::QueueOrder;
use tidegate_sim_base::Micros;

use crate::cluster_model::{pool, scenario, simulated};

/// The average bounded slowdown of EASY with requested times (Gaussier et al., "Improving Backfilling by using Machine
/// Learning to Predict Running Times", 2015).
const PUBLISHED: f64 = 92.576_539_733_629_5;

fn log() -> Option<Workload> {
    let path = tidegate_skip::find_shared_folder("soak::kth", "data/swf/kth_sp2_raw.swf.gz")?;
    let file = BufReader::new(File::open(path).expect("the log can be opened"));
    Some(read(file, &TraceOptions::default()).expect("the log is read"))
}

/// The average of (wait + run time) / run time, where run times count as 10 s at least.
fn mean_bounded_slowdown(log: &Workload) -> f64 {
    let machine = PlannedPool { min_nodes: 100, order: QueueOrder::Strict, ..pool(100, 0) };
    let outcome = simulated(log, &scenario(1, machine), 1);
    let slowdown = |(job, started): (&WorkloadJob, Option<Micros>)| {
        let wait = started.expect("all jobs start").since(job.submitted).0;
        let min = Micros::seconds(10).0;
        ((wait + job.runs.0) as f64 / job.runs.0.max(min) as f64).max(1.0)
    };
    let started = outcome.jobs.iter().map(|job| job.outcome.started);
    log.jobs.iter().zip(started).map(slowdown).sum::<f64>() / log.jobs.len() as f64
}

#[test]
fn the_scheduler_matches_the_published_easy_slowdown_on_kth_sp2() {
    let Some(log) = log() else { return };
    let ours = mean_bounded_slowdown(&log);
    println!(
        "average bounded slowdown {ours:.4}, published {PUBLISHED:.4}: {:+.2} %",
        100.0 * (ours / PUBLISHED - 1.0)
    );
    assert!((ours / PUBLISHED - 1.0).abs() <= 0.02, "{ours}");
}
