//! Shows a run in full.

pub(crate) mod records;
mod vm;

use super::defaults::list_defaults;
use super::growth::{explain_growth, warn_of_unsaved_work};
use crate::app::App;
use crate::caller::Caller;
use crate::history_view::{self, HistoryAttempt};
use crate::live_view::{self, ElementPosition, LiveRun};
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use crate::{over_reservation, stall_view, use_view, vocabulary};
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, get, web};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_admission::parse_session;
use tidegate_api::{AttemptView, ProgressView, RunDetails, RunSettings, RunSummary, Timestamp};
use tidegate_history::RunRow;
use tidegate_reconcile::capacity::pools;
use tidegate_reconcile::runs::checkpoints::{count_saves, find_awaited_file};
use tidegate_reconcile::runs::outputs::{DEFAULT_OUTPUT, OutputScope, RunOutputs, clash_notes};
use tidegate_reconcile::runs::{costs, divergence, sessions};
use tidegate_reconcile::{retention, trees};
use tidegate_scheduler::Core;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::event::requeue_reason;
use tidegate_scheduler::ids::{NodeId, RunId, Slot};
use tidegate_scheduler::job::FOR_EVER;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_spec::{CommandJob, PipelinePlan, is_sealed};
use tidegate_store::ContentAddress;
use utoipa::IntoParams;

/// The maximum number of its steps' notes that a pipeline repeats.
const STEP_NOTES: usize = 20;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ShowQuery {
    /// Index of the element whose attempts and outputs are shown; 0 if absent.
    element: Option<u32>,
}

/// Returns everything that is known about a run.
#[utoipa::path(operation_id = "show_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), ShowQuery, WorkspaceQuery), responses(
    (status = 200, description = "The run.", body = RunDetails),
))]
#[get("/api/v1/runs/{name}")]
pub(crate) async fn show(
    app: web::Data<App>,
    caller: Caller,
    request: HttpRequest,
    name: web::Path<String>,
    query: web::Query<ShowQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let is_own = principal::covers(caller.user(), &run.owner);
    let owner = run.owner.to_string();
    let mut details = load_details(&app, run, query.element).await?;
    if is_own && !is_read_only(&app, &request)? {
        add_private_variables(&app, &scope.name(), &owner, &mut details).await?;
    }
    Ok(HttpResponse::Ok().json(details))
}

/// Returns `true` for a read-only session, which its user may have handed to someone else.
fn is_read_only(app: &App, request: &HttpRequest) -> ApiResult<bool> {
    let authorization = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    Ok(app.guard.sessions.of(authorization)?.is_some_and(|session| session.read_only))
}

/// Adds the plain values of the sealed variables beside the job. The job keeps them sealed, because clients submit it again.
async fn add_private_variables(
    app: &App,
    workspace: &str,
    owner: &str,
    details: &mut Value,
) -> ApiResult<()> {
    let variables = details["job"]["environment_variables"].as_object().cloned().unwrap_or_default();
    for (name, value) in variables {
        if let Value::String(text) = value
            && is_sealed(&text)
            && let Some(plain) = app.controller.open_value(workspace, owner, &text).await?
        {
            details["private_variables"][name] = plain.0.into();
        }
    }
    Ok(())
}

