//! Renders a report as a single HTML file that needs no network.

use std::fmt::Write;
use tidegate_scheduler::sorting::CompactSort;

use super::text::{self, band, difference, number, span};
use super::{PlanPart, PlanReport};
use crate::back_test::BackTest;
use crate::summary::{Figure, FigureChange, Group, SeedBand};

mod answers;
mod caveats;
mod charts;
mod costs;
mod curve;
mod verdicts;

/// The maximum number of teams or users on the page. JSON and CSV contain all of them.
const MAX_TEAMS: usize = 20;

const STYLE: &str = include_str!("page/style.css");

/// Renders `report` as an HTML document. The document begins with a one-sentence summary, the warnings, and the limits
/// that cause waits.
pub fn page(report: &PlanReport) -> String {
    let title = escape(&report.title);
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\"><title>{title}</title>\n<style>\n{STYLE}</style></head>\n\
         <body><main>\n<h1>{title}</h1>\n"
    );
    page.push_str(&answers::headlines(report));
    page.push_str(&verdicts::sentence(report));
    page.push_str(&caveats::first_lines(report));
    page.push_str(&answers::answers(report));
    page.push_str(&verdicts::binds(report));
    if let Some(back_test) = &report.back_test {
        page.push_str(&render_back_test(back_test));
    }
    page.push_str(&plans(report));
    let (interrupted, elastic) =
        (report.list_plans_with_interruptions(), report.list_plans_with_elastic_jobs());
    page.push_str(&render_figures("Interruptions", &interrupted, &Figure::OF_INTERRUPTIONS));
    page.push_str(&render_figures("Elastic runs", &elastic, &Figure::OF_ELASTIC_JOBS));
    page.push_str(&costs::by_reason(report));
    page.push_str(&costs::by_offer(report));
    page.push_str(&charts::supply(report));
    page.push_str(&charts::waits_by_limit(report));
    page.push_str(&steps(report));
    page.push_str(&waits(report));
    page.push_str(&render_groups(report, "team", "Teams", "the cost"));
    page.push_str(&render_groups(report, "user", "Users", "the GPU hours"));
    page.push_str(&caveats::assumptions(report));
    page + "</main></body></html>\n"
}

/// Escapes `text` so that it cannot be taken for HTML markup.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Renders a table whose rows become cards on a narrow screen, where each cell repeats its heading. Cells are HTML and
/// are not escaped.
fn table(headings: &[String], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let names: String = headings.iter().map(|name| format!("<th>{name}</th>")).collect();
    let mut text = format!("<div class=\"wide\"><table><thead><tr>{names}</tr></thead><tbody>\n");
    for row in rows {
        let cells =
            headings.iter().zip(row).map(|(name, cell)| format!("<td data-name=\"{name}\">{cell}</td>"));
        let _ = writeln!(text, "<tr>{}</tr>", cells.collect::<String>());
    }
    text + "</tbody></table></div>\n"
}

fn headings<const N: usize>(names: [&str; N]) -> Vec<String> {
    names.map(escape).to_vec()
}

fn render_back_test(test: &BackTest) -> String {
    let row = |pool: &crate::back_test::ComparedWaits| {
        let name = pool.pool.as_deref().map_or("all".to_owned(), escape);
        let was = &pool.happened;
        let is = &pool.predicted;
        let pairs = [(was.p50, is.p50), (was.p90, is.p90), (was.mean, is.mean)];
        let pairs = pairs.map(|(was, is)| format!("{} <small>predicted {}</small>", span(was), span(is)));
        [vec![name, number(pool.jobs as f64)], pairs.to_vec()].concat()
    };
    format!(
        "<section><h2>What was predicted, and what happened</h2>\n<p>The same planner has simulated the recorded jobs. Half of \
         {} starts were predicted within {}, nine of ten within {}.</p>\n{}{}</section>\n",
        number(test.jobs as f64),
        span(test.median_error),
        span(test.p90_error),
        table(
            &headings(["pool", "jobs", "median wait", "90th percentile", "mean"]),
            test.pools.iter().map(row)
        ),
        test.nodes.as_ref().map(|nodes| format!("<p>{}</p>\n", nodes.describe())).unwrap_or_default()
    )
}

