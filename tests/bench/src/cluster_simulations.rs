//! How fast the capacity planner simulates a region of VMs, on one processor: production's planner decides, and VMs boot, are
//! evicted and released. The figures show how time and memory grow with jobs, nodes and queue.

mod region;

use std::ops::ControlFlow;

use anyhow::{Result, ensure};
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
/// Targets of the last simulation. Release 83587b1 took 421 s on the machine of docs/design/benchmarks.md.
const SECONDS: f64 = 421.0 / 5.0;
const GIB: f64 = 2.0;
/// The nodes of an overloaded cluster, and how much longer ten times the jobs may take there.
const OVERLOADED_NODES: u32 = 200;
const GROWTH: f64 = 12.0;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Simulations of a region by the capacity planner, on one processor");
    let mut first = None;
    for RegionSimulation { name, jobs, nodes, percent } in SIMULATIONS {
        let workload = region::workload(jobs, nodes, percent);
        let scenario = region::scenario(nodes);
        let before = own_micros();
        let max = std::sync::atomic::AtomicU64::new(0);
        let outcome = simulate(&workload, &scenario, 1, &|_| {
            let resident = resident_bytes(std::process::id() as i32).unwrap_or(0);
            max.fetch_max(resident, std::sync::atomic::Ordering::Relaxed);
            ControlFlow::Continue(())
        })?;
        let seconds = (own_micros() - before) as f64 / 1e6;
        let ended = |fate| outcome.jobs.iter().filter(|job| job.fate == fate).count();
        let rate = jobs as f64 / seconds;
        let first = *first.get_or_insert(rate);
        let took = BenchFigure::new(format!("{name}_cpu"), seconds, "s");
        let memory =
            BenchFigure::new(format!("{name}_memory"), max.into_inner() as f64 / (1u64 << 30) as f64, "GiB");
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

/// How the time grows with the jobs if they all differ, and come faster than the nodes can run them.
pub(crate) fn overload(report: &mut BenchReport) -> Result<()> {
    report.title("Simulations of unlike jobs at 130 % load by the capacity planner, on one processor");
    let clusters =
        [("pool", region::one_pool(OVERLOADED_NODES)), ("region", region::scenario(OVERLOADED_NODES))];
    for (name, scenario) in clusters {
        let seconds = |jobs: usize| {
            let workload = region::unlike(region::workload(jobs, OVERLOADED_NODES, 130));
            let before = own_micros();
            let outcome = simulate(&workload, &scenario, 1, &|_| ControlFlow::Continue(()))?;
            let waiting = outcome.jobs.iter().filter(|job| job.fate == Fate::Waiting).count();
            ensure!(waiting == 0, "{waiting} of {jobs} jobs still wait at the end of the simulation");
            Ok((own_micros() - before) as f64 / 1e6)
        };
        // The small workload is measured before and after the large one, because the machine's speed drifts.
        let before = seconds(10_000)?;
        let long = seconds(100_000)?;
        let after = seconds(10_000)?;
        let name = format!("overload_{name}");
        let short = (before + after) / 2.0;
        let figures = vec![
            BenchFigure::new(format!("{name}_10000_cpu"), short, "s"),
            BenchFigure::new(format!("{name}_100000_cpu"), long, "s"),
            BenchFigure::new(format!("{name}_ratio"), long / short, "x of 10,000")
                .target(FigureBound::Below(GROWTH)),
        ];
        report.add(&name, figures, None)?;
    }
    Ok(())
}