/// Returns the [`RunDetails`] of a run as JSON, with passwords hidden.
pub(super) async fn load_details(app: &App, run: LiveRun, element: Option<u32>) -> ApiResult<Value> {
    let slot = live_view::check_element(&run, element)?;
    let position = live_view::load_position(app, slot).await?;
    let (row, body) = history_view::run(app, run.id).await?;
    let job: Value = serde_json::from_slice(&body).map_err(crate::problem::internal)?;
    let attempts = history_view::load_attempts(app, slot).await?;
    let mut details = details(&run, slot.element, job, &row, &attempts, position);
    add_stop_reasons(app, run.id, &attempts, &mut details).await?;
    add_interruptions(app, &run, slot, &body, &mut details).await?;
    // A damaged checkpoint must not hide the run. The list of saves reports the error.
    details.save_count = count_saves(app, &run, slot.element).await.ok().flatten();
    details.cost = costs::load_for_run(app, run.id).await?;
    details.summary.children = app.read(move |core| live_view::children(core, slot.run)).await?;
    if run.settings.tree.has_steps {
        let plan = trees::pipeline::load_plan(app, &body).await?;
        describe_plan(&mut details, &plan);
        if run.state.is_over() && !plan.is_sweep {
            details.notes.extend(step_notes(app, run.id, &plan).await?);
        }
    }
    if run.gang.is_some() && element.is_none() {
        let outputs = RunOutputs::of(app, run.id, OutputScope::default()).await?;
        details.outputs =
            outputs.names().iter().map(|name| name.unwrap_or(DEFAULT_OUTPUT).to_owned()).collect();
    }
    details.notes.extend(clash_notes(app, &run).await?);
    details.notes.extend(divergence::build_notes(app, &run).await?);
    details.after = live_view::load_dependencies(app, run.id).await?;
    if run.state.is_over()
        && app.read(|core| core.limits().keeps_results).await?
        && retention::has_results(app, run.id).await?
    {
        details.settings.removed_after = Timestamp::of(FOR_EVER);
    }
    let expire = app.controller.outputs_retention().and_then(|span| removal_time(&run, &row, span));
    details.settings.outputs_removed_after =
        expire.filter(|time| Some(time) != details.settings.removed_after.as_ref());
    details.notes.splice(0..0, history_view::queue_notes(app, run.id).await?);
    if run.count > 1 && element.is_none() {
        let mut others =
            history_view::load_missing_result_notes(app, run.id, run.count, Some(slot.element)).await?;
        others.retain(|line| !details.notes.contains(line));
        details.notes.extend(others);
    }
    let reuse = app.read(move |core| core.state().trees().step(slot.run).and_then(trees::reuse::note));
    details.notes.extend(reuse.await?);
    details.notes.extend(app.read(move |core| live_view::list_node_warnings(core, slot.run)).await?);
    details.notes.extend(live_view::storage_note(app, run.state));
    details.notes.extend(live_view::missed_gpu_note(&run));
    details.notes.extend(live_view::blockage_notes(app, &run.workspace, &run.name));
    details.notes.extend(app.read(move |core| stall_view::notes(core.state(), slot)).await?);
    use_view::add_live_notes(app, slot, &mut details.notes).await?;
    details.notes.extend(over_reservation::build_notes(app, &run).await?);
    if run.instance_range.is_some() {
        add_sizes(app, run.id, &mut details).await?;
    }
    add_running_attempt(app, &run, slot, position, &mut details).await?;
    let mut details = serde_json::to_value(details).map_err(crate::problem::internal)?;
    tidegate_spec::hide_passwords_in(&mut details);
    Ok(details)
}

/// Adds the VM of the element, what it uses at present, and what keeps it from yielding, if it is on a node.
async fn add_running_attempt(
    app: &App,
    run: &LiveRun,
    slot: Slot,
    position: ElementPosition,
    details: &mut RunDetails,
) -> ApiResult<()> {
    let ElementPosition::Placed { fence, node, .. } = position else { return Ok(()) };
    details.vm = app.read(move |core| vm::describe_vm(core.state(), fence)).await?;
    details.notes.extend(explain_unproven_saves(app, run, slot.element).await?);
    if let Some(attempt) = details.attempts.iter_mut().find(|attempt| attempt.fence == fence.to_string()) {
        attempt.usage = use_view::running(app, node, fence);
    }
    Ok(())
}

/// Adds how often an element was interrupted, and when it last stored its work. `body` is the run's job.
async fn add_interruptions(
    app: &App,
    run: &LiveRun,
    slot: Slot,
    body: &[u8],
    details: &mut RunDetails,
) -> ApiResult<()> {
    let interruptions = live_view::load_interruptions(app, slot).await?;
    // The state forgets these counts when the element ends, and history has them only from the end of each attempt.
    details.evictions = interruptions.evictions.max(count_stops(&details.attempts, StopCause::Evicted));
    details.preemptions = interruptions.preemptions.max(count_stops(&details.attempts, StopCause::Preempted));
    details.unconfirmed_yields = interruptions.unconfirmed_yields;
    details.checkpointed_at = interruptions.saved.and_then(|ago| Timestamp::ago(ago.0));
    // A session makes no saves, so the state does not know when it last stored its files.
    if run.elements.running > 0 && parse_session(body).is_some() {
        details.checkpointed_at = sessions::find_last_copy(app, slot).await?.and_then(Timestamp::of);
    }
    Ok(())
}

