//! Formats a report as CSV, with one row for each figure of each plan.

pub use tidegate_scheduler::csv::cell;

use super::PlanReport;

/// The name of each column.
const COLUMNS: [&str; 10] =
    ["plan", "played_by", "group", "name", "figure", "unit", "p5", "p50", "p95", "at_least"];

/// Formats `report` as CSV, starting with a header line.
pub fn rows(report: &PlanReport) -> String {
    let mut text = COLUMNS.join(",") + "\n";
    for plan in &report.plans {
        for group in &plan.groups {
            for (figure, band) in &group.figures {
                let cells = [
                    cell(&plan.name),
                    cell(&plan.played_by),
                    group.kind.to_owned(),
                    cell(&group.name),
                    variant_name(figure),
                    variant_name(&figure.unit()),
                    band.p5.to_string(),
                    band.p50.to_string(),
                    band.p95.to_string(),
                    band.at_least.to_string(),
                ];
                text.push_str(&cells.join(","));
                text.push('\n');
            }
        }
    }
    text
}

/// Returns the JSON spelling of an enum variant, without its quotes.
fn variant_name(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default().trim_matches('"').to_owned()
}
