//! Creates and changes endpoints and deployments.

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{ApiError, ApiResult, bad_request, bad_spec};
use serde_json::{Value, json};
use std::sync::Arc;
use tidegate_admission::{AdmittedCommand, AdmittedKind, CommandRequest, Submissions, SubmitPurpose};
use tidegate_api::{AssetPut, PutEffect};
use tidegate_reconcile::assets::models::LabelChanges;
use tidegate_reconcile::assets::models::inputs::pin_logged;
use tidegate_reconcile::assets::owners::require_owner;
use tidegate_reconcile::assets::{added, command};
use tidegate_reconcile::schedules::stored::user_created;
use tidegate_reconcile::serving::stored::{CLEARED, MIRROR, PinnedInstance, StoredEndpoint, TRAFFIC};
use tidegate_reconcile::serving::table::RoutingTable;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::command::{AssetChange, ClientCommand};
use tidegate_spec::{DeploymentSpec, EndpointSpec, is_serving_name};

pub(crate) fn is_served(kind: AssetKind) -> bool {
    kind == AssetKind::ENDPOINT || kind == AssetKind::DEPLOYMENT
}

/// Adds a version, and returns it. Without `key` this is a dry run.
pub(crate) async fn apply(
    app: &App,
    caller: &Caller,
    key: Option<IdempotencyKey>,
    (kind, asset): (&AdmittedKind, &AssetKey),
    mut wanted: AssetPut,
) -> ApiResult<(PutEffect, String)> {
    if wanted.version.is_some() {
        return Err(bad_request(format!(
            "the server numbers the versions of {}; leave it out",
            asset.kind.plural
        ))
        .at("version"));
    }
    let purpose = if key.is_some() { SubmitPurpose::Run } else { SubmitPurpose::DryRun };
    let (of, labels) = if asset.kind == AssetKind::ENDPOINT {
        (asset.clone(), complete_endpoint(app, caller, asset, &mut wanted.definition).await?)
    } else {
        complete_deployment(app, caller, asset, &mut wanted.definition, purpose).await?
    };
    let table = app.serving.table();
    let existed = table.endpoints.contains_key(asset) || table.deployments.contains_key(asset);
    let put = command(asset.clone(), app.admission.admit_asset(caller.user(), kind, wanted, purpose).await?);
    let (version, known) = added(match key {
        Some(key) => app.ask(caller, key, put).await?,
        None => app.try_out(caller, put).await?.outcome,
    })?;
    let effect = match existed {
        _ if known && labels.is_empty() => PutEffect::Unchanged,
        true => PutEffect::Changed,
        false => PutEffect::Created,
    };
    if let Some(key) = key {
        if !labels.is_empty() {
            app.ask(caller, key.part(1), command(of, AssetChange::Label { version: None, labels })).await?;
        }
        drop_earlier(app, asset).await?;
    }
    Ok((effect, version))
}

/// Takes the traffic out of a definition, and returns it as labels.
async fn complete_endpoint(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    keys: &mut Value,
) -> ApiResult<LabelChanges> {
    check_name(&asset.name)?;
    let spec = EndpointSpec::from_json(keys).map_err(|error| bad_spec("definition.", &[error]))?;
    let table = app.serving.refresh(&app.controller).await?;
    let known = table.endpoints.get(asset).map(|it| &*it.stored);
    require_owner(app, caller, asset).await?;
    if let Some(keys) = keys.as_object_mut() {
        keys.retain(|key, _| ![TRAFFIC, MIRROR, "$schema", "name"].contains(&key.as_str()));
        // Controllers of machine version 3 look for the owner here.
        keys.insert("owner".to_owned(), known.map_or(caller.user(), |it| &it.owner).into());
    }
    traffic_labels(&spec, &table, known, true)
}

/// The labels to set. A file may name deployments that come later.
pub(super) fn traffic_labels(
    wanted: &EndpointSpec,
    table: &RoutingTable,
    known: Option<&StoredEndpoint>,
    is_from_file: bool,
) -> ApiResult<LabelChanges> {
    let mut labels = LabelChanges::new();
    for (key, shares) in [(TRAFFIC, &wanted.traffic), (MIRROR, &wanted.mirror_traffic)] {
        let Some(shares) = shares else { continue };
        let text = json!(shares).to_string();
        if known.and_then(|it| it.asset.labels().get(key)) == Some(&text) {
            // A request that is repeated must give the same command, or its idempotency key is refused.
            labels.extend((!is_from_file).then(|| (key.to_owned(), Some(text))));
            continue;
        }
        for (name, endpoint) in shares.keys().filter_map(|name| Some((name, known?))) {
            let of = &endpoint.key.name;
            match table.deployments.get(&endpoint.deployment_key(name)).filter(|it| !it.stored.is_deleted()) {
                None if !is_from_file => {
                    return Err(Refusal::unknown_asset(&endpoint.deployment_key(name), None).into());
                }
                Some(it) if it.stored.is_broken() => {
                    let why = format!(
                        "deployment {name} fails to start, so it gets no traffic; `tidegate endpoint logs {of} -d {name}` says why"
                    );
                    return Err(conflict(why));
                }
                _ => {}
            }
        }
        labels.insert(key.to_owned(), Some(text));
    }
    Ok(labels)
}

