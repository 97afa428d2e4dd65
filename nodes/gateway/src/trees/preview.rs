//! The dry run of a pipeline: which steps would run, when all would end, and the price.

use super::pipeline::{graph_of, named_steps};
use super::{reuse, step};
use crate::app::{App, blocking};
use crate::problem::{ApiResult, internal};
use crate::routes::runs::{dry_run, explain};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_admission::Submissions;
use tidegate_api::{Preview, PriceView, StepPreview};
use tidegate_scheduler::command::{RunResult, Submit};
use tidegate_scheduler::forecast::dry_run_steps;
use tidegate_scheduler::job::Job;
use tidegate_scheduler::time::Millis;
use tidegate_spec::PipelinePlan;
use tidegate_wire::artifacts::Artifacts;

/// A step of unknown duration is simulated with this one, which gives the earliest end.
const LEAST: Millis = Millis::seconds(1);

pub(crate) async fn preview(
    app: &App,
    submissions: &Submissions<'_>,
    (parent, plan): (Job, &PipelinePlan),
    mut warnings: Vec<String>,
) -> ApiResult<Preview> {
    warnings.extend(plan.steps.iter().filter_map(|step| {
        let rules = &step.sweep.as_ref()?.rules;
        let (which, at_once) =
            (if plan.is_sweep { "the sweep" } else { &step.name }, rules.concurrent.min(rules.trials));
        Some(format!(
            "time and price count one trial of {which}, which has up to {}, {at_once} at once",
            rules.trials
        ))
    }));
    let (mut steps, jobs) = admit_steps(app, submissions, &parent.submit, plan).await?;
    let (fork, graph) = (app.read(explain::forecast_fork).await?, graph_of(plan));
    let (state, workspace) = (fork.state().fork(), parent.submit.workspace.clone());
    let forecast = blocking(move || dry_run_steps(fork, parent, &graph, &jobs)).await?;
    for (position, (pool, start)) in forecast.starts {
        let step = &mut steps[position as usize];
        (step.pool, step.starts_in_ms) = (Some(pool), start.map(|start| start.0));
    }
    let prices = forecast.prices.iter();
    let prices: Vec<PriceView> =
        prices.map(|(pool, price)| dry_run::price_in(app, &state, (&workspace, pool), None, price)).collect();
    let mut price = together(&prices);
    let is_timed = steps.iter().all(|step| step.reused_from.is_some() || step.takes_ms.is_some());
    price.total = price.total.filter(|_| is_timed && forecast.ends.is_some());
    let mut advice = explain::view(&forecast.advice, &workspace);
    if let Some(position) = forecast.waiting {
        let step = &steps[position as usize].step;
        advice.reasons.iter_mut().for_each(|reason| reason.text.insert_str(0, &format!("step {step}: ")));
    }
    let (known, stops) = (forecast.known, forecast.stops.into_iter().collect());
    let ends_in_ms = forecast.ends.map(|end| end.0);
    Ok(Preview { pool: String::new(), known, stops, price, steps, ends_in_ms, warnings, advice })
}

/// The trials of a sweep as one array, whose forecast is theirs if none is stopped or reused. `None` for a pipeline, for trials
/// on several nodes, and for a sweep that was submitted before.
pub(crate) async fn as_array(
    app: &App,
    submissions: &Submissions<'_>,
    (parent, plan): (&Job, &PipelinePlan),
    warnings: &mut Vec<String>,
) -> ApiResult<Option<Box<Job>>> {
    let Some((sweep, trial)) = plan.sweep() else { return Ok(None) };
    let Submit { workspace, name, .. } = parent.submit.clone();
    let mut job = step::admit_below(submissions, &parent.submit, (&name, trial.job.clone())).await?;
    if job.submit.count > 1
        || app.read(move |core| core.state().find_run(&workspace, &name).is_some()).await?
    {
        return Ok(None);
    }
    let (own, of_parent) = (&mut job.submit, &parent.submit);
    (own.count, own.scheduling.max_concurrent) = (sweep.rules.trials, Some(sweep.rules.concurrent));
    own.priority = of_parent.priority;
    own.scheduling.team.clone_from(&of_parent.scheduling.team);
    own.scheduling.after.clone_from(&of_parent.scheduling.after);
    (job.settings.tree.parent, job.settings.starts_held) =
        (parent.settings.tree.parent.clone(), parent.settings.starts_held);
    warnings.push(format!(
        "this counts {} whole trials, each with its `tidegate.expected_time` or `limits.trial_timeout`; stopping and reuse make it less",
        own.count
    ));
    Ok(Some(job))
}

