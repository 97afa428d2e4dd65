//! How much CPU time the search for stops takes, in a replay of the Philly trace with yields and `short_first`.
//!
//! The pool is full for months, and every checkpoint of a long job makes the planner look for a waiting job that it
//! could yield to. A real leader does the same work in each of its passes.

use std::fs::File;
use std::io::BufReader;
use std::ops::ControlFlow;

use anyhow::{Context, Result, ensure};
use tidegate_planner::cluster::{Fate, simulate};
use tidegate_planner::scenario::{Checkpoints, PlannedPool, PricedSize, Scenario, Spread};
use tidegate_planner::workload::{TraceOptions, read};
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;
use tidegate_tests::find_shared_folder;

use crate::cpu::own_micros;
use crate::report::{BenchFigure, BenchReport, FigureBound};

const NODES: u32 = 80;
/// The target in seconds. Release 0.5.0 took 110 s for this load; see docs/design/benchmarks.md.
const SECONDS: f64 = 110.0 / 5.0;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report
        .title("Philly, a log of 82,247 jobs, replayed on 80 nodes with yields and short_first, on one core");
    let name = "philly_yields";
    let Some(path) = find_shared_folder(name, "data/philly/philly.csv.gz") else { return Ok(()) };
    let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    let workload = read(BufReader::new(file), &TraceOptions::default())?;

    let before = own_micros();
    let outcome = simulate(&workload, &build_scenario(), 1, &|_| ControlFlow::Continue(()))?;
    let seconds = (own_micros() - before) as f64 / 1e6;

    let waiting = outcome.jobs.iter().filter(|job| job.fate == Fate::Waiting).count();
    ensure!(waiting == 0, "{waiting} jobs still wait at the end of the replay");

    let rate = BenchFigure::new(name, workload.jobs.len() as f64 / seconds, "jobs/s");
    let took = BenchFigure::new(format!("{name}_cpu"), seconds, "s").target(FigureBound::Below(SECONDS));
    report.add(name, vec![rate, took], None)
}

/// Returns the last variation of `examples/plans/philly-80.yml`.
fn build_scenario() -> Scenario {
    let size = PricedSize {
        name: "philly".into(),
        family: "gpu".into(),
        capacity: Resources { vcpu: 8, memory_mib: 0, gpu_milli: 8_000 },
        gpu_model: None,
        dedicated: Some(1_000_000),
        low_priority: None,
    };

    let mut pool = PlannedPool::new("main", "philly", NODES);
    pool.min_nodes = NODES;
    pool.boot = Spread(vec![Millis(0)]);
    pool.policy.backfill = Backfill::Predicted;
    pool.options.yield_after = Some(Millis::seconds(2 * 3600));
    pool.options.short_first = true;

    let checkpoints = Checkpoints { cost: Millis::seconds(30), ..Checkpoints::ASSUMED };
    Scenario { sizes: vec![size], pools: vec![pool], checkpoints: Some(checkpoints), ..Scenario::default() }
}
