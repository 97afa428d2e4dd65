//! Renders the breakdown of the weekly cost, in dollars and in node hours.

use super::super::text::{band, value};
use super::super::{GroupPart, PlanPart, PlanReport, chart};
use super::{escape, table};
use crate::summary::{Figure, Unit};

/// Renders a bar for each plan, with its cost by reason listed below. The parts add up to the plan's weekly cost.
pub(super) fn by_reason(report: &PlanReport) -> String {
    let costs = report.plans.iter().filter_map(|plan| plan.figure(Figure::CostPerWeek));
    let max = costs.map(|cost| cost.p50).fold(0.0, f64::max);
    let of_plan = |plan: &PlanPart| {
        let hours = plan.weekly_hours()?;
        let costs = if plan.is_paid_for { None } else { plan.weekly_costs() };
        let part = |at: usize| {
            let cost = costs.as_ref().map(|costs| format!("<b>{}</b>", value(Unit::Dollars, costs[at])));
            format!(
                "<span><i class=\"part{at}\"></i>{} {} <small>{}</small></span>",
                Figure::COSTS_BY_REASON[at].label(),
                cost.unwrap_or_default(),
                value(Unit::Hours, hours[at])
            )
        };
        let parts: String = (0..hours.len()).filter(|at| hours[*at] >= 0.005).map(part).collect();
        let whole =
            plan.figure(Figure::CostPerWeek).map(|cost| format!("{} a week", value(Unit::Dollars, cost.p50)));
        let bar = costs
            .as_ref()
            .filter(|costs| costs.iter().any(|cost| *cost > 0.0))
            .map(|costs| chart::bar(costs, max));
        Some(format!(
            "<div class=\"stack\"><b>{}</b> <small>{}</small>{}<p class=\"legend\">{parts}</p></div>\n",
            escape(&plan.name),
            if plan.is_paid_for { "paid for already" } else { whole.as_deref().unwrap_or("cost unknown") },
            bar.unwrap_or_default()
        ))
    };
    let plans: String = report.plans.iter().filter_map(of_plan).collect();
    if plans.is_empty() {
        return plans;
    }
    format!(
        "<section><h2>What the money is spent on</h2>\n{plans}<p class=\"note\">Dollars and node hours of a week. {}</p></section>\n",
        escape(&report.windows().join(" "))
    )
}

/// Renders the bill of the serverless VMs by size, if any plan has some.
pub(super) fn by_offer(report: &PlanReport) -> String {
    let row = |plan: &PlanPart, offer: &GroupPart| {
        let cell = |figure: Figure| offer.figures.get(&figure).map(|found| band(figure.unit(), found));
        let cells = Figure::OF_OFFERS.map(|figure| cell(figure).unwrap_or_default());
        [vec![escape(&plan.name), escape(&offer.name)], cells.to_vec()].concat()
    };
    let offers = report
        .plans
        .iter()
        .flat_map(|plan| plan.list_offers().into_iter().map(move |offer| row(plan, offer)));
    let rows = Vec::from_iter(offers);
    if rows.is_empty() {
        return String::new();
    }
    let names = ["plan", "offer"].into_iter().chain(Figure::OF_OFFERS.map(Figure::label));
    format!(
        "<section><h2>The bill by size</h2>\n{}<p class=\"note\">Totals for all runs.</p></section>\n",
        table(&Vec::from_iter(names.map(escape)), rows)
    )
}

/// Renders a table cell with the fraction of the nodes that the jobs of `plan` had allocated.
pub(super) fn in_use(plan: &PlanPart) -> String {
    let of = |figure: Figure, what: &str| {
        Some(format!("<b>{}</b> <small>{what}</small>", value(Unit::Part, plan.figure(figure)?.p50)))
    };
    // A reference policy never releases a node, so its utilisation refers to the full pool and not to paid time.
    if plan.reference.is_some() {
        return of(Figure::Use, "of the full pool").unwrap_or_default();
    }
    let uses = [of(Figure::GpuUse, "of GPUs"), of(Figure::VcpuUse, "of vCPU")];
    uses.into_iter().flatten().collect::<Vec<_>>().join("<br>")
}