/// Renders a table cell with a figure and its difference from the first plan. The difference shown is that of the two
/// numbers on the page, because the median of the per-seed differences would not add up with them.
fn cell(
    report: &PlanReport,
    figure: Figure,
    found: Option<&SeedBand>,
    change: Option<&FigureChange>,
) -> String {
    let is_cost = figure == Figure::CostPerWeek;
    let Some(found) = found else {
        let hint = if is_cost { "; <code>--prices</code> can give it" } else { "" };
        return format!("<small>unknown{hint}</small>");
    };
    if is_cost && found.p95 == 0.0 && report.plans.first().is_some_and(|plan| plan.is_paid_for) {
        return "<small>paid for already</small>".to_owned();
    }
    let base = report.plans.first().and_then(|plan| plan.figure(figure));
    let change = change.zip(base).map(|(change, base)| {
        if change.is_clear {
            format!("<br><small>{}</small>", difference(figure.unit(), found.p50 - base.p50))
        } else {
            "<br><small>no clear change</small>".to_owned()
        }
    });
    with_range(figure, found) + &change.unwrap_or_default()
}

/// Renders the median of a band, with its range below.
fn with_range(figure: Figure, found: &SeedBand) -> String {
    let text = band(figure.unit(), found);
    match text.split_once(" (") {
        Some((middle, range)) => format!("<b>{middle}</b><br><small>{}</small>", range.trim_end_matches(')')),
        None => format!("<b>{text}</b>"),
    }
}

fn plans(report: &PlanReport) -> String {
    if report.plans.is_empty() {
        return String::new();
    }
    let row = |plan: &PlanPart| {
        let all = plan.groups.iter().find(|part| part.group == Group::All);
        let of = |figure: Figure| match figure {
            Figure::CostPerWeek if plan.reference.is_some() => "<small>not simulated</small>".to_owned(),
            _ => cell(report, figure, plan.figure(figure), all.and_then(|part| part.changes.get(&figure))),
        };
        let name = format!("{}<br><small>by {}</small>", escape(&plan.name), escape(&plan.played_by));
        let figures = [Figure::CostPerWeek, Figure::WaitP50, Figure::WaitP90, Figure::WaitMean];
        [vec![name], figures.map(of).to_vec(), vec![costs::in_use(plan)]].concat()
    };
    format!(
        "<section><h2>Waits and cost</h2>\n{}<p class=\"note\">{}</p></section>\n",
        table(
            &headings([
                "plan",
                "cost a week",
                "half start within",
                "nine of ten within",
                "mean wait",
                "in use"
            ]),
            report.plans.iter().map(row)
        ),
        caveats::render_legend(report)
    )
}

/// Renders a section with these figures of each plan, or nothing if there is no plan.
fn render_figures(title: &str, plans: &[&PlanPart], figures: &[Figure]) -> String {
    if plans.is_empty() {
        return String::new();
    }
    let row = |plan: &&PlanPart| -> Vec<String> {
        let cell =
            |figure: &Figure| plan.figure(*figure).map_or("-".to_owned(), |band| with_range(*figure, band));
        std::iter::once(escape(&plan.name)).chain(figures.iter().map(cell)).collect()
    };
    let names = std::iter::once("plan").chain(figures.iter().map(|figure| figure.label()));
    let names: Vec<String> = names.map(escape).collect();
    format!("<section><h2>{title}</h2>\n{}</section>\n", table(&names, plans.iter().map(row)))
}

fn steps(report: &PlanReport) -> String {
    if report.steps.is_empty() {
        return String::new();
    }
    let row = |step: &super::StepPart| {
        let of = |figure: Figure| cell(report, figure, step.figures.get(&figure), step.changes.get(&figure));
        [vec![escape(&step.step)], [Figure::CostPerWeek, Figure::WaitP90, Figure::WaitMean].map(of).to_vec()]
            .concat()
    };
    format!(
        "<section><h2>What a little more or less buys</h2>\n{}</section>\n",
        table(
            &headings(["step", "cost a week", "nine of ten start within", "mean wait"]),
            report.steps.iter().map(row)
        )
    )
}

