//! What the token of a run may do beside MLflow's API: submit children of that run, and follow, cancel and retry them.
//!
//! The token of a batch script also serves Slurm's commands. It lists the runs, machines and policy of its workspace, submits
//! independent batch scripts, and cancels, holds and limits the batch scripts of its owner.
//!
//! The token of a session also checks out its home, and submits independent runs. The handlers refuse other runs.

use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::{ApiError, ApiResult, internal, unauthorized};
use crate::routes::runs::independent::find_session;
use crate::routes::table::Route;
use serde_json::Value;
use tidegate_scheduler::Core;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::ids::RunId;

/// The routes that only the token of a batch script may call.
const FOR_BATCH_SCRIPTS: [(&str, &str); 18] = [
    ("GET", "/api/v1/teams"),
    ("GET", "/api/v1/bookings"),
    ("GET", "/api/v1/shares"),
    ("GET", "/api/v1/run-quotas"),
    ("GET", "/api/v1/usage"),
    ("GET", "/api/v1/gpus"),
    ("GET", "/api/v1/runs"),
    ("GET", "/api/v1/runs:records"),
    ("GET", "/api/v1/pools"),
    ("GET", "/api/v1/pools/{name}"),
    ("GET", "/api/v1/nodes"),
    ("GET", "/api/v1/whoami"),
    ("POST", "/api/v1/runs:dry-run"),
    ("POST", "/api/v1/shells"),
    ("POST", "/api/v1/pools/{name}/directory-check"),
    ("POST", "/api/v1/runs/{name}/hold"),
    ("POST", "/api/v1/runs/{name}/release"),
    ("POST", "/api/v1/runs/{name}/set"),
];

/// Whether the token of some run may call this route. It is valid in the run's workspace alone.
pub(crate) fn may_call(route: &Route) -> bool {
    is_for_every_run(route) || FOR_BATCH_SCRIPTS.contains(&(route.method.as_str(), route.template.as_str()))
}

/// Refuses the token of a run that is no batch script, if the route needs that of one.
pub(crate) async fn check_route(app: &App, caller: Option<&Caller>, route: &Route) -> ApiResult<()> {
    let Some(caller) = caller.filter(|caller| caller.attempt().is_some()) else { return Ok(()) };
    let is_allowed =
        route.is_of_mlflow() || is_for_every_run(route) || is_called_by_script(app, caller).await?;
    if is_allowed { Ok(()) } else { Err(refusal()) }
}

fn is_for_every_run(route: &Route) -> bool {
    let path = route.template.strip_prefix("/api/v1").unwrap_or(&route.template);
    match route.method.as_str() {
        "GET" if path.starts_with("/runs/{name}") => !path.ends_with("/exec"),
        "GET" => path.starts_with("/components/") || ["/blobs/{digest}", "/readyz"].contains(&path),
        "POST" if ["/runs/{name}/cancel", "/runs/{name}/retry", "/runs/{name}/lend"].contains(&path) => true,
        "POST" if ["/home:checkout", "/job-numbers", "/runs:independent", "/values:seal"].contains(&path) => {
            true
        }
        "POST" => {
            ["/runs", "/blobs:missing", "/blobs:read", "/blobs/{digest}/upload", "/folders"].contains(&path)
        }
        "PUT" => path == "/blobs/{digest}",
        _ => false,
    }
}

pub(crate) fn refusal() -> ApiError {
    unauthorized(
        "the token of a run is valid only for MLflow's API, and to submit, follow and cancel the run's children; for all else \
         set TIDEGATE_SERVER and TIDEGATE_TOKEN",
    )
}

/// Fails if `caller` uses the token of a run and `named` is not a descendant of that run. With `is_parent`, `named` may
/// also be the run itself.
pub(crate) async fn check_below(
    app: &App,
    caller: &Caller,
    workspace: &str,
    named: Option<&str>,
    is_parent: bool,
) -> ApiResult<()> {
    let Some(fence) = caller.attempt() else { return Ok(()) };
    let workspace = workspace.to_owned();
    let named = named.unwrap_or_default().to_owned();
    let look = move |core: &Core| {
        let state = core.state();
        let own = state.attempt(fence)?.slot.run;
        let named = state.find_run(&workspace, &named)?.0;
        Some((is_parent && named == own) || state.trees().ancestors(named).any(|run| run == own))
    };
    match app.read(look).await? {
        Some(true) => Ok(()),
        _ if is_parent => Err(unauthorized(
            "the token of a run submits only children of that run; add `--set parent_job_name=$TIDEGATE_RUN`",
        )),
        _ => Err(refusal()),
    }
}

/// Refuses a job from the token of a run, unless it is a child of that run, or both are batch scripts.
pub(crate) async fn check_submission(
    app: &App,
    caller: &Caller,
    workspace: &str,
    job: &Value,
) -> ApiResult<()> {
    let parent = job["parent_job_name"].as_str();
    if parent.is_none() && is_script(job) && is_called_by_script(app, caller).await? {
        return Ok(());
    }
    if parent.is_none() && find_session(app, caller).await?.is_some() {
        return Err(unauthorized(
            "in a session, add `--independent` for a run that outlives the session, or `--set parent_job_name=$TIDEGATE_RUN` \
             for one that ends with it",
        ));
    }
    check_below(app, caller, workspace, parent, true).await
}

/// Refuses the token of a run, unless the named run is below it, or both are batch scripts of one owner. An operator's script
/// therefore cannot change the runs of others.
pub(crate) async fn check_control(app: &App, caller: &Caller, workspace: &str, name: &str) -> ApiResult<()> {
    let Err(refused) = check_below(app, caller, workspace, Some(name), false).await else { return Ok(()) };
    if !is_called_by_script(app, caller).await? {
        return Err(refused);
    }
    let (workspace, name, user) = (workspace.to_owned(), name.to_owned(), caller.user().to_owned());
    let find_own = move |core: &Core| {
        let (run, _) = core.state().find_run(&workspace, &name)?;
        principal::covers(&user, core.state().owner(run)).then_some(run)
    };
    match app.read(find_own).await? {
        Some(run) if is_script_run(app, run).await? => Ok(()),
        _ => Err(unauthorized(
            "the token of a batch script changes only its children and its owner's batch scripts; for other runs set \
             TIDEGATE_SERVER and TIDEGATE_TOKEN",
        )),
    }
}

async fn is_called_by_script(app: &App, caller: &Caller) -> ApiResult<bool> {
    let Some(fence) = caller.attempt() else { return Ok(false) };
    match app.read(move |core| core.state().attempt(fence).map(|attempt| attempt.slot.run)).await? {
        Some(run) => is_script_run(app, run).await,
        None => Ok(false),
    }
}

async fn is_script_run(app: &App, run: RunId) -> ApiResult<bool> {
    let (_, body) = history_view::run(app, run).await?;
    Ok(is_script(&serde_json::from_slice(&body).map_err(internal)?))
}

fn is_script(job: &Value) -> bool {
    job["tidegate"]["slurm"].is_object()
}
