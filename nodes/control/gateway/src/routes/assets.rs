//! Lists, shows, adds and deletes versions of assets. The handlers are written once, and each kind has its own routes to them.

pub(crate) mod batch;
mod components;
pub(crate) mod data;
mod datastores;
mod document;
pub(crate) mod endpoints;
mod environments;
mod kind;
pub(crate) mod models;
mod route;
pub(crate) mod schedules;
pub(crate) mod webhooks;

pub(super) use route::routes;

use super::parameters::WorkspaceQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, internal};
use actix_web::{HttpResponse, web};
use kind::{AssetCall, KindHandler, NewLabels, PreparedPut};
use serde_json::Value;
use tidegate_admission::SubmitPurpose;
use tidegate_admission::model::{self, ALIAS, DESCRIPTION, STAGES, TAG, labels_below};
use tidegate_api::{AssetPut, AssetView, Page, PutEffect, PutPreview, Timestamp};
use tidegate_reconcile::assets::{command, owners, to_added_version};
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand};
use tidegate_scheduler::state::assets::{Asset, AssetVersion, Assets};
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::ModelChoice;

async fn list(
    app: web::Data<App>,
    web::ThinData(handler): web::ThinData<&'static dyn KindHandler>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let kind = handler.kind();
    let workspace = scope.name();
    await_outputs(&app, kind, &workspace).await?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let mut views = Vec::new();
    for (name, asset) in assets.of_kind(&workspace, kind) {
        let key = AssetKey::new(&workspace, kind, name);
        views.extend(asset.versions().iter().map(|version| view(handler, &assets, &key, asset, version)));
    }
    views.retain(|view| view.latest || handler.lists_earlier_versions());
    if let Some(built_in) = handler.built_in(&workspace)
        && !views.iter().any(|view| view.name == built_in.name)
    {
        views.push(built_in);
    }
    Ok(HttpResponse::Ok().json(Page::whole(views)))
}

async fn show(
    app: web::Data<App>,
    web::ThinData(handler): web::ThinData<&'static dyn KindHandler>,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    let asset = AssetKey::new(&scope.name(), handler.kind(), &name);
    await_outputs(&app, asset.kind, &asset.workspace).await?;
    let built_in = handler.built_in(&asset.workspace).filter(|built_in| built_in.name == name);
    let found = app.read(move |core| find(handler, core.state(), &asset, &version)).await?;
    Ok(HttpResponse::Ok().json(found.or_else(|problem| built_in.ok_or(problem))?))
}

/// Waits until the outputs of completed runs in `workspace` are published, if assets of `kind` can be run outputs. A
/// user who has seen a run complete then finds the versions that its outputs become.
pub(super) async fn await_outputs(app: &App, kind: AssetKind, workspace: &str) -> ApiResult<()> {
    if kind.properties().is_run_output && app.controller.check_history().is_ok() {
        app.admission.await_published(workspace).await?;
    }
    Ok(())
}

async fn put(
    app: web::Data<App>,
    web::ThinData(handler): web::ThinData<&'static dyn KindHandler>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<AssetPut>,
) -> ApiResult {
    let asset = AssetKey::new(&scope.name(), handler.kind(), &name);
    let (version, is_new) = add_version(&app, handler, &caller, key, &asset, wanted.into_inner().0).await?;
    let found = app.read(move |core| find(handler, core.state(), &asset, &version)).await??;
    let mut response = if is_new { HttpResponse::Created() } else { HttpResponse::Ok() };
    Ok(response.json(found))
}

/// Checks and stores a version of `asset`. Returns the version, and whether it counts as created.
async fn add_version(
    app: &App,
    handler: &'static dyn KindHandler,
    caller: &Caller,
    key: IdempotencyKey,
    asset: &AssetKey,
    wanted: AssetPut,
) -> ApiResult<(String, bool)> {
    let call = AssetCall { app, caller, asset };
    let (put, prepared) = admit(handler, call, wanted, SubmitPurpose::Run).await?;
    let (version, known) = to_added_version(app.execute(caller, key, put).await?)?;
    if let Some(relabel) = label_command(call, &version, prepared.labels).await? {
        owners::permit(app, caller, &relabel.key, &relabel.change).await?;
        app.execute(caller, key.part(1), command(relabel.key, relabel.change)).await?;
    }
    if asset.kind.properties().keeps_one_version {
        keep_only_latest(app, asset).await?;
    }
    handler.after_put(call, key).await?;
    Ok((version, !known && !prepared.is_update))
}

async fn dry_run(
    app: web::Data<App>,
    web::ThinData(handler): web::ThinData<&'static dyn KindHandler>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<AssetPut>,
) -> ApiResult {
    let asset = AssetKey::new(&scope.name(), handler.kind(), &name);
    let call = AssetCall { app: &app, caller: &caller, asset: &asset };
    let (put, prepared) = admit(handler, call, wanted.into_inner().0, SubmitPurpose::DryRun).await?;
    let trial = app.try_out(&caller, put).await?;
    let (version, known) = to_added_version(trial.outcome)?;
    let exists = trial.before.assets().find(&asset).is_some();
    let replaces = prepared.is_update || (exists && asset.kind.properties().keeps_one_version);
    let effect = if !known && !replaces {
        PutEffect::Created
    } else if !known || label_command(call, &version, prepared.labels).await?.is_some() {
        PutEffect::Changed
    } else {
        PutEffect::Unchanged
    };
    Ok(HttpResponse::Ok().json(PutPreview { effect, version: Some(version) }))
}

