//! Lists, shows, adds and deletes versions of assets. The handlers are written once, and each kind has its own routes to them.

mod document;
mod route;
pub(crate) mod webhooks;

pub(super) use route::routes;

use super::parameters::WorkspaceQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, internal};
use actix_web::{HttpResponse, web};
use tidegate_admission::{AdmittedKind, SubmitPurpose};
use tidegate_api::{AssetPut, AssetView, Page, PutEffect, PutPreview, Timestamp};
use tidegate_scheduler::asset::{AssetKey, LATEST};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand};
use tidegate_scheduler::state::assets::{Asset, AssetVersion};
use tidegate_scheduler::{Outcome, Refusal, State};

async fn list(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (workspace, assets) = (scope.name(), app.read(|core| core.state().assets().clone()).await?);
    let mut views = Vec::new();
    for (name, asset) in assets.of_kind(&workspace, kind.rules) {
        views.extend(asset.versions().iter().map(|version| view(&workspace, name, asset, version)));
    }
    Ok(HttpResponse::Ok().json(Page::whole(views)))
}

async fn show(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    let asset = AssetKey::new(&scope.name(), kind.rules, &name);
    Ok(HttpResponse::Ok().json(app.read(move |core| find(core.state(), &asset, &version)).await??))
}

async fn put(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<AssetPut>,
) -> ApiResult {
    let asset = AssetKey::new(&scope.name(), kind.rules, &name);
    let change =
        app.admission.admit_asset(caller.user(), &kind, wanted.into_inner().0, SubmitPurpose::Run).await?;
    let (version, known) = added(app.ask(&caller, key, command(asset.clone(), change)).await?)?;
    let found = app.read(move |core| find(core.state(), &asset, &version)).await??;
    let mut response = if known { HttpResponse::Ok() } else { HttpResponse::Created() };
    Ok(response.json(found))
}

async fn dry_run(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<AssetPut>,
) -> ApiResult {
    let asset = AssetKey::new(&scope.name(), kind.rules, &name);
    let change =
        app.admission.admit_asset(caller.user(), &kind, wanted.into_inner().0, SubmitPurpose::DryRun).await?;
    let (version, known) = added(app.try_out(&caller, command(asset, change)).await?.outcome)?;
    let effect = if known { PutEffect::Unchanged } else { PutEffect::Created };
    Ok(HttpResponse::Ok().json(PutPreview { effect, version: Some(version) }))
}

async fn delete(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    caller: Caller,
    key: IdempotencyKey,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    let asset = AssetKey::new(&scope.name(), kind.rules, &name);
    app.ask(&caller, key, command(asset, AssetChange::Delete { version: Some(version) })).await?;
    Ok(HttpResponse::NoContent().finish())
}

fn command(asset: AssetKey, change: AssetChange) -> ClientCommand {
    ClientCommand::Asset(Box::new(AssetCommand::new(asset, change)))
}

/// The version that has the definition, and whether it existed.
fn added(outcome: Outcome) -> ApiResult<(String, bool)> {
    match outcome {
        Outcome::Asset { version, known } | Outcome::Environment { version, known } => Ok((version, known)),
        _ => Err(internal("the core gave no version")),
    }
}

fn find(state: &State, key: &AssetKey, version: &str) -> Result<AssetView, ApiError> {
    let asset = state.assets().find(key);
    let Some((asset, found)) = asset.and_then(|asset| Some((asset, asset.version(version)?))) else {
        return Err(Refusal::unknown_asset(key, (version != LATEST).then_some(version)).into());
    };
    let mut definition = serde_json::from_slice(&found.definition).map_err(internal)?;
    tidegate_spec::hide_passwords_in(&mut definition);
    Ok(AssetView { definition: Some(definition), ..view(&key.workspace, &key.name, asset, found) })
}

fn view(workspace: &str, name: &str, asset: &Asset, version: &AssetVersion) -> AssetView {
    AssetView {
        name: name.to_owned(),
        version: version.version.clone(),
        workspace: workspace.to_owned(),
        latest: asset.version(LATEST).is_some_and(|latest| latest.version == version.version),
        added_at: Timestamp::of(version.added),
        definition: None,
    }
}
