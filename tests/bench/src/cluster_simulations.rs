//! How fast the capacity planner simulates a region of VMs, on one processor: production's planner decides, and VMs boot, are
//! evicted and released. The figures show how time and memory grow with jobs, nodes and queue.

mod region;

use std::ops::ControlFlow;

use anyhow::Result;
use tidegate_planner::cluster::{Fate, simulate};

use crate::cpu::{own_micros, resident_bytes};
use crate::report::{BenchFigure, BenchReport, FigureBound};

/// What is simulated: jobs, nodes, and the load in percent of all GPUs.
struct RegionSimulation {
    name: &'static str,
    jobs: usize,
    nodes: u32,
    percent: u64,
}

/// The first simulation is the one that the others differ from.
const SIMULATIONS: [RegionSimulation; 5] = [
    RegionSimulation { name: "plan_100000_jobs", jobs: 100_000, nodes: 1_000, percent: 70 },
    RegionSimulation { name: "plan_100000_jobs_queue", jobs: 100_000, nodes: 1_000, percent: 100 },
    RegionSimulation { name: "plan_100000_jobs_10000_nodes", jobs: 100_000, nodes: 10_000, percent: 70 },
    RegionSimulation { name: "plan_400000_jobs", jobs: 400_000, nodes: 1_000, percent: 70 },
    RegionSimulation { name: "plan_1000000_jobs_10000_nodes", jobs: 1_000_000, nodes: 10_000, percent: 70 },
];
/// Targets of the last simulation.
const SECONDS: f64 = 600.0;
const GIB: f64 = 2.0;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Simulations of a region by the capacity planner, on one processor");
    let mut first = None;
    for RegionSimulation { name, jobs, nodes, percent } in SIMULATIONS {
        let workload = region::workload(jobs, nodes, percent);
        let scenario = region::scenario(nodes);
        let (before, most) = (own_micros(), std::sync::atomic::AtomicU64::new(0));
        let outcome = simulate(&workload, &scenario, 1, &|_| {
            let resident = resident_bytes(std::process::id() as i32).unwrap_or(0);
            most.fetch_max(resident, std::sync::atomic::Ordering::Relaxed);
            ControlFlow::Continue(())
        })?;
        let seconds = (own_micros() - before) as f64 / 1e6;
        let ended = |fate| outcome.jobs.iter().filter(|job| job.fate == fate).count();
        let rate = jobs as f64 / seconds;
        let first = *first.get_or_insert(rate);
        let took = BenchFigure::new(format!("{name}_cpu"), seconds, "s");
        let memory =
            BenchFigure::new(format!("{name}_memory"), most.into_inner() as f64 / (1u64 << 30) as f64, "GiB");
        let (took, memory) = match jobs {
            1_000_000 => (took.target(FigureBound::Below(SECONDS)), memory.target(FigureBound::Below(GIB))),
            _ => (took, memory),
        };
        let rate = BenchFigure::new(name, rate, "jobs/s")
            .with("nodes", nodes)
            .with("load_percent", percent)
            .with("completed", ended(Fate::Completed));
        let relative =
            BenchFigure::new(format!("{name}_relative"), jobs as f64 / seconds / first, "x of the first");
        report.add(name, vec![rate, relative, took, memory], None)?;
    }
    Ok(())
}
