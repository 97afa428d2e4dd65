//! How the CPU time of each feature grows when its input is ten times as large. `growth/table.txt` has the rows.
//!
//! Each fixture has a small and a large server. They take turns, so that both see the same machine.

mod scene;
mod table;

use std::{env, fs, time::Duration};

use anyhow::{Context, Result, ensure};
use rand::RngExt;

use crate::{
    python,
    report::{BenchFigure, BenchReport, FigureBound},
};
use scene::{GrowthScene, RowCost};
use table::{GrowthFixture, GrowthRow, RowInterface, RowMode};

/// The ratio of the two sizes.
const SCALE: u64 = 10;
/// How often a fixture is built while some row grows too fast. A change can be measured only once in each round.
const ROUNDS: usize = 2;
/// What the Python package needs. The package itself is taken from the repository.
const PACKAGES: [&str; 6] = ["pandas", "cloudpickle", "httpx", "pyyaml", "typing-extensions", "websockets"];

/// The lowest costs of a row at both sizes. A busy machine or background work only ever adds to a cost.
#[derive(Clone, Copy)]
struct RowGrowth {
    small: RowCost,
    large: RowCost,
}

impl RowGrowth {
    fn min(self, other: RowGrowth) -> RowGrowth {
        RowGrowth { small: self.small.min(other.small), large: self.large.min(other.large) }
    }

    /// Returns the small and the large CPU time of the server, and of the client if one is measured.
    fn sides(self) -> impl Iterator<Item = (&'static str, Duration, Duration)> {
        let client = self.small.client.zip(self.large.client).map(|(small, large)| ("client", small, large));
        [("server", self.small.server, self.large.server)].into_iter().chain(client)
    }

    fn is_too_fast(self, mode: RowMode) -> bool {
        // The margin keeps the noise in short measurements from counting as growth.
        let (factor, margin) = match mode {
            RowMode::Flat => (2, Duration::from_millis(5)),
            RowMode::Setup | RowMode::Change | RowMode::Read => (12, Duration::from_millis(50)),
        };
        self.sides().any(|(_, small, large)| large > small * factor + margin)
    }
}

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("CPU time in ms for a small input and one ten times as large, and their ratio");
    let text = match env::var("BENCH_GROWTH_TABLE") {
        Ok(path) => fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?,
        Err(_) => include_str!("growth/table.txt").to_owned(),
    };
    let divisor = env::var("BENCH_DATA_DIVISOR").map_or(Ok(1), |text| text.parse::<u64>());
    let divisor =
        divisor.ok().filter(|divisor| *divisor > 0).context("BENCH_DATA_DIVISOR must be 1 or more")?;
    let wanted = env::var("BENCH_GROWTH_ROWS").unwrap_or_default();
    let fixtures = table::select(table::parse(&text)?, &wanted);
    ensure!(!fixtures.is_empty(), "no row's name contains one of BENCH_GROWTH_ROWS={wanted}");
    let seed = tidegate_tests::chance("growth")?.random();

    let mut figures = Vec::new();
    let mut failures = Vec::new();
    for fixture in &fixtures {
        let size = (fixture.size / SCALE / divisor).max(1);
        println!("\n  {}: {size} and {} {}", fixture.name, size * SCALE, fixture.unit);
        // The other fixtures are measured even if one cannot be.
        let growths = match measure_fixture(fixture, size, seed) {
            Ok(growths) => growths,
            Err(error) => {
                println!("  FAILED: {error:#}");
                failures.push(format!("{} cannot be measured", fixture.name));
                continue;
            }
        };
        for (row, growth) in fixture.rows.iter().zip(growths) {
            let Some(growth) = growth else { continue };
            print_row(row, growth);
            figures.extend(to_figures(row, growth, size, divisor));
            if growth.is_too_fast(row.mode) {
                failures.push(format!("{} grows too fast", row.name));
            }
        }
    }

    println!();
    report.add_tabulated("growth", figures)?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Returns the growth of each row, or `None` for one that only prepares others. `size` is the small one.
