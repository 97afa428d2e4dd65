//! What the scheduler's own decisions cost on rented VMs, with default settings.
//!
//! The workloads and their goals are reference data, and so is the script that plays them with `tidegate plan`.

use std::process::Command;

use anyhow::{Context, Result};
use tidegate_tests::{find_shared_folder, tidegate_binary};

use crate::report::{BenchFigure, BenchReport, FigureBound};

const CASES: [&str; 7] =
    ["alibaba-ec2", "alibaba-ec2-long", "alibaba-azure", "large-vms", "spot-mostly", "spot-at-times", "gang"];

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("The bills of seven workloads on rented VMs, simulated by the capacity planner");
    for case in CASES {
        let name = format!("bills_{}", case.replace('-', "_"));
        let Some(script) = find_shared_folder(&name, "checks/bills") else { continue };
        let output = Command::new("python3").arg(script).arg(tidegate_binary()?).arg(case).output()?;

        // The script also fails for a missed goal, which the report shows like any missed target.
        let text = String::from_utf8_lossy(&output.stdout);
        let [bill, goal, stretch, max_stretch] = parse_figures(&text).with_context(|| {
            format!("{case} was not played: {text}{}", String::from_utf8_lossy(&output.stderr))
        })?;
        let figures = vec![
            BenchFigure::new(&name, bill, "$").target(FigureBound::Below(goal)),
            BenchFigure::new(format!("{name}_time"), stretch, "x of the run time")
                .target(FigureBound::Below(max_stretch)),
        ];
        report.add(&name, figures, None)?;
    }
    Ok(())
}

/// Parses the bill, its goal, the time that jobs take, and its limit.
fn parse_figures(output: &str) -> Option<[f64; 4]> {
    let (_, line) = output.lines().next().filter(|line| line.contains("(goal "))?.split_once(": ")?;
    let numbers = line.split(' ').filter_map(|word| word.replace(['$', ',', '(', ')', ';'], "").parse().ok());
    Vec::from_iter(numbers).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_only_from_a_case_that_was_played() {
        let played = "gang: $2,561 (goal $2,700); jobs take 1.99 times their run time (at most 2.1)\n";
        assert_eq!(parse_figures(played), Some([2561.0, 2700.0, 1.99, 2.1]));
        assert_eq!(parse_figures("gang: not every job has ended\n"), None);
    }
}