/// Does for each step what the leader would do, as far as the outputs that it reads are known.
async fn admit_steps(
    app: &App,
    submissions: &Submissions<'_>,
    parent: &Submit,
    plan: &PipelinePlan,
) -> ApiResult<(Vec<StepPreview>, Vec<(Job, Option<RunResult>)>)> {
    let (mut views, mut jobs, mut reused) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (position, planned) in plan.steps.iter().enumerate() {
        // There may be thousands of steps, and this thread serves other requests too.
        tokio::task::yield_now().await;
        let unknown = planned.needs().into_iter().filter(|need| !reused.contains_key(need));
        let unknown: Vec<&str> = unknown.map(|need| plan.steps[need].name.as_str()).collect();
        let job =
            if unknown.is_empty() { step::fill(plan, planned, &reused)?.0 } else { before_its_turn(planned) };
        let name = step::free_name(app, parent, planned).await?;
        let (mut job, record, result) =
            step::admit(app, submissions, (parent, plan), position as u32, (&name, job)).await?;
        let mut view = StepPreview { step: planned.name.clone(), ..StepPreview::default() };
        if let Some(result) = &result {
            reused.insert(position, Artifacts::decode(&result.artifacts).map_err(internal)?);
        } else {
            // Without an expected time, the core has the time limit in its place.
            let time = &mut job.submit.scheduling.expected_time;
            let stated = time.filter(|_| !planned.job["tidegate"]["expected_time"].is_null());
            let takes = stated.or(reuse::last_duration(app, &record).await?).or(*time);
            (view.takes_ms, *time) = (takes.map(|time| time.0), takes.or(Some(LEAST)));
        }
        (view.reused_from, view.not_reused) = (record.reused_from, record.why_run);
        if !unknown.is_empty() && planned.is_deterministic && !plan.force_rerun {
            view.not_reused = Some(format!("it reads new outputs of {}", named_steps(&unknown)));
        }
        views.push(view);
        jobs.push((*job, result));
    }
    Ok((views, jobs))
}

/// The job of a step whose paths in the workspace's own datastore may not be written yet.
fn before_its_turn(step: &tidegate_spec::PlannedStep) -> serde_json::Value {
    let mut job = step.job.clone();
    for input in job["inputs"].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        if input["path"].as_str().and_then(tidegate_spec::DataAddress::own_path).is_some() {
            *input = input["path"].take();
        }
    }
    job
}

/// The prices of all pools as one. An amount is unknown if one of its parts is.
fn together(prices: &[PriceView]) -> PriceView {
    let all = |word: fn(&PriceView) -> &str| {
        Vec::from_iter(prices.iter().map(word).collect::<BTreeSet<_>>()).join(", ")
    };
    let sum = |part: fn(&PriceView) -> Option<f64>| {
        prices.iter().try_fold(0.0, |sum, price| Some(sum + part(price)?))
    };
    PriceView {
        size: all(|price| &price.size),
        tier: all(|price| &price.tier),
        nodes: prices.iter().map(|price| price.nodes).sum(),
        hourly: sum(|price| price.hourly),
        total: sum(|price| price.total),
        is_dedicated_price: prices.iter().any(|price| price.is_dedicated_price),
    }
}
