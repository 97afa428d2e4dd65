//! Lists, shows, adds and deletes versions of assets. The handlers are written once, and each kind has its own routes to them.

pub(crate) mod batch;
pub(crate) mod data;
mod document;
pub(crate) mod endpoints;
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
use tidegate_admission::model::{self, ALIAS, DESCRIPTION, STAGES, TAG, labels_below};
use tidegate_admission::{AdmittedKind, SubmitPurpose};
use tidegate_api::{AssetPut, AssetView, Page, PutEffect, PutPreview, Timestamp};
use tidegate_reconcile::assets::models::{LabelChanges, complete as complete_model};
use tidegate_reconcile::assets::{added, command, owners};
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::state::assets::{Asset, AssetVersion, Assets};
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::{ModelChoice, OWN_DATASTORE};

async fn list(
    app: web::Data<App>,
    kind: web::ThinData<AdmittedKind>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    await_outputs(&app, kind.rules, &scope.name()).await?;
    let (workspace, assets) = (scope.name(), app.read(|core| core.state().assets().clone()).await?);
    let mut views = Vec::new();
    for (name, asset) in assets.of_kind(&workspace, kind.rules) {
        let key = AssetKey::new(&workspace, kind.rules, name);
        views.extend(asset.versions().iter().map(|version| view(&assets, &key, asset, version)));
    }
    if kind.rules == AssetKind::DATASTORE {
        views.retain(|view| view.latest);
        if !views.iter().any(|view| view.name == OWN_DATASTORE) {
            views.push(data::empty_own(&workspace));
        }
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
    await_outputs(&app, kind.rules, &asset.workspace).await?;
    match app.read(move |core| find(core.state(), &asset, &version)).await? {
        Err(_) if kind.rules == AssetKind::DATASTORE && name == OWN_DATASTORE => {
            Ok(HttpResponse::Ok().json(data::empty_own(&scope.name())))
        }
        found => Ok(HttpResponse::Ok().json(found?)),
    }
}

/// A user who has seen a run complete finds the versions that its outputs become.
pub(super) async fn await_outputs(app: &App, kind: AssetKind, workspace: &str) -> ApiResult<()> {
    if [AssetKind::DATA, AssetKind::DATASTORE, AssetKind::MODEL].contains(&kind)
        && app.controller.check_history().is_ok()
    {
        app.admission.await_published(workspace).await?;
    }
    Ok(())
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
    let mut wanted = wanted.into_inner().0;
    if endpoints::apply::is_served(asset.kind) {
        let (effect, version) =
            endpoints::apply::apply(&app, &caller, Some(key), (&kind, &asset), wanted).await?;
        let mut response =
            if effect == PutEffect::Created { HttpResponse::Created() } else { HttpResponse::Ok() };
        return Ok(response.json(app.read(move |core| find(core.state(), &asset, &version)).await??));
    }
    schedules::complete(&app, &caller, &asset, &mut wanted).await?;
    batch::complete(&app, &caller, &asset, &mut wanted, SubmitPurpose::Run).await?;
    let labels = complete_model(&app, &caller, &asset, &mut wanted, SubmitPurpose::Run).await?;
    data::complete(&app, &caller, &asset, &mut wanted, SubmitPurpose::Run).await?;
    let change = app.admission.admit_asset(caller.user(), &kind, wanted, SubmitPurpose::Run).await?;
    let (version, known) = added(app.ask(&caller, key, command(asset.clone(), change)).await?)?;
    owners::sign(&app, &caller, &asset, &version).await?;
    if differ(&app, &asset, &version, &labels).await? {
        let change = AssetChange::Label { version: Some(version.clone()), labels };
        owners::permit(&app, &caller, &asset, &change).await?;
        app.ask(&caller, key.part(1), command(asset.clone(), change)).await?;
    }
    schedules::drop_earlier(&app, &asset).await?;
    batch::after_put(&app, &caller, key, &asset).await?;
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
    let mut wanted = wanted.into_inner().0;
    if endpoints::apply::is_served(asset.kind) {
        let (effect, version) = endpoints::apply::apply(&app, &caller, None, (&kind, &asset), wanted).await?;
        return Ok(HttpResponse::Ok().json(PutPreview { effect, version: Some(version) }));
    }
    schedules::complete(&app, &caller, &asset, &mut wanted).await?;
    batch::complete(&app, &caller, &asset, &mut wanted, SubmitPurpose::DryRun).await?;
    let labels = complete_model(&app, &caller, &asset, &mut wanted, SubmitPurpose::DryRun).await?;
    data::complete(&app, &caller, &asset, &mut wanted, SubmitPurpose::DryRun).await?;
    let change = app.admission.admit_asset(caller.user(), &kind, wanted, SubmitPurpose::DryRun).await?;
    let trial = app.try_out(&caller, command(asset.clone(), change)).await?;
    let (version, known) = added(trial.outcome)?;
    let replaces = !known
        && schedules::ONE_VERSION.contains(&asset.kind)
        && trial.before.assets().find(&asset).is_some();
    let effect = if !known && !replaces {
        PutEffect::Created
    } else if replaces || differ(&app, &asset, &version, &labels).await? {
        PutEffect::Changed
    } else {
        PutEffect::Unchanged
    };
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
    if endpoints::apply::is_served(asset.kind) {
        let why = format!(
            "the server deletes their versions; `DELETE /api/v1/{}/NAME` deletes a whole one",
            asset.kind.plural
        );
        return Err(endpoints::apply::conflict(why));
    }
    data::check_changeable(&asset)?;
    let change = AssetChange::Delete { version: Some(version) };
    owners::permit(&app, &caller, &asset, &change).await?;
    batch::before_delete(&app, &caller, key, &asset).await?;
    app.ask(&caller, key, command(asset, change)).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Whether setting these labels would change the version.
async fn differ(app: &App, key: &AssetKey, version: &str, labels: &LabelChanges) -> ApiResult<bool> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let known = &locate(&assets, key, version)?.1.labels;
    Ok(labels.iter().any(|(key, value)| known.get(key) != value.as_ref()))
}

/// A version by its name, by an alias, or as `latest`.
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

fn find(state: &State, key: &AssetKey, version: &str) -> Result<AssetView, ApiError> {
    let (asset, found) = locate(state.assets(), key, version)?;
    let mut definition = serde_json::from_slice(&found.definition).map_err(internal)?;
    tidegate_spec::hide_passwords_in(&mut definition);
    Ok(AssetView {
        definition: Some(definition),
        tags: labels_below(&found.labels, TAG)
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
        description: found.labels.get(DESCRIPTION).cloned(),
        ..view(state.assets(), key, asset, found)
    })
}

fn view(assets: &Assets, key: &AssetKey, asset: &Asset, version: &AssetVersion) -> AssetView {
    let kind = key.kind;
    let is_model = kind == AssetKind::MODEL;
    AssetView {
        name: key.name.clone(),
        version: version.version.clone(),
        workspace: key.workspace.clone(),
        latest: asset.version(LATEST).is_some_and(|latest| latest.version == version.version),
        added_at: Timestamp::of(version.added),
        definition: [AssetKind::DATA, AssetKind::DATASTORE]
            .contains(&kind)
            .then(|| serde_json::from_slice(&version.definition).ok())
            .flatten()
            .map(|mut definition| {
                tidegate_spec::hide_passwords_in(&mut definition);
                definition
            }),
        aliases: labels_below(&version.labels, ALIAS).map(|(alias, _)| alias.to_owned()).collect(),
        stage: Some(model::stage(version)).filter(|stage| *stage != STAGES[0]).map(str::to_owned),
        tags: Default::default(),
        description: None,
        author: version.author(kind).map(str::to_owned),
        owner: assets.owner(key).map(str::to_owned),
        is_prompt: is_model && model::is_prompt(&version.labels),
        lacks_files: is_model && model::stored(version).is_ok_and(|it| it.path.is_none()),
    }
}
