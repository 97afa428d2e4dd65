//! Adds the details that are slower to compute to listed runs: their commands and costs, and why they wait or have
//! failed.

use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::history_view;
use crate::problem::ApiError;
use crate::routes::runs::explain::forecast_fork;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{BlockageSubject, RunState, RunSummary};
use tidegate_reconcile::runs::costs;
use tidegate_reconcile::trees::pipeline::plan_of_run;
use tidegate_scheduler::forecast::{self, Audience, Blocker, Fork, IndexedFork};
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::time::Millis;

const COMMAND_CHARACTERS: usize = 200;
/// The maximum number of runs for which one request determines why they wait or have failed.
const MAX_EXPLAINED: usize = 100;
/// The budget for the estimates of one list. It is small, because clients poll lists.
const FORECAST_STEPS: u64 = 2000;
/// The budget if the caller has asked for the starts alone.
const START_STEPS: u64 = 10_000;

/// Where a page lies in its list.
#[derive(Clone, Copy)]
pub(super) enum PagePlace {
    First,
    Later,
}

impl PagePlace {
    /// Indexes `fork` for a page whose first waiting run is `first`. Finding a position by shares walks through the
    /// queue, so a list does that once, and not for each page. Other positions follow from ranks.
    fn index_fork(self, fork: Fork, first: RunId) -> IndexedFork {
        match self {
            PagePlace::First => IndexedFork::around(fork, first),
            PagePlace::Later => IndexedFork::of(fork),
        }
    }
}

pub(super) async fn add(
    app: &App,
    caller: &Caller,
    runs: &mut [(RunId, RunSummary)],
    place: PagePlace,
) -> Result<(), ApiError> {
    let ids: Vec<RunId> = runs.iter().map(|(id, _)| *id).collect();
    for ((_, run), cost) in runs.iter_mut().zip(costs::load_for_runs(app, ids.clone()).await?) {
        run.total_cost = cost.map(|cost| cost.total);
    }
    let commands = history_view::query(app, move |history| {
        let of_run = |id| Ok(history.load_body(id)?.and_then(|body| read_command(&body)));
        ids.into_iter().map(of_run).collect::<Result<Vec<_>, ApiError>>()
    });
    for ((_, run), command) in runs.iter_mut().zip(commands.await?) {
        if let Some((command, inputs)) = command {
            run.command = Some(command);
            run.command_inputs = inputs;
        }
    }
    for (id, run) in runs.iter_mut().filter(|(_, run)| run.pool.is_empty()) {
        run.steps = match run.children {
            Some(steps) if run.state == RunState::Completed => {
                Some(steps.completed + steps.failed + steps.canceled)
            }
            Some(_) => Some(plan_of_run(app, *id).await?.children()),
            None => None,
        };
    }
    for (_, run) in runs.iter_mut() {
        run.warnings = app.controller.blockage_warnings(&BlockageSubject::run(&run.workspace, &run.name));
    }
    let waiting = Vec::from_iter(runs.iter_mut().filter(|(_, run)| is_waiting(run)).take(MAX_EXPLAINED));
    let ids: Vec<RunId> = waiting.iter().map(|(id, _)| *id).collect();
    let Some(&first) = ids.first() else { return Ok(()) };
    let fork = app.read(forecast_fork).await?;
    let state = fork.state().fork();
    let explained =
        run_blocking(move || Ok::<_, ApiError>(explain_waits(place.index_fork(fork, first), ids)));
    for ((id, run), WaitExplanation { reasons, main, starts_in }) in waiting.into_iter().zip(explained.await?)
    {
        run.waits_for = reasons.iter().filter_map(kind).collect();
        run.starts_in_ms = starts_in.map(|span| span.0);
        let audience = Audience::new(&state, caller.user(), &run.workspace, state.owner(*id));
        run.wait_reason = main.map(|reason| audience.describe(&reason));
    }
    Ok(())
}

/// Adds only the reasons why runs wait, which needs neither their jobs nor a simulation.
pub(super) async fn add_reasons(
    app: &App,
    runs: &mut [(RunId, RunSummary)],
    place: PagePlace,
) -> Result<(), ApiError> {
    let waiting = Vec::from_iter(runs.iter_mut().filter(|(_, run)| is_waiting(run)));
    let ids: Vec<RunId> = waiting.iter().map(|(id, _)| *id).collect();
    let Some(&first) = ids.first() else { return Ok(()) };

    let fork = app.read(forecast_fork).await?;
    let explained = run_blocking(move || {
        let mut present = place.index_fork(fork, first);
        let front = select_front(&present, &ids);
        let explain = |id| {
            if front.contains(&id) {
                find_reasons(&mut present, id).1
            } else {
                forecast::find_quick_reasons(&present, id)
            }
        };
        Ok::<_, ApiError>(Vec::from_iter(ids.into_iter().map(explain)))
    });
    for ((_, run), reasons) in waiting.into_iter().zip(explained.await?) {
        run.wait_details = reasons.iter().map(|reason| json!(reason)).collect();
    }
    Ok(())
}

