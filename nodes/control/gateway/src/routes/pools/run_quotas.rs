//! Lists and sets quota on the resources that runs hold.

use super::gpu_models::list_sizes_with;
use super::quotas::allowance_from;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::{WorkspaceQuery, WorkspacesQuery};
use actix_web::{HttpResponse, get, put, web};
use tidegate_api::{Page, RunQuotaPut, RunQuotaView, parse_quota_unit};
use tidegate_reconcile::capacity::quota_warnings;
use tidegate_reconcile::capacity::run_quotas::{view, view_unused};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::{Core, State};

/// Lists the quotas on the resources that runs hold, with their usage.
///
/// There is also an item for each user who holds resources under an `each_user` quota.
#[utoipa::path(operation_id = "list_run_quotas", tag = "quota", params(WorkspacesQuery), responses(
    (status = 200, description = "All quotas on the resources that runs hold.", body = Page<RunQuotaView>),
))]
#[get("/api/v1/run-quotas")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspacesQuery>) -> ApiResult {
    Ok(HttpResponse::Ok().json(Page::whole(load_views(&app, scope.into_inner().workspace).await?)))
}

/// Returns the quotas of the workspace `only`, or of all workspaces.
pub(crate) async fn load_views(app: &App, only: Option<String>) -> ApiResult<Vec<RunQuotaView>> {
    let (state, now) = app.read(fork_with_time).await?;
    let mut accounts = state.list_occupied_accounts(now);
    // Exclude the accounts of the region `machines`, which `GET /quotas` lists.
    accounts.retain(|account| {
        (account.allowance.is_some() || account.limit.is_some() || account.spending.is_some())
            && !matches!(account.key.scope.pools, PoolSelector::Machines { .. })
            && (only.is_none() || only == account.key.scope.workspace)
    });
    Ok(accounts.iter().map(view).collect())
}

/// Sets or removes a quota on the resources that the runs of a workspace hold. Lowering a quota stops no run.
#[utoipa::path(operation_id = "put_run_quota", tag = "quota", params(WorkspaceQuery), request_body = RunQuotaPut, responses(
    (status = 200, description = "The quota after the change.", body = RunQuotaView),
))]
#[put("/api/v1/run-quotas")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<RunQuotaPut>,
) -> ApiResult {
    let mut change = parse_change(scope.name(), wanted.into_inner().0)?;
    let mut warnings = Vec::new();
    if let (QuotaUnit::GpusOfModel(model), Some(_)) = (&change.key.scope.unit, change.allowance) {
        (change.vm_sizes, warnings) = list_sizes_with(&app, model).await;
    }
    app.execute(&caller, key, ClientCommand::SetRunQuota(Box::new(change.clone()))).await?;
    let (state, now) = app.read(fork_with_time).await?;
    let response = run_blocking(move || {
        state.normalize_key(&mut change.key);
        let accounts = state.list_occupied_accounts(now);
        warnings.extend(quota_warnings::list_warnings(&state, &change, &accounts));
        let account = accounts.iter().find(|account| account.key == change.key);
        ApiResult::Ok(RunQuotaView { warnings, ..account.map_or_else(|| view_unused(&change.key), view) })
    });
    Ok(HttpResponse::Ok().json(response.await?))
}

/// Returns a fork of the state, and the current time. The state's own time does not advance between entries, but
/// budgets do.
pub(crate) fn fork_with_time(core: &Core) -> (State, Now) {
    (core.state().fork(), Now { time: core.cluster_now(), wall: tidegate_controller::wall() })
}

pub(super) fn parse_change(workspace: String, wanted: RunQuotaPut) -> ApiResult<RunQuotaChange> {
    let RunQuotaPut {
        unit,
        team,
        user,
        each_user,
        pool,
        class,
        partition,
        except_classes,
        except_partitions,
        limit,
        allowance,
    } = wanted;
    let refuse =
        |detail: &str, key: &str| ApiError::new(422, "bad-quota", "The quota is invalid", detail).at(key);
    let unit = parse_quota_unit(&unit).ok_or_else(|| {
        refuse(
            "the units are `gpus`, `gpus:MODEL`, `vcpus`, `memory`, `runs`, `queued` and `sessions`",
            "unit",
        )
    })?;
    let holder = match (team, user, each_user) {
        (None, None, false) => QuotaHolder::Everyone,
        (Some(team), None, false) => QuotaHolder::Team(team),
        (None, Some(user), false) => QuotaHolder::User(user),
        (None, None, true) => QuotaHolder::EachUser,
        _ => return Err(refuse("give only one of `team`, `user` and `each_user`", "user")),
    };
    if limit.is_some() && allowance.is_some() {
        return Err(refuse("use either `limit` or `allowance`, not both", "limit"));
    }
    let mut key = RunQuotaKey::new(workspace, unit, holder);
    key.scope.pools = pool.map_or(PoolSelector::All, PoolSelector::Named);
    key.scope.class = class;
    key.scope.partition = partition;
    key.scope.except_classes = except_classes.into_iter().collect();
    key.scope.except_partitions = except_partitions.into_iter().collect();
    let allowance = allowance.map(|allowance| allowance_from(allowance.into()));
    Ok(RunQuotaChange::new(key, limit.map(Allowance::capped).or(allowance)))
}
