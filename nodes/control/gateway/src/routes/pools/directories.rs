//! Checks whether the machines of a pool share a directory with the caller.

use crate::app::App;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, post, web};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::{Refusal, State};
use tidegate_wire::bulk::{BulkRequest, MARKER_PREFIX, MAX_MARKER_BYTES};
use utoipa::IntoParams;

/// How many machines are asked at once. The first that lacks the directory ends the check.
const AT_ONCE: usize = 32;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct MarkerQuery {
    /// The absolute path of a file that the caller has just created. Its name is `.tidegate-marker-` and a random word.
    marker: String,
}

/// Checks that every machine of a pool has a directory of the caller, and that the caller's runs can write there.
///
/// `tidegate sbatch` then lets a script work in that directory. Otherwise the answer is 409, of the type `not-shared`.
#[utoipa::path(operation_id = "check_pool_directory", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), MarkerQuery, WorkspaceQuery), responses(
    (status = 204, description = "All machines see the marker."),
))]
#[post("/api/v1/pools/{name}/directory-check")]
pub(crate) async fn check(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    query: web::Query<MarkerQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let marker = query.into_inner().marker;
    let is_marker = marker.rsplit_once('/').is_some_and(|(_, file)| file.starts_with(MARKER_PREFIX));
    if !is_marker || !marker.starts_with('/') || marker.len() > MAX_MARKER_BYTES {
        let detail =
            format!("`marker` must be the absolute path of a file whose name begins with {MARKER_PREFIX}");
        return Err(bad_request(detail).at("marker"));
    }

    let (workspace, pool, user) = (scope.name(), name.into_inner(), caller.user().to_owned());
    let (machines, request) = app
        .read(move |core| {
            (list_machines(core.state(), &workspace, pool), build_request(core.state(), &user, marker))
        })
        .await?;
    let machines = machines?;
    let refuse =
        |detail: String| ApiError::new(409, "not-shared", "The directory is not known to be shared", detail);
    let request = request.ok_or_else(|| refuse("you get a Unix id only with your first run".to_owned()))?;
    if machines.is_empty() {
        return Err(refuse("no machine has joined it".to_owned()));
    }

    let (controller, request) = (&app.controller, &request);
    let answers = stream::iter(machines).map(|(node, machine)| async move {
        controller.check_marker(node, request).await.map_err(|why| format!("on machine {machine}, {why}"))
    });
    answers.buffer_unordered(AT_ONCE).try_collect::<()>().await.map_err(refuse)?;
    Ok(HttpResponse::NoContent().finish())
}

fn list_machines(state: &State, workspace: &str, name: String) -> Result<Vec<(NodeId, String)>, Refusal> {
    let found = state.workspace(workspace).and_then(|id| state.find_pool(id, &name));
    let (pool, _) = found.ok_or(Refusal::UnknownPool(name))?;
    let is_in_pool =
        |id: NodeId| state.is_own_machine(id) && state.node(id).is_some_and(|node| node.pool == pool);
    let machines = state.machines().nodes().filter(|(id, machine)| is_in_pool(*id) && !machine.is_revoked);
    Ok(machines.map(|(id, machine)| (id, machine.name.to_string())).collect())
}

/// Returns `None` if the user's runs are confined under an id that is not chosen yet.
fn build_request(state: &State, user: &str, marker: String) -> Option<BulkRequest> {
    let unix_user = state.users().unix_user(user).map(str::to_owned);
    let tenant = state.find_tenant(user);
    let is_known = unix_user.is_some() || tenant.is_some() || !state.confines(user);
    is_known.then_some(BulkRequest::CheckMarker { marker, unix_user, tenant })
}
