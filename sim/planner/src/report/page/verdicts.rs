//! Renders the opening sentence of a page without a question, and the limit that causes the waits in each plan.

use super::super::{PlanPart, PlanReport};
use super::escape;

pub(super) fn sentence(report: &PlanReport) -> String {
    let verdict = report.plans.first().and_then(|plan| plan.verdict.as_ref());
    let Some(verdict) = verdict.filter(|_| report.answers.is_empty()) else { return String::new() };
    let class = if verdict.overload.is_some() { "verdict overloaded" } else { "verdict" };
    format!(
        "<p class=\"{class}\">{}</p>\n{}",
        with_code(&verdict.sentence),
        render_paragraphs(&verdict.waits)
    )
}

pub(super) fn render_paragraphs(lines: &[String]) -> String {
    lines.iter().map(|line| format!("<p>{}</p>\n", with_code(line))).collect()
}

pub(super) fn binds(report: &PlanReport) -> String {
    let item = |plan: &PlanPart| {
        let binds = &plan.verdict.as_ref().filter(|verdict| !verdict.binds.is_empty())?.binds;
        Some(format!("<p><b>{}</b>: {}</p>\n", escape(&plan.name), with_code(&binds.join(" "))))
    };
    let items: String = report.plans.iter().filter_map(item).collect();
    if items.is_empty() { items } else { format!("<section><h2>Bottlenecks</h2>\n{items}</section>\n") }
}

/// Escapes `text` as HTML, and renders the parts in backticks as code.
pub(super) fn with_code(text: &str) -> String {
    let part = |(at, part): (usize, &str)| {
        if at % 2 == 1 { format!("<code>{}</code>", escape(part)) } else { escape(part) }
    };
    text.split('`').enumerate().map(part).collect()
}