/// Adds the expected starts of the runs at the front of their queues, from one simulation.
pub(super) async fn add_starts(app: &App, runs: &mut [(RunId, RunSummary)]) -> Result<(), ApiError> {
    let ids = Vec::from_iter(runs.iter().filter(|(_, run)| is_waiting(run)).map(|(id, _)| *id));
    if ids.is_empty() {
        return Ok(());
    }

    let fork = app.read(forecast_fork).await?;
    let starts = run_blocking(move || {
        let present = IndexedFork::of(fork);
        Ok::<_, ApiError>(forecast::forecast_starts(&present, &select_front(&present, &ids), START_STEPS))
    });
    let starts = starts.await?;
    for (id, run) in runs {
        run.starts_in_ms = starts.get(id).map(|span| span.0);
    }
    Ok(())
}

/// Returns those of a page's `waiting` runs that are worth a close look: all of a few, or else those that are about to be next.
fn select_front(present: &IndexedFork, waiting: &[RunId]) -> BTreeSet<RunId> {
    if waiting.len() <= MAX_EXPLAINED {
        return waiting.iter().copied().collect();
    }

    let count_ahead = |id: &RunId| match forecast::find_quick_reasons(present, *id)[..] {
        [] => Some((0, *id)),
        [Blocker::Queue { ahead, .. }] if ahead < MAX_EXPLAINED as u64 => Some((ahead, *id)),
        _ => None,
    };
    let by_place = BTreeSet::from_iter(waiting.iter().filter_map(count_ahead));
    by_place.into_iter().take(MAX_EXPLAINED).map(|(_, id)| id).collect()
}

fn is_waiting(run: &RunSummary) -> bool {
    run.elements.queued > 0 || run.children.is_some_and(|children| children.queued > 0)
}

/// Returns the run that stands for `id`, and why it waits. A parent is represented by the child that delays it.
fn find_reasons(present: &mut IndexedFork, id: RunId) -> (RunId, Vec<Blocker>) {
    let reasons = forecast::reasons(present, id);
    if reasons.is_empty()
        && let Some(child) = forecast::holding_run(present.state(), id, &[])
    {
        return (child, forecast::reasons(present, child));
    }
    (id, reasons)
}

/// Why a listed run waits.
struct WaitExplanation {
    reasons: Vec<Blocker>,
    /// The reason whose removal would help most.
    main: Option<Blocker>,
    starts_in: Option<Millis>,
}

/// Returns why each of `runs` waits, and when it should start.
fn explain_waits(mut present: IndexedFork, runs: Vec<RunId>) -> Vec<WaitExplanation> {
    let explained: Vec<_> = runs.into_iter().map(|id| find_reasons(&mut present, id)).collect();
    let ids = explained.iter().map(|(id, _)| *id).collect();
    let starts = forecast::forecast_starts(&present, &ids, FORECAST_STEPS);
    let explain = |(id, reasons): (RunId, Vec<Blocker>)| WaitExplanation {
        main: choose_shown_reason(&present, id, &reasons),
        reasons,
        starts_in: starts.get(&id).copied(),
    };
    explained.into_iter().map(explain).collect()
}

/// Returns the main one of `reasons`. A pool that lacks machines because some are out of service shows that outage.
fn choose_shown_reason(present: &IndexedFork, id: RunId, reasons: &[Blocker]) -> Option<Blocker> {
    let main = forecast::choose_main_reason(present, id, reasons)?;
    if !matches!(main, Blocker::Machines { .. }) {
        return Some(main.clone());
    }

    let mut others = reasons.to_vec();
    others.retain(|reason| !matches!(reason, Blocker::Machines { .. }));
    match forecast::choose_main_reason(present, id, &others) {
        Some(outage @ (Blocker::Unfit { .. } | Blocker::Silent { .. } | Blocker::NodesDrained { .. })) => {
            Some(outage.clone())
        }
        _ => Some(main.clone()),
    }
}

pub(super) async fn add_last_errors(app: &App, runs: &mut [(RunId, RunSummary)]) -> Result<(), ApiError> {
    let failed = runs.iter_mut().filter(|(_, run)| run.state == RunState::Failed && run.exit_code.is_some());
    for (id, run) in failed.take(MAX_EXPLAINED) {
        if let Some(last) = history_view::load_attempts(app, Slot { run: *id, element: 0 }).await?.pop() {
            run.last_error = last.read_last_error(app).await;
        }
    }
    Ok(())
}

/// Returns the start of the command in the job `body`, and the literal inputs that this text refers to.
fn read_command(body: &[u8]) -> Option<(String, BTreeMap<String, String>)> {
    let job: Value = serde_json::from_slice(body).ok()?;
    let automl = job["task"].as_str().zip(job["target_column_name"].as_str());
    let automl = automl.map(|(task, target)| format!("automl --task {task} --target {target}"));
    let command = job["command"].as_str().or(job["trial"]["command"].as_str()).or(automl.as_deref())?;
    // Show a batch script's display name instead of its text, because all scripts start with the same lines.
    let command = job["display_name"].as_str().filter(|_| command.starts_with("#!")).unwrap_or(command);
    let command = shorten(command.trim());
    let inputs = job["inputs"].as_object().into_iter().flatten();
    let used =
        inputs.filter(|(name, value)| !value.is_object() && command.contains(&format!("inputs.{name}")));
    let inputs = used
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), shorten)))
        .collect();
    Some((command, inputs))
}

fn shorten(text: &str) -> String {
    tidegate_spec::hide_passwords(text).chars().take(COMMAND_CHARACTERS).collect()
}

fn kind(reason: &Blocker) -> Option<String> {
    json!(reason)["reason"].as_str().map(str::to_owned)
}
