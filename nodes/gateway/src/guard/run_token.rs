//! What the token of a run may do beside MLflow's API: submit children of that run, and follow, cancel and retry them.

use crate::app::App;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult, unauthorized};
use crate::routes::table::Route;
use tidegate_scheduler::Core;

/// Whether the token may call this route. It is valid in the run's workspace alone.
pub(crate) fn may_call(route: &Route) -> bool {
    let path = route.template.strip_prefix("/api/v1").unwrap_or(&route.template);
    match route.method.as_str() {
        "GET" if path.starts_with("/runs/{name}") => !path.ends_with("/exec"),
        "GET" => path.starts_with("/components/") || ["/blobs/{digest}", "/readyz"].contains(&path),
        "POST" if ["/runs/{name}/cancel", "/runs/{name}/retry", "/runs/{name}/lend"].contains(&path) => true,
        "POST" => ["/runs", "/blobs:missing", "/blobs/{digest}/upload", "/folders"].contains(&path),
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

/// Refuses the token of a run, unless `named` is below that run. With `is_parent`, it may also be the run itself.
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