fn measure_fixture(fixture: &GrowthFixture, size: u64, seed: u64) -> Result<Vec<Option<RowGrowth>>> {
    let needs_python =
        |row: &GrowthRow| matches!(row.interface, RowInterface::Python | RowInterface::PythonAlone);
    let python =
        fixture.rows.iter().any(needs_python).then(|| python::install(&PACKAGES, "pandas")).transpose()?;

    let mut growths: Vec<Option<RowGrowth>> = vec![None; fixture.rows.len()];
    let is_open = |row: &GrowthRow, growth: Option<RowGrowth>| {
        row.mode != RowMode::Setup && growth.is_none_or(|growth| growth.is_too_fast(row.mode))
    };
    for _ in 0..ROUNDS {
        if !fixture.rows.iter().zip(&growths).any(|(row, growth)| is_open(row, *growth)) {
            break;
        }

        let mut small = GrowthScene::start(size, seed, python.clone())?;
        let mut large = GrowthScene::start(size * SCALE, seed, python.clone())?;
        for (row, growth) in fixture.rows.iter().zip(&mut growths) {
            let turns = match row.mode {
                RowMode::Setup | RowMode::Change => 1,
                RowMode::Read | RowMode::Flat if !is_open(row, *growth) => 0,
                RowMode::Read => 2,
                RowMode::Flat => 7,
            };
            for _ in 0..turns {
                let turn = RowGrowth { small: small.measure(row)?, large: large.measure(row)? };
                if row.mode != RowMode::Setup {
                    *growth = Some(growth.map_or(turn, |known| known.min(turn)));
                }
            }
        }
    }
    Ok(growths)
}

fn print_row(row: &GrowthRow, growth: RowGrowth) {
    let format_side = |(side, small, large): (&str, Duration, Duration)| {
        let ratio = large.div_duration_f64(small);
        format!("  {side} {:7.1} {:8.1} {ratio:5.1}x", to_millis(small), to_millis(large))
    };
    let sides: String = growth.sides().map(format_side).collect();
    let verdict = if growth.is_too_fast(row.mode) { "  TOO FAST" } else { "" };
    println!("  {:38}{sides:64} {:>9} bytes{verdict}", row.name, growth.large.output_bytes);
}

fn to_figures(row: &GrowthRow, growth: RowGrowth, size: u64, divisor: u64) -> Vec<BenchFigure> {
    let mut figures = Vec::new();
    for (side, small, large) in growth.sides() {
        let ratio =
            BenchFigure::new(format!("growth_{}_{side}", row.name), large.div_duration_f64(small), "ratio");
        figures.push(
            ratio.with("small_ms", to_millis(small)).with("large_ms", to_millis(large)).with("small", size),
        );
    }
    // A goal is for the size in the table.
    if divisor == 1
        && let Some(goal) = row.goal_seconds
    {
        let cost =
            BenchFigure::new(format!("growth_{}", row.name), growth.large.server.as_secs_f64(), "s of CPU");
        figures.push(cost.target(FigureBound::Below(goal)));
    }
    figures
}

fn to_millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_counts_on_either_side_but_not_within_the_noise() {
        let cost = |(server, client)| RowCost {
            server: Duration::from_millis(server),
            client: Some(Duration::from_millis(client)),
            output_bytes: 0,
        };
        let is_too_fast =
            |small, large, mode| RowGrowth { small: cost(small), large: cost(large) }.is_too_fast(mode);
        assert!(!is_too_fast((100, 100), (1200, 1000), RowMode::Read));
        assert!(is_too_fast((140, 100), (2900, 1000), RowMode::Read));
        assert!(is_too_fast((100, 100), (1000, 1300), RowMode::Change));
        assert!(!is_too_fast((1, 1), (30, 1), RowMode::Read));
        assert!(is_too_fast((1, 1), (30, 1), RowMode::Flat));
    }
}
