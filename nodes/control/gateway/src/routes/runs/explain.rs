//! Explains why a run waits.

mod dear_pools;

pub(super) use dear_pools::drop_dear_pools;

use super::growth::explain_growth;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::live_view::{blockage_notes, list_node_warnings};
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use crate::vocabulary;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use serde_json::json;
use tidegate_api::{AdviceView, EstimateView, Explanation, PositionView, Reason, RunState, SuggestionView};
use tidegate_reconcile::trees;
use tidegate_reconcile::trees::explain::{TreeExplanation, UnknownName};
use tidegate_scheduler::action::UserAction;
use tidegate_scheduler::forecast::{self, Advice, Audience, Blocker, Change, Fork, IndexedFork, Suggestion};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::job::PriceBound;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::{SERVERLESS, is_plain_share};
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{Core, State};
use utoipa::IntoParams;

const PLAIN_SHARE: &str = "a run without `--cpus`, `--memory` or `--gpus` reserves a quarter of the machine, so four run at a time; \
    runs that name smaller amounts fit more";

const OPTIONAL_GPU: &str = "a command without `--gpus` takes one GPU of this machine, and waits for other such commands to \
    free one; with `--gpus 0` it needs none";

const STATED_TIMES: &str = "the estimate assumes that the runs before it use their whole time limit, or their \
    `tidegate.expected_time` if they state one";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ExplainQuery {
    /// If `true`, the queue position, estimate and suggestions are omitted, so that nothing is simulated.
    #[serde(default)]
    reasons_only: bool,
}

/// Explains why a run waits, when it is expected to start, and what would start it sooner.
///
/// For a parent, the explanation is about the descendant that delays it. Every suggestion was simulated on a copy of
/// the cluster, where it did start the run.
#[utoipa::path(tag = "runs", params(("name" = String, Path, description = "The name of the run."), ExplainQuery, WorkspaceQuery), responses(
    (status = 200, description = "The reasons why the run is waiting, its estimated start, and suggestions for starting it sooner.", body = Explanation),
))]
#[get("/api/v1/runs/{name}/explain")]
pub(crate) async fn explain(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    query: web::Query<ExplainQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let workspace = scope.name();
    let name = name.into_inner();
    let user = caller.user().to_owned();
    let found = app
        .read(move |core| match core.state().find_run(&workspace, &name) {
            Some((id, run)) => {
                let state = vocabulary::run_state(core, run);
                let mut summary = summary(state, run);
                // A cluster in standby shows the run's attempts as they were in the backup, so the summary mentions the
                // standby.
                if core.state().is_standby() && run.elements.counts().placed > 0 {
                    let audience = Audience::new(core.state(), &user, &workspace, core.state().owner(id));
                    summary = format!("{summary}; {}", audience.describe(&Blocker::Standby));
                }
                Ok((forecast_fork(core), id, run.name.to_string(), state, summary))
            }
            None => Err(UnknownName::of(core, &workspace, name)),
        })
        .await?;
    let (fork, id, name, state, summary) = match found {
        Ok(found) => found,
        Err(unknown) => return Err(unknown.into_error(&app).await.into()),
    };
    let TreeExplanation { holder, mut notes } = trees::explain::explain(&app, fork.state(), id).await?;
    notes.extend(blockage_notes(&app, &scope.name(), &name));
    notes.extend(app.read(move |core| explain_growth(core, id)).await?);
    let (id, held_up_by, summary) =
        holder.map_or((id, None, summary), |(run, name, summary)| (run, Some(name), summary));
    notes.extend(app.read(move |core| list_node_warnings(core, id)).await?);
    let cluster = fork.state().fork();
    let has_share = waits_for_plain_share(&cluster, id);
    let mut advice = run_blocking(move || Ok::<Advice, ApiError>(advise(fork, id, &query))).await?;
    if advice.range.as_ref().is_some_and(|range| range.follows_stated_time) {
        notes.push(STATED_TIMES.to_owned());
    }
    if waits_with_optional_gpu(&cluster, id) {
        notes.push(OPTIONAL_GPU.to_owned());
    }
    if has_share {
        // A smaller share does not help a run that waits for its earliest start time or for a booking.
        let is_by_calendar =
            |reason: &Blocker| matches!(reason, Blocker::Deferred { .. } | Blocker::Booked { .. });
        notes.extend((!advice.reasons.iter().any(is_by_calendar)).then(|| PLAIN_SHARE.to_owned()));
        advice.suggestions.retain(|suggestion| !suggestion.changes.iter().any(only_overbooks));
    }
    let workspace = scope.name();
    if let Some((bound, price)) = find_serverless_price(&cluster, id) {
        drop_dear_pools(&mut advice, &cluster, &workspace, bound, price);
    }
    let audience = Audience::new(&cluster, caller.user(), &workspace, cluster.owner(id));
    let advice = view_with_actions(&advice, &audience, &|change| {
        cluster.run(id).map(|run| change.actions(&cluster, run, true)).unwrap_or_default()
    });
    Ok(HttpResponse::Ok().json(Explanation { name, state, summary, held_up_by, notes, advice }))
}