/// Pins the job of the instances, and refuses a deployment whose instances would be refused now. Returns labels with their asset.
async fn complete_deployment(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    keys: &mut Value,
    purpose: SubmitPurpose,
) -> ApiResult<(AssetKey, LabelChanges)> {
    let (of, name) = split(&asset.name)?;
    let spec = DeploymentSpec::from_json(keys, None).map_err(|error| bad_spec("definition.", &[error]))?;
    let (table, endpoint) = owned(app, caller, &asset.workspace, of).await?;
    let known = table.deployments.get(asset).map(|it| &it.stored);
    if known.is_some_and(|it| it.is_deleted()) {
        return Err(conflict(format!(
            "deployment {name} is being deleted; apply it again when its instances have stopped"
        )));
    }
    if let Some(data) = spec.collector.as_ref().and_then(|it| it.data.as_ref()) {
        check_name(data).map_err(|problem| problem.at("definition.data_collector"))?;
    }
    let mut job = spec.job.clone();
    if let Some(pool) = endpoint.spec.compute.as_ref().filter(|_| spec.job.pool().is_none()) {
        job.set_compute(pool).map_err(|error| bad_spec("definition.", &[error]))?;
    }
    // No run has this name, so `@latest` means what is the latest now.
    let run = format!("{of}-{name}-{:x}", rand::random::<u64>());
    let mut request = CommandRequest::new(&asset.workspace, &run, job);
    let admit = async {
        pin_logged(app, caller, &mut request).await?;
        let AdmittedCommand { job, pinned, .. } =
            Submissions::new(&app.admission, caller.user(), purpose).admit_instance(&spec, request).await?;
        app.try_out(caller, ClientCommand::SubmitJob(job)).await?;
        ApiResult::Ok(*pinned)
    };
    let job = admit.await.map_err(|mut problem: ApiError| {
        let renamed =
            |key: String| format!("definition.{}", DeploymentSpec::key_of(key.trim_start_matches("job.")));
        problem.0.key = problem.0.key.take().map(renamed);
        problem
    })?;
    if let Some(keys) = keys.as_object_mut() {
        keys.retain(|key, _| !["$schema", "name", "endpoint_name"].contains(&key.as_str()));
        let (owner, owner_created) = (caller.user().to_owned(), user_created(&app.controller, caller.user()));
        keys.insert("pinned".to_owned(), json!(PinnedInstance { job, owner, owner_created }));
    }
    let one = |key: &str, value: Value| [(key.to_owned(), Some(value.to_string()))].into();
    Ok(match known {
        Some(it) if it.ledger.failure.is_some() => (asset.clone(), one(CLEARED, json!(it.ledger.failed_at))),
        // The first deployment gets the requests, unless the traffic was set.
        None if !endpoint.asset.labels().contains_key(TRAFFIC) => {
            (endpoint.key.clone(), one(TRAFFIC, json!({name: 100})))
        }
        _ => (asset.clone(), LabelChanges::new()),
    })
}

/// Frees all versions but the latest, and the last that has worked.
async fn drop_earlier(app: &App, asset: &AssetKey) -> ApiResult<()> {
    let table = app.serving.refresh(&app.controller).await?;
    let deployment = table.deployments.get(asset).map(|it| &it.stored);
    let kept = deployment.and_then(|it| it.version_of(it.ledger.proven)).map(|it| &it.version);
    let stored = deployment.map(|it| &it.asset).or(table.endpoints.get(asset).map(|it| &it.stored.asset));
    for earlier in
        stored.iter().flat_map(|it| it.versions().iter().rev().skip(1)).filter(|it| Some(&it.version) != kept)
    {
        let change = AssetChange::Delete { version: Some(earlier.version.clone()) };
        match app.controller.ask_leader(None, command(asset.clone(), change)).await {
            Ok(_) | Err(Refusal::UnknownAsset { .. }) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(())
}

/// An endpoint that the caller may change, in a table that is up to date.
pub(crate) async fn owned(
    app: &App,
    caller: &Caller,
    workspace: &str,
    name: &str,
) -> ApiResult<(Arc<RoutingTable>, Arc<StoredEndpoint>)> {
    let (table, key) =
        (app.serving.refresh(&app.controller).await?, AssetKey::new(workspace, AssetKind::ENDPOINT, name));
    let endpoint =
        table.endpoints.get(&key).ok_or_else(|| Refusal::unknown_asset(&key, None))?.stored.clone();
    require_owner(app, caller, &key).await?;
    Ok((table, endpoint))
}

pub(super) fn split(name: &str) -> ApiResult<(&str, &str)> {
    let (of, own) =
        name.split_once('.').ok_or_else(|| bad_request("a deployment is named as `ENDPOINT.NAME`"))?;
    check_name(of).and(check_name(own)).map(|()| (of, own))
}

fn check_name(name: &str) -> ApiResult<()> {
    let why = || {
        bad_request(format!(
            "`{name:.100}` cannot be this name: it has up to 64 letters, digits, `-` and `_`"
        ))
    };
    is_serving_name(name).then_some(()).ok_or_else(why)
}

pub(crate) fn label(key: &str, value: Option<String>) -> AssetChange {
    AssetChange::Label { version: None, labels: [(key.to_owned(), value)].into() }
}

pub(crate) fn conflict(why: String) -> ApiError {
    ApiError::new(409, "endpoint", "The endpoint cannot be changed so", why)
}