/// Renders the long waits of the first plan, which a mean hides: for all jobs, and for each pool and team if there are
/// several.
fn waits(report: &PlanReport) -> String {
    let Some(plan) = report.plans.first() else { return String::new() };
    let row = |part: &super::GroupPart| {
        let of = |figure: Figure| Some(with_range(figure, part.figures.get(&figure)?));
        let name = escape(&part.group.to_string());
        Some(vec![
            name,
            of(Figure::Jobs)?,
            of(Figure::WaitP50)?,
            of(Figure::WaitP95)?,
            of(Figure::WaitWorst)?,
        ])
    };
    let rows = ["all", "pool", "team"].into_iter().flat_map(|kind| {
        let rows: Vec<Vec<String>> =
            plan.groups.iter().filter(|part| part.kind == kind).filter_map(row).collect();
        if kind == "all" || (2..=MAX_TEAMS).contains(&rows.len()) { rows } else { Vec::new() }
    });
    format!(
        "<section><h2>The longest waits <small>{}</small></h2>\n{}</section>\n",
        escape(&plan.name),
        table(&headings(["of", "jobs", "half start within", "19 of 20 within", "longest wait"]), rows)
    )
}

/// Renders the waits of each group of a kind under each plan. `more_figures` names what else the cells show.
fn render_groups(report: &PlanReport, kind: &str, title: &str, more_figures: &str) -> String {
    let Some(first) = report.plans.first() else { return String::new() };
    let count_jobs = |part: &super::GroupPart| part.figures.get(&Figure::Jobs).map_or(0.0, |jobs| jobs.p50);
    let of_kind = first.groups.iter().filter(|part| part.kind == kind);
    let mut teams: Vec<(f64, &Group)> = of_kind.map(|part| (count_jobs(part), &part.group)).collect();
    // Sort by size, largest first. Teams of equal size stay ordered by name.
    teams.compact_sort_by(|one, other| other.0.total_cmp(&one.0));
    let more = teams.len().saturating_sub(MAX_TEAMS);
    teams.truncate(MAX_TEAMS);
    if teams.is_empty() {
        return String::new();
    }
    let names = report.plans.iter().map(|plan| escape(&plan.title()));
    let headings: Vec<String> = std::iter::once(kind.to_owned()).chain(names).collect();
    let row = |(_, team): &(f64, &Group)| {
        let of_plan = |plan: &PlanPart| {
            let part = plan.groups.iter().find(|part| part.group == **team);
            let text = |figure: Figure| {
                part.and_then(|part| part.figures.get(&figure))
                    .map(|found| text::value(figure.unit(), found.p50))
            };
            let wait = text(Figure::WaitP90).unwrap_or_else(|| "-".to_owned());
            let cost = if plan.is_paid_for { None } else { text(Figure::CostPerWeek) };
            let cost = cost.map(|cost| format!("<br><small>{cost} a week</small>"));
            let hours = text(Figure::GpuHours).map(|hours| format!("<br><small>{hours} on GPUs</small>"));
            let stops =
                part.and_then(|part| part.figures.get(&Figure::Stops)).filter(|stops| stops.p50 > 0.0);
            let stops = stops.map(|stops| format!("<br><small>{} stops</small>", number(stops.p50)));
            wait + &cost.unwrap_or_default() + &hours.unwrap_or_default() + &stops.unwrap_or_default()
        };
        let name = if team.name().is_empty() { "no team".to_owned() } else { escape(team.name()) };
        std::iter::once(name).chain(report.plans.iter().map(of_plan)).collect()
    };
    format!(
        "<section><h2>{title}</h2>\n<p>The wait that nine of ten jobs did not exceed, and {more_figures}.{}</p>\n{}</section>\n",
        if more > 0 {
            format!(" {more} smaller {kind}s are only in the JSON and CSV reports.")
        } else {
            String::new()
        },
        table(&headings, teams.iter().map(row))
    )
}