async fn delete(
    app: web::Data<App>,
    web::ThinData(handler): web::ThinData<&'static dyn KindHandler>,
    caller: Caller,
    key: IdempotencyKey,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    let asset = AssetKey::new(&scope.name(), handler.kind(), &name);
    handler.check_deletable(&asset)?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let is_missing_version = assets
        .find(&asset)
        .is_some_and(|stored| stored.versions().iter().all(|known| known.version != version));
    let change = AssetChange::Delete { version: Some(version) };
    owners::permit(&app, &caller, &asset, &change).await?;
    // Skip the hook if the core will refuse the deletion. Still send the command, because this may be a retried
    // request.
    if !is_missing_version {
        handler.before_delete(AssetCall { app: &app, caller: &caller, asset: &asset }, key).await?;
    }
    app.execute(&caller, key, command(asset, change)).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Prepares and checks a new version, and returns the command that adds it.
async fn admit(
    handler: &dyn KindHandler,
    call: AssetCall<'_>,
    mut wanted: AssetPut,
    purpose: SubmitPurpose,
) -> ApiResult<(ClientCommand, PreparedPut)> {
    let prepared = handler.prepare(call, &mut wanted, purpose).await?;
    let check = |definition: &Value| handler.check(definition);
    let change = call.app.admission.admit_asset(call.caller.user(), &check, wanted, purpose).await?;
    Ok((command(call.asset.clone(), change), prepared))
}

/// Returns the command that sets the labels of a `PUT`, or `None` if there is nothing to change.
async fn label_command(
    call: AssetCall<'_>,
    version: &str,
    labels: NewLabels,
) -> ApiResult<Option<AssetCommand>> {
    match labels {
        NewLabels::None => Ok(None),
        NewLabels::OfAsset(_, labels) if labels.is_empty() => Ok(None),
        NewLabels::OfAsset(key, labels) => {
            Ok(Some(AssetCommand::new(key, AssetChange::Label { version: None, labels })))
        }
        NewLabels::OfVersion(labels) => {
            let assets = call.app.read(|core| core.state().assets().clone()).await?;
            let (_, stored) = locate(&assets, call.asset, version)?;
            let differs = labels.iter().any(|(key, value)| stored.labels.get(key) != value.as_ref());
            let change = AssetChange::Label { version: Some(version.to_owned()), labels };
            Ok(differs.then(|| AssetCommand::new(call.asset.clone(), change)))
        }
    }
}

async fn keep_only_latest(app: &App, key: &AssetKey) -> ApiResult<()> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let Some(asset) = assets.find(key) else { return Ok(()) };
    delete_earlier(app, key, asset, None).await
}

/// Deletes the versions before the latest, except `kept`, which frees their content.
async fn delete_earlier(app: &App, key: &AssetKey, asset: &Asset, kept: Option<&str>) -> ApiResult<()> {
    let earlier = asset.versions().iter().rev().skip(1).map(|earlier| earlier.version.as_str());
    for version in earlier.filter(|version| Some(*version) != kept) {
        let change = AssetChange::Delete { version: Some(version.to_owned()) };
        match app.controller.execute_on_leader(None, command(key.clone(), change)).await {
            Ok(_) | Err(Refusal::UnknownAsset { .. }) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(())
}

/// Looks up the asset `key` and its `version`, which may be a version name, an alias or `latest`.
pub(super) fn locate<'a>(
    assets: &'a Assets,
    key: &AssetKey,
    version: &str,
) -> ApiResult<(&'a Asset, &'a AssetVersion)> {
    let found = assets.find(key).and_then(|asset| {
        let by_alias = || model::choose(asset, &ModelChoice::Alias(version.to_owned()));
        Some((asset, asset.version(version).or_else(by_alias)?))
    });
    found.ok_or_else(|| Refusal::unknown_asset(key, (version != LATEST).then_some(version)).into())
}

fn find(
    handler: &dyn KindHandler,
    state: &State,
    key: &AssetKey,
    version: &str,
) -> Result<AssetView, ApiError> {
    let (asset, found) = locate(state.assets(), key, version)?;
    Ok(AssetView {
        definition: Some(redact_definition(found)?),
        tags: labels_below(&found.labels, TAG)
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
        description: found.labels.get(DESCRIPTION).cloned(),
        ..view(handler, state.assets(), key, asset, found)
    })
}

fn view(
    handler: &dyn KindHandler,
    assets: &Assets,
    key: &AssetKey,
    asset: &Asset,
    version: &AssetVersion,
) -> AssetView {
    let mut view = AssetView {
        name: key.name.clone(),
        version: version.version.clone(),
        workspace: key.workspace.clone(),
        latest: asset.version(LATEST).is_some_and(|latest| latest.version == version.version),
        added_at: Timestamp::of(version.added),
        aliases: labels_below(&version.labels, ALIAS).map(|(alias, _)| alias.to_owned()).collect(),
        stage: Some(model::stage(version)).filter(|stage| *stage != STAGES[0]).map(str::to_owned),
        author: version.author(key.kind).map(str::to_owned),
        owner: assets.owner(key).map(str::to_owned),
        ..AssetView::default()
    };
    handler.complete_view(&mut view, version);
    view
}

/// Returns the definition of `version` with the passwords in its URLs hidden.
pub(super) fn redact_definition(version: &AssetVersion) -> ApiResult<Value> {
    let mut definition = serde_json::from_slice(&version.definition).map_err(internal)?;
    tidegate_spec::hide_passwords_in(&mut definition);
    Ok(definition)
}