fn count_stops(attempts: &[AttemptView], cause: StopCause) -> u16 {
    let results = attempts.iter().filter_map(|attempt| attempt.result.as_deref());
    let count = results.filter(|result| requeue_reason::cause(result) == Some(cause)).count();
    count.try_into().unwrap_or(u16::MAX)
}

/// Adds the reason to each attempt that was told to stop, unless it has completed nevertheless.
async fn add_stop_reasons(
    app: &App,
    run: RunId,
    attempts: &[HistoryAttempt],
    details: &mut RunDetails,
) -> ApiResult<()> {
    let incomplete = attempts.iter().filter(|attempt| attempt.exit_code() != Some(0));
    let fences = incomplete.map(|attempt| attempt.fence).collect();
    for (fence, reason) in history_view::load_stop_reasons(app, run, fences).await? {
        let fence = fence.to_string();
        if let Some(attempt) = details.attempts.iter_mut().find(|attempt| attempt.fence == fence) {
            attempt.stop_reason = Some(reason);
        }
    }
    Ok(())
}

/// Returns a note if the run would yield, move or resize at a save, but its node cannot tell when one is whole.
async fn explain_unproven_saves(app: &App, run: &LiveRun, element: u32) -> ApiResult<Option<String>> {
    let id = run.id;
    let may_give_way = app.read(move |core| {
        let state = core.state();
        let options = state.run(id).map(|run| state.pool_options(run.pool));
        options.is_some_and(|options| options.yield_after.is_some() || options.defragments)
    });
    if run.instance_range.is_none() && !may_give_way.await? {
        return Ok(None);
    }
    // A damaged checkpoint must not hide the run. The list of saves reports the error.
    let Ok(Some(path)) = find_awaited_file(app, run, element).await else { return Ok(None) };
    Ok(Some(format!(
        "moves, yields and resizes wait for a whole save, and `{path:.200}` in the checkpoint directory may be a part of one \
         that has not been written again; call `tidegate checkpoint` after each save to remove the doubt"
    )))
}

/// Adds the size of each attempt of an elastic run, what keeps the run from growing, and what a shrink would cost.
async fn add_sizes(app: &App, run: RunId, details: &mut RunDetails) -> ApiResult<()> {
    let sizes = history_view::query(app, move |history| Ok(history.count_instances(run)?)).await?;
    for attempt in &mut details.attempts {
        attempt.instances = sizes.get(&attempt.attempt).copied();
    }
    details.notes.extend(app.read(move |core| explain_growth(core, run)).await?);
    details.notes.extend(app.read(move |core| warn_of_unsaved_work(core, run)).await?);
    Ok(())
}

/// Returns notes on what is missing or doubtful in the results of a pipeline's steps. They are repeated on the
/// pipeline, because nobody watches the steps of a scheduled one.
async fn step_notes(app: &App, pipeline: RunId, plan: &PipelinePlan) -> ApiResult<Vec<String>> {
    let positions = 0..plan.children();
    let makers: Vec<_> = app
        .read(move |core| positions.map(|position| find_producing_run(core, pipeline, position)).collect())
        .await?;
    let mut notes = Vec::new();
    for (step, run) in plan.steps.iter().zip(makers) {
        let Some(run) = run else { continue };
        let mut own = if run.settings.tree.has_steps {
            trees::sweep::caveats::load_for_run(app, run.id).await?
        } else {
            history_view::load_missing_result_notes(app, run.id, run.count, None).await?
        };
        own.extend(clash_notes(app, &run).await?);
        notes.extend(own.iter().map(|note| format!("step {}: {note}", step.name)));
        if notes.len() > STEP_NOTES {
            notes.truncate(STEP_NOTES);
            notes.push("the runs of its steps have more notes".to_owned());
            break;
        }
    }
    Ok(notes)
}