fn advise(fork: Fork, run: RunId, query: &ExplainQuery) -> Advice {
    if query.reasons_only {
        Advice { reasons: forecast::reasons(&mut IndexedFork::around(fork, run), run), ..Advice::default() }
    } else {
        forecast::explain(fork, run)
    }
}

/// Returns the bound of a serverless run, and the price of the VM that it waits for.
fn find_serverless_price(state: &State, id: RunId) -> Option<(PriceBound, u64)> {
    let settings = state.settings(id).filter(|settings| !settings.offers.is_empty())?;
    Some((settings.price_bound, state.pool(state.run(id)?.pool)?.settings.size.hourly_price_micros))
}

fn waits_for_plain_share(state: &State, run: RunId) -> bool {
    let Some(run) = state.run(run).filter(|run| run.elements.counts().waiting > 0) else { return false };
    let Need::Part(part) = run.need else { return false };
    state.pool(run.pool).is_some_and(|pool| pool.is_this_machine() && is_plain_share(&part, pool.capacity()))
}

fn waits_with_optional_gpu(state: &State, id: RunId) -> bool {
    let has_gpu = |run: &Run| matches!(run.need, Need::Part(part) if part.gpu_milli > 0);
    state.has_optional_gpu(id) && state.run(id).is_some_and(|run| run.startable() > 0 && has_gpu(run))
}

/// Returns `true` if the suggested `change` would only overbook the server's machine. What four plain shares leave over
/// is too little for any program, and a serverless pool may be the same machine again.
fn only_overbooks(change: &Change) -> bool {
    let Change::Instead(instead) = change else { return false };
    instead.need.is_some() || instead.pool.as_ref().is_some_and(|pool| pool.starts_with(SERVERLESS))
}

/// Returns a fork for forecasts, with typical boot times for pools in which no node has booted yet.
pub(crate) fn forecast_fork(core: &Core) -> Fork {
    Fork::of(core).with_boot_times(tidegate_controller::typical_boot_time)
}

pub(crate) fn view(advice: &Advice, audience: &Audience<'_>) -> AdviceView {
    view_with_actions(advice, audience, &|_| Vec::new())
}

fn view_with_actions(
    advice: &Advice,
    audience: &Audience<'_>,
    list_actions: &dyn Fn(&Change) -> Vec<UserAction>,
) -> AdviceView {
    let reason = |blocked: &Blocker| Reason {
        text: audience.describe(blocked),
        hint: audience.adapt_hint(blocked).map(|hint| hint.text),
        // Send the action whatever the caller's role. The portal disables the button itself.
        action: blocked.hint().and_then(|hint| hint.action).map(|action| json!(action)),
        details: json!(blocked),
    };
    let suggestion = |suggestion: &Suggestion| SuggestionView {
        text: suggestion.text.clone(),
        commands: suggestion.commands.clone(),
        starts_in_ms: suggestion.starts_in_ms,
        stops: suggestion.stops.clone(),
        delays: suggestion.delays.clone(),
        changes: suggestion.changes.iter().map(|change| json!(change)).collect(),
        actions: suggestion.changes.iter().flat_map(list_actions).map(|action| json!(action)).collect(),
    };
    let range = advice.range.as_ref();
    AdviceView {
        reasons: advice.reasons.iter().map(reason).collect(),
        position: advice.position.as_ref().map(|position| PositionView {
            pool: position.pool.clone(),
            ahead: position.ahead,
            waiting: position.waiting,
        }),
        estimate: advice.estimate.map(|estimate| EstimateView {
            text: advice.start().unwrap_or_default(),
            p50_ms: estimate.p50_ms,
            p90_ms: estimate.p90_ms,
            earliest_ms: range.map(|range| range.earliest_ms),
            latest_ms: range.and_then(|range| range.latest_ms),
            depends_on: range.map(|range| range.depends_on.clone()).unwrap_or_default(),
            unsure: estimate.unsure.map(|unsure| json!(unsure)),
        }),
        suggestions: audience.adapt_suggestions(advice).iter().map(suggestion).collect(),
    }
}

fn summary(state: RunState, run: &Run) -> String {
    let counts = run.elements.counts();
    let name = &run.name;
    match (state, run.elements.count()) {
        (RunState::Queued, 1) => format!("{name} is queued"),
        (RunState::Running, 1) if !run.has_pool() && run.elements.is_held() => {
            format!("{name} starts nothing more")
        }
        (state, 1) => format!("{name} does not wait: it is {state}"),
        (_, count) if counts.waiting > 0 => {
            format!("{} of {count} elements of {name} queued, {} on nodes", counts.waiting, counts.placed)
        }
        (state, count) => format!("no element of {name} waits ({count} elements): it is {state}"),
    }
}
