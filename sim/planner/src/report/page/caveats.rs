//! Renders the warnings and explanations that come before and after the figures.

use std::fmt::Write;

use super::super::text::number;
use super::super::{PlanPart, PlanReport, ReasonPart};
use super::escape;
use super::verdicts::with_code;
use crate::back_test::BackTest;
use crate::summary::Figure;

/// Renders the opening lines: how many jobs were simulated, and warnings about what had not ended.
pub(super) fn first_lines(report: &PlanReport) -> String {
    let jobs = &report.jobs;
    let mut text =
        format!("<p class=\"lead\">{} jobs from {}", number(jobs.jobs as f64), escape(&jobs.source));
    if let (Some(from), Some(until)) = (&jobs.from, &jobs.until) {
        let day = |date: &str| date.split('T').next().unwrap_or_default().to_owned();
        let _ = write!(text, ", submitted from {} to {} (UTC)", day(from), day(until));
    }
    let seeds = match report.seeds.as_slice() {
        [one] => format!("once (seed {one})"),
        seeds => format!("{} times, each time with other luck in boots, evictions and timing", seeds.len()),
    };
    let _ = writeln!(text, ". Each plan was simulated {seeds}.</p>");
    let mut warnings: Vec<String> = report.plans.iter().flat_map(describe_unended).collect();
    if !report.is_complete {
        warnings.insert(
            0,
            "The simulations were stopped before their end, so these figures are preliminary.".to_owned(),
        );
    }
    warnings.splice(0..0, jobs.backlog());
    if jobs.is_doubtful {
        warnings.push(
            "More than 5 % of the rows could not be used. The plan may not hold for the whole trace."
                .to_owned(),
        );
    }
    warnings.extend(report.back_test.iter().flat_map(BackTest::list_failures).map(|text| escape(&text)));
    if warnings.is_empty() {
        return text;
    }
    let warnings: String = warnings.iter().map(|warning| format!("<li>{warning}</li>")).collect();
    text + &format!("<ul class=\"warning\">{warnings}</ul>\n")
}

/// Returns HTML sentences about the overload of `plan`, and about its jobs that had not ended or could not start.
fn describe_unended(plan: &PlanPart) -> Vec<String> {
    let count = |figure: Figure| plan.figure(figure).map_or(0.0, |band| band.p50);
    let name = escape(&plan.name);
    let waiting = count(Figure::StillWaiting);
    let running = count(Figure::StillRunning);
    let overload = plan.verdict.as_ref().and_then(|verdict| verdict.overload.as_ref());
    let mut text: Vec<String> =
        overload.iter().map(|text| format!("<b>{name}</b>: {}", escape(text))).collect();
    if waiting + running > 0.0 {
        text.push(format!(
            "<b>{name}</b>: {} jobs still waited at the end, and {} still ran. They count as \u{201c}at least so long\u{201d}.",
            number(waiting),
            number(running)
        ));
    }
    let rejected = count(Figure::Rejected);
    if rejected > 0.0 {
        text.push(format!(
            "<b>{name}</b>: limits for runs reject {} jobs. They are in no wait and no cost; <code>--report jobs.csv</code> \
             names them.",
            number(rejected)
        ));
    }
    let never = count(Figure::NeverFit) - rejected;
    if never > 0.0 {
        text.push(format!(
            "<b>{name}</b>: {} jobs can never start, because they need more than their pool or its quota allows. \
             They are in no wait and no cost; <code>--report jobs.csv</code> names them.",
            number(never)
        ));
    }
    text
}

/// Renders the legend that explains the terms and signs in the table of plans.
pub(super) fn render_legend(report: &PlanReport) -> String {
    let mut text = "In use is what jobs had taken of the nodes that were paid for.".to_owned();
    if report.seeds.len() > 1 {
        text.push_str(
            " A seed is one throw of the dice for a simulation. Each figure is the middle of all seeds; nine of ten seeds lie in \
             the range below it.",
        );
    }
    if report.plans.len() > 1 {
        text.push_str(
            " A sign shows the difference from the first plan, if nine of ten seeds agree on its direction.",
        );
    }
    if report.plans.iter().any(|plan| plan.reference.is_some()) {
        text.push_str(
            " A reference policy is a scheduler from the literature, for comparison. It has all nodes at all times, and knows no \
             boots, quotas or prices.",
        );
    }
    if report.plans.iter().any(|plan| plan.played_by.contains("EASY")) {
        text.push_str(" EASY starts jobs in order, and lets a later one go first if that does not delay the first that waits.");
    }
    text
}

/// Renders the section on the assumptions, and on the trace rows that were used, repaired or left out.
pub(super) fn assumptions(report: &PlanReport) -> String {
    let items: String =
        report.assumptions.iter().map(|text| format!("<li>{}</li>", with_code(text))).collect();
    let jobs = &report.jobs;
    let row = |done: &str, part: &ReasonPart| {
        let lines = part.lines.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        vec![done.to_owned(), number(part.rows as f64), escape(&part.reason), lines]
    };
    let used =
        vec!["used as they are".to_owned(), number(jobs.rows_used as f64), String::new(), String::new()];
    let rows = std::iter::once(used)
        .chain(jobs.rows_repaired.iter().map(|part| row("repaired", part)))
        .chain(jobs.rows_left_out.iter().map(|part| row("left out", part)));
    let read: String =
        jobs.describe_reading().iter().map(|text| format!("<li>{}</li>", escape(text))).collect();
    format!(
        "<section><h2>What was assumed</h2>\n<ul>{items}</ul>\n<h3>Rows of the trace: {}</h3>\n<ul>{read}</ul>\n{}</section>\n",
        number(jobs.rows as f64),
        super::table(&super::headings(["", "rows", "why", "first lines"]), rows)
    )
}
