//! Exports the policy of a cluster, and applies one.

mod commands;
mod owners;
mod rehearsal;

use super::bookings::{BookingZoneQuery, apply_now};
use super::run_quotas::fork_with_time;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::{WorkspaceQuery, WorkspacesQuery};
use actix_web::{HttpResponse, get, post, put, web};
use commands::PolicyRequest;
use rehearsal::PolicyRehearsal;
use tidegate_api::{Page, PolicyApplied, PolicyItem, PolicyPut};
use tidegate_reconcile::policy::objects::{PolicyObject, list_objects};
use tidegate_reconcile::policy::report;
use tidegate_spec::hide_passwords_in;

/// Lists the users, roles, teams, quotas, pools and bookings of the cluster or of one workspace, without secrets.
#[utoipa::path(operation_id = "export_policy", tag = "quota", params(WorkspacesQuery), responses(
    (status = 200, description = "The items of the policy that the caller may see.", body = Page<PolicyItem>),
))]
#[get("/api/v1/policy")]
pub(crate) async fn export(
    app: web::Data<App>,
    caller: Caller,
    scope: web::Query<WorkspacesQuery>,
) -> ApiResult {
    let ((mut state, now), only) = (app.read(fork_with_time).await?, scope.into_inner().workspace);
    let items = run_blocking(move || {
        apply_now(&mut state, now, None, None)?;
        let mut items = Vec::new();
        for object in list_objects(&state) {
            let (kind, workspace, name) = object.identify();
            if (only.is_none() || only == workspace)
                && object.check_visible(&state, caller.user()).is_ok()
                && let Some(mut keys) = object.describe(&state)?
            {
                hide_passwords_in(&mut keys);
                items.push(PolicyItem { kind, workspace, name, keys });
            }
        }
        ApiResult::Ok(items)
    });
    Ok(HttpResponse::Ok().json(Page::whole(items.await?)))
}

/// Applies a policy. All items are checked before anything changes.
///
/// Each change needs the role that its own route needs. A refusal has the `key` of its item, such as `items[3]`.
#[utoipa::path(operation_id = "put_policy", tag = "quota", params(BookingZoneQuery, WorkspaceQuery), request_body = PolicyPut, responses(
    (status = 200, description = "What has changed.", body = PolicyApplied),
))]
#[put("/api/v1/policy")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    _key: IdempotencyKey,
    zone: web::Query<BookingZoneQuery>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<PolicyPut>,
) -> ApiResult {
    let (policy, zone) = (wanted.into_inner().0, zone.find_zone()?);
    let request = PolicyRequest {
        app: &app,
        caller: &caller,
        is_dry_run: false,
        workspace: scope.name(),
        zone,
        policy,
    };
    let plan = Box::pin(PolicyRehearsal::run(&request)).await?;
    // The commands need no idempotency keys, because a repeated request plans only what is still missing.
    for step in &plan.steps {
        for command in &step.commands {
            let command = command.clone().requested_by(caller.requester());
            app.controller.execute_on_leader(None, command).await.map_err(|refusal| {
                let mut error = ApiError::from(refusal);
                error.0.detail += "; the policy may be applied in part, so apply it again";
                error
            })?;
        }
        if let PolicyObject::Workspace(name) = &step.object {
            tidegate_reconcile::storage::update(&app, name).await?;
        }
    }
    let user = caller.user().to_owned();
    Ok(HttpResponse::Ok().json(run_blocking(move || report::summarize(&plan, &user)).await?))
}

/// Compares a policy with the cluster key by key, and lists what would follow from it. Changes nothing.
#[utoipa::path(operation_id = "dry_run_policy", tag = "quota", params(BookingZoneQuery, WorkspaceQuery), request_body = PolicyPut, responses(
    (status = 200, description = "What would change.", body = PolicyApplied),
))]
#[post("/api/v1/policy/dry-run")]
pub(crate) async fn dry_run(
    app: web::Data<App>,
    caller: Caller,
    zone: web::Query<BookingZoneQuery>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<PolicyPut>,
) -> ApiResult {
    let (policy, zone) = (wanted.into_inner().0, zone.find_zone()?);
    let request =
        PolicyRequest { app: &app, caller: &caller, is_dry_run: true, workspace: scope.name(), zone, policy };
    let plan = Box::pin(PolicyRehearsal::run(&request)).await?;
    let (limits, user) = (app.read(|core| core.limits().clone()).await?, caller.user().to_owned());
    Ok(HttpResponse::Ok().json(run_blocking(move || report::preview(&plan, &limits, &user)).await?))
}