/// Returns the run that produced the outputs of the step at `position`: the step's own run, or the one that it reuses.
fn find_producing_run(core: &Core, pipeline: RunId, position: u32) -> Option<LiveRun> {
    let state = core.state();
    let step = state.trees().step_at(pipeline, position)?;
    let step_run = state.run(step)?;
    let (id, run) = match &state.trees().step(step)?.reused_from {
        // The reused run may have been deleted, and a later run may have taken its name.
        Some(original) => {
            state.find_run(state.workspace_name(step_run.workspace), original).filter(|(id, _)| *id < step)?
        }
        None => (step, step_run),
    };
    Some(LiveRun::of(core, id, run))
}

/// Adds the step count, the remote outputs and the datastores of `plan` to `details`. Users cannot read the plan
/// itself, because like a job it may contain passwords.
fn describe_plan(details: &mut RunDetails, plan: &PipelinePlan) {
    details.summary.steps = Some(plan.children());
    for (name, from) in &plan.outputs {
        if from.output.as_ref().is_some_and(|output| plan.steps[from.step].remote_output(output).is_some()) {
            details.remote_outputs.push(name.clone());
        }
    }
    if !details.summary.state.is_over() {
        let text = json!(plan).to_string();
        let names = text.split("/datastores/").skip(1).filter_map(|rest| rest.split(['/', '"']).next());
        details.datastores = BTreeSet::from_iter(names).into_iter().map(str::to_owned).collect();
    }
}

fn details(
    run: &LiveRun,
    element: u32,
    job: Value,
    row: &RunRow,
    attempts: &[HistoryAttempt],
    position: ElementPosition,
) -> RunDetails {
    let accepted = live_view::accepted(attempts);
    let on_nodes = || attempts.iter().filter(|attempt| attempt.node != NodeId::NONE);
    RunDetails {
        summary: summary(run, row),
        description: job.get("description").and_then(Value::as_str).map(str::to_owned),
        tags: labels(&job, "tags"),
        properties: labels(&job, "properties"),
        priority: run.priority,
        band: run.band,
        team: run.team.clone(),
        after: Vec::new(),
        private_variables: BTreeMap::new(),
        max_concurrent: run.max_concurrent,
        gang: run.gang.map(vocabulary::topology),
        instance_range: run.instance_range,
        expected_seconds: run.expected.map(|span| span.0 as f64 / 1000.0),
        protected: run.protected,
        dedicated_after: run.dedicated_after,
        due_at: run.deadline.and_then(|span| {
            Timestamp::of(WallMicros(run.submitted.0.saturating_add(span.0.saturating_mul(1000))))
        }),
        settings: RunSettings {
            removed_after: removal_time(run, row, run.retention),
            code_times: run
                .settings
                .attempts
                .code_times
                .map(|blob| ContentAddress::Blob(blob.into()).to_string()),
            ..RunSettings::from(&run.settings)
        },
        defaults: find_defaults(run, &job),
        need: live_view::need(&run.need),
        retries: run.retries,
        grace_seconds: run.grace.0 as f64 / 1000.0,
        element,
        evictions: 0,
        preemptions: 0,
        unconfirmed_yields: 0,
        checkpointed_at: None,
        save_count: None,
        cost: None,
        vm: None,
        resumes: run.is_known_to_resume,
        attempts: on_nodes().map(|attempt| view(run, attempt, position)).collect(),
        outputs: accepted.map(HistoryAttempt::outputs).unwrap_or_default(),
        remote_outputs: Vec::new(),
        datastores: Vec::new(),
        notes: on_nodes().next_back().map(|attempt| attempt.notes.clone()).unwrap_or_default(),
        job,
    }
}

/// Returns the settings that `run` has from its pool. `job` is parsed only if the pool has rules, because a job can be
/// large.
fn find_defaults(run: &LiveRun, job: &Value) -> BTreeMap<String, String> {
    let job = (!run.rules.is_empty()).then(|| CommandJob::from_json(job).ok()).flatten();
    job.map(|job| list_defaults(run, &job)).unwrap_or_default()
}

/// Returns when an ended run, or its outputs, will be removed: after `retention`, or later if its user requested that.
/// Returns `None` if the run has not ended.
fn removal_time(run: &LiveRun, row: &RunRow, retention: Millis) -> Option<Timestamp> {
    let ended = row.ended.filter(|_| run.state.is_over())?;
    let by_default = WallMicros(ended.0.saturating_add(retention.0.saturating_mul(1000)));
    let until = run.settings.keep_until.map_or(by_default, |wanted| wanted.max(by_default));
    Timestamp::of(until.min(FOR_EVER))
}

