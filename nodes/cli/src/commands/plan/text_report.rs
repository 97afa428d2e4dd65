//! Formats a plan's report as text for a terminal, with sparklines.

use tidegate_console::table::{table, table_without_empty};
use tidegate_planner::back_test::{BackTest, ComparedNodes};
use tidegate_planner::question::Answer;
use tidegate_planner::report::{GroupPart, JobsPart, PlanPart, PlanReport, text};
use tidegate_planner::study::PoolSupply;
use tidegate_planner::summary::{Figure, SeedBand, Unit};
use tidegate_planner::workload::reading::MUCH_WORK;

/// The characters of a sparkline, from the lowest to the highest.
const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The maximum width of a sparkline, in characters.
const COLUMNS: usize = 60;
/// The maximum number of teams or users in a table. With more, the table is omitted.
const MAX_TEAMS: usize = 12;

const PRELIMINARY: &str = "The simulations were stopped early, so these figures are preliminary.";

/// Formats the short notes that follow the headlines of the answers: how much of the work the answers cover, and any
/// reason to doubt them.
pub(super) fn brief(report: &PlanReport) -> String {
    let mut lines: Vec<String> = report.answers.iter().flat_map(Answer::gaps).collect();
    lines.extend(report.jobs.backlog());
    lines.extend(report.jobs.is_doubtful.then(|| jobs(report)));
    lines.extend((!report.is_complete).then(|| PRELIMINARY.to_owned()));
    lines.extend(report.back_test.iter().flat_map(BackTest::list_failures));
    lines.extend(report.jobs.hours().into_iter().take(1));
    lines.push("`--details` shows commands, alternatives, and what was read and assumed.".to_owned());
    lines.join("\n")
}

/// Formats the summary of `report`: first the jobs that had not ended, then waits and cost as bands.
pub(super) fn summary(report: &PlanReport) -> String {
    let mut parts: Vec<String> = report.jobs.backlog().into_iter().chain([jobs(report)]).collect();
    if !report.is_complete {
        parts.push(PRELIMINARY.to_owned());
    }
    parts.extend(report.plans.iter().filter_map(describe_unfinished));
    if let Some(test) = &report.back_test {
        let all = test.pools.first();
        let waits = all.map(|all| {
            let [happened, predicted] = [all.happened.mean, all.predicted.mean].map(text::span);
            format!("back-test: jobs had waited {happened} on average, and the planner predicts {predicted}.")
        });
        parts.extend(waits);
        parts.push(format!(
            "Half of {} starts are predicted within {}, nine of ten within {}.",
            test.jobs,
            text::span(test.median_error),
            text::span(test.p90_error)
        ));
        parts.extend(test.nodes.iter().filter(|nodes| nodes.holds).map(ComparedNodes::describe));
        parts.extend(test.list_failures());
    }
    parts.extend(report.answers.iter().map(|result| format!("\n{result}").trim_end().to_owned()));
    if report.plans.is_empty() {
        parts.extend(format_assumptions(report));
        return parts.join("\n");
    }
    parts.push(String::new());
    if let Some(verdict) = report.plans[0].verdict.as_ref().filter(|_| report.answers.is_empty()) {
        parts.push(tidegate_console::printable::one_line(&verdict.sentence).into_owned());
        parts.extend(verdict.waits.iter().cloned());
        parts.push(String::new());
    }
    parts.push(table(
        ["PLAN", "MEDIAN WAIT", "P90 WAIT", "MEAN WAIT", "COST A WEEK", "SIMULATED BY"],
        report.plans.iter().map(row),
    ));
    parts.extend(format_interruptions(report));
    parts.extend(format_elastic_runs(report));
    parts.extend(bottlenecks(report));
    parts.push(costs(report));
    parts.extend(format_offers(report));
    parts.extend(format_groups(report, "team", ("COST A WEEK", Figure::CostPerWeek)));
    parts.extend(format_groups(report, "user", ("GPU HOURS", Figure::GpuHours)));
    let charts: Vec<String> =
        report.plans.iter().take(1).flat_map(|plan| plan.supply.iter().map(chart)).collect();
    if !charts.is_empty() {
        parts.push(format!("\ndemand over time, in nodes\n{}", charts.join("\n")));
    }
    parts.extend(format_assumptions(report));
    parts.join("\n")
}

/// Formats a table of the effects of stopping and requeueing jobs. Returns `None` if no plan interrupts jobs.
fn format_interruptions(report: &PlanReport) -> Option<String> {
    let row = |plan: &&PlanPart| {
        let [mean, p99, stops, yields, moves, lost] =
            Figure::OF_INTERRUPTIONS.map(|figure| cell(figure, plan.figure(figure)));
        [plan.name.clone(), mean, p99, stops, yields, moves, lost]
    };
    let headings = ["PLAN", "MEAN IN QUEUE", "P99 IN QUEUE", "STOPS", "YIELDS", "MOVES", "LOST WORK"];
    let plans = report.list_plans_with_interruptions();
    (!plans.is_empty()).then(|| format!("\n{}", table(headings, plans.iter().map(row))))
}

