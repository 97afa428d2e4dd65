//! The charts of the page, with their legends.

use super::super::text::{number, value};
use super::super::{PlanPart, PlanReport, chart};
use super::escape;
use crate::summary::{Figure, Unit};

/// Renders the charts of demand against nodes and limits. Only the charts of the first plan are initially expanded.
pub(super) fn supply(report: &PlanReport) -> String {
    let with_supply = report.plans.iter().filter(|plan| !plan.supply.is_empty());
    let of_plan = |(at, plan): (usize, &PlanPart)| {
        let charts: String = plan.supply.iter().map(|pool| render_pool_chart(plan, pool)).collect();
        let open = if at == 0 { " open" } else { "" };
        format!("<details{open}><summary>{}</summary>\n{charts}</details>\n", escape(&plan.name))
    };
    let plans: String = with_supply.enumerate().map(of_plan).collect();
    if plans.is_empty() {
        return plans;
    }
    let names = [
        ("running", "demand of running jobs"),
        ("waiting", "demand of waiting jobs"),
        ("nodes", "nodes"),
        ("limit", "most nodes, by the pool or its quota"),
    ];
    format!("<section><h2>Demand, nodes and quota</h2>\n{}{plans}</section>\n", legend(&names))
}

fn render_pool_chart(plan: &PlanPart, pool: &crate::study::PoolSupply) -> String {
    let quota = pool.within_quota.map(|quota| format!(", {} within quota", number(quota as f64)));
    format!(
        "<h3>{} <small>up to {} nodes{}</small></h3>\n{}\n",
        escape(&pool.pool),
        number(f64::from(pool.max_nodes)),
        quota.unwrap_or_default(),
        chart::supply(pool, plan.begins)
    )
}

fn legend(names: &[(&str, &str)]) -> String {
    let item = |(class, name): &(&str, &str)| format!("<span><i class=\"{class}\"></i>{name}</span>");
    format!("<p class=\"legend\">{}</p>\n", names.iter().map(item).collect::<String>())
}

pub(super) fn waits_by_limit(report: &PlanReport) -> String {
    render_stacked(report, "What jobs waited for", &Figure::WAITS_BY_LIMIT, Unit::Hours)
}

/// Renders a stacked bar for each plan, with one segment for each of `figures`.
fn render_stacked(report: &PlanReport, title: &str, figures: &[Figure], unit: Unit) -> String {
    let plans: Vec<(&PlanPart, Vec<f64>)> =
        report.plans.iter().filter_map(|plan| Some((plan, plan.middles(figures)?))).collect();
    let max = plans.iter().map(|(_, parts)| parts.iter().sum::<f64>()).fold(0.0, f64::max);
    if max == 0.0 {
        return String::new();
    }
    let shown = |at: &usize| plans.iter().any(|(_, parts)| parts[*at] > 0.0);
    let classes: Vec<String> = (0..figures.len()).map(|at| format!("part{at}")).collect();
    let names: Vec<(&str, &str)> =
        (0..figures.len()).filter(shown).map(|at| (&*classes[at], figures[at].label())).collect();
    let bar = |(plan, parts): &(&PlanPart, Vec<f64>)| {
        let whole: f64 = parts.iter().sum();
        let largest =
            (0..parts.len()).max_by(|one, other| parts[*one].total_cmp(&parts[*other])).unwrap_or(0);
        format!(
            "<div class=\"stack\"><span>{} <small>{}, {:.0} % {}</small></span>{}</div>\n",
            escape(&plan.name),
            value(unit, whole),
            parts[largest] / whole.max(f64::MIN_POSITIVE) * 100.0,
            figures[largest].label(),
            chart::bar(parts, max)
        )
    };
    let bars: String = plans.iter().map(bar).collect();
    format!("<section><h2>{title}</h2>\n{}{bars}</section>\n", legend(&names))
}