/// Builds the short form of a run, for lists.
pub(crate) fn summary(run: &LiveRun, row: &RunRow) -> RunSummary {
    let end = row.report.as_ref().map(|report| &report.end).filter(|_| run.state.is_over());
    let reason = row.reason.clone().filter(|_| run.state.is_over());
    RunSummary {
        name: run.name.clone(),
        display_name: row.display_name.clone(),
        workspace: run.workspace.clone(),
        experiment: row.submit.experiment.clone(),
        pool: run.pool.clone(),
        parent: run.parent.clone(),
        children: None,
        steps: None,
        owner: run.owner.clone(),
        state: run.state,
        held: run.held,
        deferred_until: run.deferred_until.and_then(Timestamp::of),
        stopped_early: run.stopped_early,
        count: run.count,
        elements: run.elements,
        progress: run.progress.as_ref().filter(|_| !run.state.is_over()).map(|progress| ProgressView {
            done: f64::from(progress.permille) / 1000.0,
            message: progress.message.clone(),
        }),
        stall: run.stall.clone(),
        submitted_at: Timestamp::of(run.submitted),
        started_at: row
            .started
            .filter(|_| !run.settings.tree.has_steps)
            .or(run.started)
            .and_then(Timestamp::of),
        ended_at: row.ended.filter(|_| run.state.is_over()).and_then(Timestamp::of),
        exit_code: end.and_then(history_view::exit_code),
        result: reason.or_else(|| end.map(|end| run.result(end))),
        gpus: (run.gpu_milli > 0).then(|| pools::gpus(run.gpu_milli)),
        command: None,
        command_inputs: BTreeMap::new(),
        last_error: None,
        waits_for: Vec::new(),
        wait_details: Vec::new(),
        wait_reason: None,
        starts_in_ms: None,
        total_cost: None,
        warnings: Vec::new(),
    }
}

fn labels(job: &Value, key: &str) -> BTreeMap<String, Option<String>> {
    let labels = job.get(key).and_then(Value::as_object).into_iter().flatten();
    labels.map(|(name, value)| (name.clone(), value.as_str().map(str::to_owned))).collect()
}

fn view(run: &LiveRun, attempt: &HistoryAttempt, position: ElementPosition) -> AttemptView {
    let (live, running_since) = match position {
        ElementPosition::Placed { fence, state, started, .. } if fence == attempt.fence => {
            (Some(state), started)
        }
        ElementPosition::Placed { .. } | ElementPosition::Waiting | ElementPosition::Over => (None, None),
    };
    AttemptView {
        attempt: attempt.attempt,
        fence: attempt.fence.to_string(),
        node: attempt.node.to_string(),
        instances: None,
        state: live.unwrap_or_else(|| attempt.state()),
        started_at: attempt.started.or(running_since).and_then(Timestamp::of),
        ended_at: attempt.ended.and_then(Timestamp::of),
        result: attempt.result_by(|end| run.result(end)),
        stop_reason: None,
        exit_code: attempt.exit_code(),
        exceeded_memory_mib: attempt.is_out_of_memory().then_some(run.memory_mib),
        timed_out: attempt.is_timed_out(),
        cpu_seconds: attempt.cpu_micros.map(|micros| micros as f64 / 1e6),
        max_rss_mib: attempt.max_rss_kib.map(|kib| kib as f64 / 1024.0),
        usage: attempt.artifacts.as_ref().and_then(|artifacts| use_view::ended(artifacts.usage.as_ref()?)),
        environment: attempt
            .artifacts
            .as_ref()
            .map(|artifacts| artifacts.environment.clone())
            .filter(|text| !text.is_empty()),
        confinement: attempt
            .artifacts
            .as_ref()
            .map(|artifacts| artifacts.confinement.clone())
            .filter(|text| !text.is_empty()),
        has_stacks: attempt.artifacts.as_ref().is_some_and(|artifacts| artifacts.stacks.is_some()),
        log_may_lack_end: live == Some(tidegate_api::RunState::NotResponding)
            || attempt.is_log_end_uncertain(),
    }
}