/// Lists the work, the sizes and the waste of each plan, if any plan has elastic runs.
fn format_elastic_runs(report: &PlanReport) -> Option<String> {
    let row = |plan: &&PlanPart| {
        let [work, size, resizes, cost, idle] =
            Figure::OF_ELASTIC_JOBS.map(|figure| cell(figure, plan.figure(figure)));
        [plan.name.clone(), work, size, resizes, cost, idle]
    };
    let headings = ["PLAN", "WORK DONE", "MEAN SIZE", "RESIZES", "COST", "IDLE NODES"];
    let plans = report.list_plans_with_elastic_jobs();
    (!plans.is_empty()).then(|| format!("\n{}", table(headings, plans.iter().map(row))))
}

/// Lists which plans are overloaded, and what the jobs of each plan wait for. Returns `None` if there is nothing to
/// list.
fn bottlenecks(report: &PlanReport) -> Option<String> {
    let mut lines = Vec::new();
    for (plan, verdict) in report.plans.iter().filter_map(|plan| Some((plan, plan.verdict.as_ref()?))) {
        let line = |text: &String| {
            tidegate_console::printable::one_line(&format!("{}: {text}", plan.name)).into_owned()
        };
        lines.extend(verdict.overload.iter().chain(&verdict.binds).map(line));
    }
    (!lines.is_empty()).then(|| format!("\nbottlenecks\n- {}", lines.join("\n- ")))
}

/// Formats the breakdown of each plan's weekly cost, and the time window that it covers. If nothing is paid or a price
/// is unknown, the breakdown is in node hours.
fn costs(report: &PlanReport) -> String {
    let row = |plan: &PlanPart| {
        let paid =
            plan.weekly_costs().filter(|costs| has_price(plan) && costs.iter().any(|cost| *cost > 0.0));
        let (unit, parts) =
            paid.map(|costs| (Unit::Dollars, costs)).or_else(|| Some((Unit::Hours, plan.weekly_hours()?)))?;
        let part = |at: usize| if parts[at] < 0.005 { "-".to_owned() } else { text::value(unit, parts[at]) };
        let [work, unused, lost, checkpoints, boot, idle, drain] = std::array::from_fn(part);
        let used =
            |figure| plan.figure(figure).map_or("-".to_owned(), |band| text::value(Unit::Part, band.p50));
        let [vcpu, gpus] = [Figure::VcpuUse, Figure::GpuUse].map(used);
        Some([plan.name.clone(), work, unused, lost, checkpoints, boot, idle, drain, vcpu, gpus])
    };
    let headings = [
        "A WEEK OF",
        "WORK",
        "UNUSED PART",
        "DONE TWICE",
        "CHECKPOINTS",
        "BOOT",
        "IDLE",
        "RELEASE",
        "VCPU IN USE",
        "GPUS IN USE",
    ];
    let table = table_without_empty(headings, report.plans.iter().filter_map(row).collect(), &headings[2..]);
    format!("\n{table}\n{}", report.windows().join("\n"))
}

/// Formats the whole bill of the serverless VMs by size. Returns `None` if no plan has any.
fn format_offers(report: &PlanReport) -> Option<String> {
    let mut rows = Vec::new();
    for plan in &report.plans {
        for offer in plan.list_offers() {
            let [cost, unused, hours, most, evictions] =
                Figure::OF_OFFERS.map(|figure| cell(figure, offer.figures.get(&figure)));
            rows.push([plan.name.clone(), offer.name.clone(), cost, unused, hours, most, evictions]);
        }
    }
    let headings = ["PLAN", "OFFER", "TOTAL COST", "UNUSED PART", "NODE HOURS", "MOST VMS", "EVICTIONS"];
    (!rows.is_empty()).then(|| format!("\n{}", table(headings, rows)))
}

/// Formats a table with the waits, `figure` and the stopped runs of each team or user. Returns `None` if there are no
/// such groups or more than `MAX_TEAMS`; a long list appears only in the report files.
fn format_groups(report: &PlanReport, kind: &str, (heading, figure): (&str, Figure)) -> Option<String> {
    let groups = &report.plans.first()?.groups;
    let teams: Vec<&GroupPart> = groups.iter().filter(|part| part.kind == kind).collect();
    if teams.is_empty() || teams.len() > MAX_TEAMS {
        return None;
    }
    let rows = teams.iter().flat_map(|team| {
        let of_plan = |plan: &PlanPart| {
            let part = plan.groups.iter().find(|part| part.group == team.group)?;
            let text = |figure: Figure| cell(figure, part.figures.get(&figure));
            let [wait, amount, stops] = [Figure::WaitP90, figure, Figure::Stops].map(text);
            let name = if part.name.is_empty() { "(none)".to_owned() } else { part.name.clone() };
            Some([name, plan.title(), wait, amount, stops])
        };
        report.plans.iter().filter_map(of_plan).collect::<Vec<_>>()
    });
    Some(format!("\n{}", table([&kind.to_uppercase(), "PLAN", "P90 WAIT", heading, "STOPPED RUNS"], rows)))
}

