//! Replays a log by the rules of a paper, and compares the results with the published ones.
//!
//! ```text
//! cargo run --release -p tidegate-planner --example published -- LOG EXPECTED.json
//! ```
//!
//! Exit codes: 0 if all results are within the tolerance, 1 if not, 2 on errors.

mod study;

use std::path::Path;
use std::process::ExitCode;
use study::{Comparison, compare};

const USAGE: &str = "usage: published LOG EXPECTED.json

  LOG       jobs in the Standard Workload Format, or a list of Batsim's jobs (.csv); plain or gzip
  EXPECTED  published results, and the rules by which they were made: processors, filter, windows,
            policies and tolerance. A policy or rule that is not known here is refused.";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let [log, expected] = &args[..] else {
        eprintln!("published: 2 files are needed, not {}\n\n{USAGE}", args.len());
        return ExitCode::from(2);
    };
    match compare(Path::new(log), Path::new(expected)) {
        Ok(comparison) => {
            print(&comparison);
            ExitCode::from(u8::from(!comparison.is_as_published()))
        }
        Err(what) => {
            eprintln!("published: {what}");
            ExitCode::from(2)
        }
    }
}

fn print(comparison: &Comparison) {
    println!("{}\n", comparison.title);
    println!(
        "{:24} {:24} {:>16} {:>16} {:>12}  verdict",
        "policy", "figure", "published", "ours", "difference"
    );
    for row in &comparison.rows {
        let verdict = if row.is_as_published() { "as published" } else { "OUT OF TOLERANCE" };
        println!(
            "{:24} {:24} {:>16.6} {:>16.6} {:>+12.2e}  {verdict}",
            row.policy,
            row.figure,
            row.published,
            row.ours,
            row.ours - row.published
        );
    }
    let out = comparison.rows.iter().filter(|row| !row.is_as_published()).count();
    println!("\n{} figures, {out} out of tolerance ({})", comparison.rows.len(), comparison.tolerance);
}
