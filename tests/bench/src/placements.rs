//! Placements per second of the scheduler core alone, on one processor: it plans, encodes, commits in memory and
//! applies. For each placement one run ends. There is no disk, network or process.

mod cluster;
mod shapes;
pub(crate) mod single_core;

use crate::report::{BenchFigure, BenchReport, FigureBound};
use anyhow::Result;
use cluster::ChurningCluster;
use shapes::Shapes;
use std::time::Duration;
use tidegate_tests::percentile;

/// Clusters of the same size alternate after this many placements, so that other load on the machine affects them
/// equally. The median of these turns is reported.
const TURN: u64 = 10_000;
const TURNS: usize = 21;
/// Completions that are reported before the next sync finishes.
const AT_ONCE: usize = 256;
/// Targets: placements per second of the largest cluster with the longest queue, and its minimum ratio to
/// the shortest queue.
const TARGET: f64 = 50_000.0;
const FLAT: f64 = 0.8;
const LONGEST_PASS: Duration = Duration::from_millis(5);

/// The measurements of one cluster.
struct ChurnMeasurement {
    cluster: ChurningCluster,
    queued: u64,
    /// Placements per second in each turn.
    rates: Vec<f64>,
    /// Memory of the runs that were queued after the nodes were full, if there were any.
    bytes_per_run: Option<f64>,
    bytes_per_node: f64,
}

pub(crate) fn uniform(report: &mut BenchReport) -> Result<()> {
    measure(report, "uniform", Shapes::Uniform)
}

pub(crate) fn measure_mixed(report: &mut BenchReport) -> Result<()> {
    measure(report, "mixed", Shapes::Mixed)
}

pub(crate) fn measure_blocked(report: &mut BenchReport) -> Result<()> {
    measure(report, "blocked", Shapes::Blocked)
}

pub(crate) fn unlike(report: &mut BenchReport) -> Result<()> {
    measure(report, "unlike", Shapes::Unlike)
}

/// Compares the mixed queue of 1,000 users in 50 teams with that of one user.
pub(crate) fn measure_people(report: &mut BenchReport) -> Result<()> {
    report.title("Placements of the scheduler core alone: 1,000 users in 50 teams, relative to one user");
    for (nodes, queued) in [(1_000, 100_000), (10_000, 1_000_000)] {
        let begin = |users| ChurnMeasurement::begin(nodes, queued, Shapes::Mixed, users);
        let mut pair = [begin(1)?, begin(1_000)?];
        for _ in 0..TURNS {
            pair.iter_mut().for_each(ChurnMeasurement::turn);
        }
        let mut ratios: Vec<f64> =
            pair[1].rates.iter().zip(&pair[0].rates).map(|(many, one)| many / one).collect();
        let name = format!("placements_people_{nodes}_{queued}");
        let ratio = BenchFigure::new(name.clone(), percentile(&mut ratios, 50), "x of one user");
        report.add(&name, vec![ratio.target(FigureBound::AtLeast(2.0 / 3.0))], None)?;
    }
    Ok(())
}

fn measure(report: &mut BenchReport, name: &str, shapes: Shapes) -> Result<()> {
    report.title(&format!("Placements of the scheduler core alone, each with a completion: {name}"));
    for nodes in [1_000, 10_000] {
        let mut all = [1_000, 100_000, 1_000_000]
            .into_iter()
            .map(|queued| ChurnMeasurement::begin(nodes, queued, shapes, 0))
            .collect::<Result<Vec<ChurnMeasurement>>>()?;
        for _ in 0..TURNS {
            all.iter_mut().for_each(ChurnMeasurement::turn);
        }
        let shortest = all[0].rates.clone();
        for measurement in all {
            let whole = format!("placements_{name}_{nodes}_{}", measurement.queued);
            let is_longest = measurement.queued == 1_000_000;
            let mut ratios: Vec<f64> =
                measurement.rates.iter().zip(&shortest).map(|(rate, shortest)| rate / shortest).collect();
            let flat = BenchFigure::new(format!("{whole}_flat"), percentile(&mut ratios, 50), "x of 1,000")
                .target(FigureBound::AtLeast(FLAT));
            let mut figures = build_figures(&whole, measurement, nodes == 10_000 && is_longest);
            figures.extend(is_longest.then_some(flat));
            report.add(&whole, figures, None)?;
        }
    }
    Ok(())
}

/// The figures of one cluster. Only the largest one with the longest queue has targets.
fn build_figures(name: &str, mut measurement: ChurnMeasurement, largest: bool) -> Vec<BenchFigure> {
    let mut passes: Vec<f64> =
        measurement.cluster.into_passes().iter().map(|pass| pass.as_secs_f64() * 1e6).collect();
    let mut pass =
        |share| BenchFigure::new(format!("{name}_p{share}"), percentile(&mut passes, share), "us a pass");
    let p50 = pass(50);
    let p99 = pass(99);
    let rate = percentile(&mut measurement.rates, 50);
    let rate = BenchFigure::new(name, rate, "placements/s").with("completions_before_a_sync", AT_ONCE);
    let bound = LONGEST_PASS.as_secs_f64() * 1e6;
    let (rate, p99) = if largest {
        (rate.target(FigureBound::AtLeast(TARGET)), p99.target(FigureBound::Below(bound)))
    } else {
        (rate, p99)
    };
    let run = measurement
        .bytes_per_run
        .map(|bytes| BenchFigure::new(format!("{name}_memory"), bytes, "B a queued run"));
    let node = BenchFigure::new(format!("{name}_node_memory"), measurement.bytes_per_node, "B a full node");
    [rate, p50, p99, node].into_iter().chain(run).collect()
}

impl ChurnMeasurement {
    /// Creates a cluster, fills its nodes, queues more runs, and lets it churn for a while.
    fn begin(nodes: u32, queued: u64, shapes: Shapes, users: u64) -> Result<ChurnMeasurement> {
        let mut cluster = ChurningCluster::new(nodes, shapes, users);
        cluster.fill();
        let full = cluster.bytes()?;
        let more = cluster.queue(queued);
        let with_queue = cluster.bytes()?;
        for _ in 0..8 {
            cluster.complete(AT_ONCE);
            cluster.refill();
        }
        Ok(ChurnMeasurement {
            cluster,
            queued,
            rates: Vec::new(),
            bytes_per_run: (more > 0).then(|| with_queue.saturating_sub(full) as f64 / more as f64),
            bytes_per_node: full as f64 / f64::from(nodes),
        })
    }

    fn turn(&mut self) {
        let cluster = &mut self.cluster;
        // Warms the CPU caches, which another cluster has used since this cluster's last turn.
        cluster.complete(AT_ONCE);
        cluster.refill();
        let before = cluster.measured();
        let spent = cluster.spent();
        while cluster.measured() - before < TURN {
            cluster.resume();
            cluster.complete(AT_ONCE);
            cluster.pause();
            cluster.refill();
        }
        let spent = cluster.spent() - spent;
        self.rates.push((cluster.measured() - before) as f64 / spent.as_secs_f64());
    }
}