fn format_assumptions(report: &PlanReport) -> Option<String> {
    let assumed =
        (!report.assumptions.is_empty()).then(|| format!("\nassumed\n- {}", report.assumptions.join("\n- ")));
    describe_input(&report.jobs)
        .into_iter()
        .chain(assumed)
        .reduce(|read, assumed| format!("{read}\n{assumed}"))
}

/// Describes the columns, units and repairs with which the jobs were read, so that a misreading is visible in the
/// terminal.
fn describe_input(jobs: &JobsPart) -> Option<String> {
    let lines = [jobs.describe_reading(), jobs.rules()].concat();
    (!lines.is_empty()).then(|| format!("\nread\n- {}", lines.join("\n- ")))
}

fn jobs(report: &PlanReport) -> String {
    let jobs = &report.jobs;
    let left_out = jobs.rows_lost;
    let out = if left_out > 0 { format!("; {left_out} rows were left out") } else { String::new() };
    let doubt = if jobs.is_doubtful { ", so many that this plan is doubtful" } else { "" };
    let seeds = match report.seeds.len() {
        0 => String::new(),
        1 => " Each plan was simulated with 1 seed.".to_owned(),
        seeds => format!(" Each plan was simulated with {seeds} seeds."),
    };
    format!(
        "{} jobs over {} from {}{out}{doubt}.{seeds}",
        jobs.jobs,
        text::span(jobs.days * 86_400.0),
        jobs.source
    )
}

/// Describes how many of the plan's jobs had not ended or cannot start. Returns `None` if there are none.
fn describe_unfinished(plan: &PlanPart) -> Option<String> {
    let count = |figure: Figure| plan.figure(figure).map_or(0.0, |band| band.p50);
    let counts = [
        (count(Figure::StillWaiting), "still waited at the end"),
        (count(Figure::StillRunning), "still ran at the end"),
        (count(Figure::NeverFit) - count(Figure::Rejected), "can never start"),
        (count(Figure::Rejected), "exceeded a limit for runs"),
    ];
    let some = counts.iter().filter(|(count, _)| *count > 0.0);
    let text: Vec<String> = some.map(|(count, what)| format!("{} {what}", text::number(*count))).collect();
    (!text.is_empty()).then(|| format!("{}: of the jobs, {}.", plan.name, text.join(", ")))
}

/// Returns `true` if the plan's price is meaningful. A plan on which much of the work can never start would look
/// misleadingly cheap.
fn has_price(plan: &PlanPart) -> bool {
    plan.figure(Figure::WorkThatNeverFits).is_none_or(|part| part.p50 <= MUCH_WORK)
}

fn row(plan: &PlanPart) -> [String; 6] {
    let text = |figure: Figure| cell(figure, plan.figure(figure));
    [
        plan.name.clone(),
        text(Figure::WaitP50),
        text(Figure::WaitP90),
        text(Figure::WaitMean),
        if has_price(plan) { text(Figure::CostPerWeek) } else { "no price".to_owned() },
        plan.played_by.clone(),
    ]
}

/// Formats a figure with its range, or as `-` if `band` is `None`.
fn cell(figure: Figure, band: Option<&SeedBand>) -> String {
    band.map_or_else(|| "-".to_owned(), |band| text::band(figure.unit(), band))
}

/// Renders a pool's demand over time as a sparkline. A full block stands for the highest demand.
fn chart(supply: &PoolSupply) -> String {
    let demand: Vec<f64> =
        supply.running.iter().zip(&supply.waiting).map(|(one, other)| one + other).collect();
    let each = demand.len().div_ceil(COLUMNS).max(1);
    let points: Vec<f64> =
        demand.chunks(each).map(|chunk| chunk.iter().sum::<f64>() / chunk.len() as f64).collect();
    let max = points.iter().copied().fold(0.0, f64::max);
    let level = |value: &f64| LEVELS[((value / max.max(f64::MIN_POSITIVE)) * 7.0).round() as usize];
    let line: String = points.iter().map(level).collect();
    format!("{line}  {}: up to {}, with {} nodes", supply.pool, text::number(max.ceil()), supply.max_nodes)
}
