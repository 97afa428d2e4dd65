//! Creates and changes endpoints and deployments.

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{ApiError, ApiResult, bad_request, bad_spec};
use crate::routes::assets::delete_earlier;
use crate::routes::assets::kind::{
    AssetCall, DefinitionSchema, HookFuture, KindHandler, NewLabels, PreparedPut,
};
use serde_json::{Value, json};
use std::sync::Arc;
use tidegate_admission::{
    AdmissionError, AdmissionFault, AdmittedCommand, CheckedDefinition, CommandRequest, Submissions,
    SubmitPurpose, collect_references,
};
use tidegate_api::AssetPut;
use tidegate_reconcile::assets::models::LabelChanges;
use tidegate_reconcile::assets::models::inputs::pin_logged;
use tidegate_reconcile::assets::owners::require_owner;
use tidegate_reconcile::schedules::stored::user_created;
use tidegate_reconcile::serving::stored::{CLEARED, MIRROR, PinnedInstance, StoredEndpoint, TRAFFIC};
use tidegate_reconcile::serving::table::RoutingTable;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind, DeploymentKind, EndpointKind};
use tidegate_scheduler::command::{AssetChange, ClientCommand};
use tidegate_spec::{DeploymentSpec, EndpointSpec, SpecError, is_serving_name};

impl KindHandler for EndpointKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::object(
            "The keys of Azure ML's file of an online endpoint. Without `traffic` and `mirror_traffic`, \
             these stay as they are.",
        )
    }

    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        EndpointSpec::from_json(definition).map_err(wrong)?;
        CheckedDefinition::new(definition, Vec::new())
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        _purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            let AssetCall { app, caller, asset } = call;
            refuse_version(asset, wanted)?;
            let labels = complete_endpoint(app, caller, asset, &mut wanted.definition).await?;
            Ok(PreparedPut {
                labels: NewLabels::OfAsset(asset.clone(), labels),
                is_update: app.serving.table().endpoints.contains_key(asset),
            })
        })
    }

    /// Refreshes the routing table, so that the caller's next request is routed by the new version.
    fn after_put<'a>(&self, call: AssetCall<'a>, _key: IdempotencyKey) -> HookFuture<'a, ()> {
        Box::pin(async move {
            call.app.serving.refresh(&call.app.controller).await?;
            Ok(())
        })
    }

    fn check_deletable(&self, asset: &AssetKey) -> ApiResult<()> {
        Err(deleted_as_a_whole(asset))
    }
}

impl KindHandler for DeploymentKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::object(
            "The keys of Azure ML's file of an online deployment, with content addresses in place of local \
             paths. Its name is `ENDPOINT.NAME`. The server adds `pinned`, with the job of its instances.",
        )
    }

    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        DeploymentSpec::from_json(definition, None).map_err(wrong)?;
        CheckedDefinition::new(definition, collect_references(&definition["pinned"]["job"], "definition")?)
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            let AssetCall { app, caller, asset } = call;
            refuse_version(asset, wanted)?;
            let (labelled, labels) =
                complete_deployment(app, caller, asset, &mut wanted.definition, purpose).await?;
            Ok(PreparedPut {
                labels: NewLabels::OfAsset(labelled, labels),
                is_update: app.serving.table().deployments.contains_key(asset),
            })
        })
    }

    /// Deletes all versions of the deployment except the latest and the one to which it can roll back.
    fn after_put<'a>(&self, call: AssetCall<'a>, _key: IdempotencyKey) -> HookFuture<'a, ()> {
        Box::pin(async move {
            let table = call.app.serving.refresh(&call.app.controller).await?;
            let Some(deployment) = table.deployments.get(call.asset) else { return Ok(()) };
            let stored = &deployment.stored;
            let previous = stored.previous().map(|previous| previous.version.as_str());
            delete_earlier(call.app, call.asset, &stored.asset, previous).await
        })
    }

    fn check_deletable(&self, asset: &AssetKey) -> ApiResult<()> {
        Err(deleted_as_a_whole(asset))
    }
}

fn wrong(error: SpecError) -> AdmissionFault {
    AdmissionFault::Spec { prefix: "definition.", errors: vec![error] }
}

fn refuse_version(asset: &AssetKey, wanted: &AssetPut) -> ApiResult<()> {
    if wanted.version.is_some() {
        let why = format!("the server numbers the versions of {}; leave it out", asset.kind.plural);
        return Err(bad_request(why).at("version"));
    }
    Ok(())
}

fn deleted_as_a_whole(asset: &AssetKey) -> ApiError {
    let plural = asset.kind.plural;
    conflict(format!("the server deletes their versions; `DELETE /api/v1/{plural}/NAME` deletes a whole one"))
}

/// Checks the definition `keys` of an endpoint and records its owner. Removes the traffic settings from the definition,
/// and returns them as labels.
async fn complete_endpoint(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    keys: &mut Value,
) -> ApiResult<LabelChanges> {
    check_name(&asset.name)?;
    let spec = EndpointSpec::from_json(keys).map_err(|error| bad_spec("definition.", &[error]))?;
    SpecError::refuse_unhonoured(&spec.warnings).map_err(|error| bad_spec("definition.", &[error]))?;
    let table = app.serving.refresh(&app.controller).await?;
    let known = table.endpoints.get(asset).map(|routed| &*routed.stored);
    require_owner(app, caller, asset).await?;
    if let Some(keys) = keys.as_object_mut() {
        keys.retain(|key, _| ![TRAFFIC, MIRROR, "$schema", "name"].contains(&key.as_str()));
        // Controllers at state machine version 3 read the owner from this key.
        keys.insert("owner".to_owned(), known.map_or(caller.user(), |endpoint| &endpoint.owner).into());
    }
    build_traffic_labels(&spec, &table, known, true)
}

/// Returns the label changes that set the traffic of `wanted`. A file may name deployments that are created later.
pub(super) fn build_traffic_labels(
    wanted: &EndpointSpec,
    table: &RoutingTable,
    known: Option<&StoredEndpoint>,
    is_from_file: bool,
) -> ApiResult<LabelChanges> {
    let mut labels = LabelChanges::new();
    for (key, shares) in [(TRAFFIC, &wanted.traffic), (MIRROR, &wanted.mirror_traffic)] {
        let Some(shares) = shares else { continue };
        let text = json!(shares).to_string();
        if known.and_then(|endpoint| endpoint.asset.labels().get(key)) == Some(&text) {
            // Set the unchanged label anyway: a retried request must produce the same command, or its idempotency key
            // is rejected.
            if !is_from_file {
                labels.insert(key.to_owned(), Some(text));
            }
            continue;
        }
        for (name, endpoint) in shares.keys().filter_map(|name| Some((name, known?))) {
            let of = &endpoint.key.name;
            match table
                .deployments
                .get(&endpoint.deployment_key(name))
                .filter(|deployment| !deployment.stored.is_deleted())
            {
                None if !is_from_file => {
                    return Err(Refusal::unknown_asset(&endpoint.deployment_key(name), None).into());
                }
                Some(deployment) if deployment.stored.is_broken() => {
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

/// Pins the job of a deployment's instances, and fails if the instances would be refused now. Returns the label changes
/// to apply, with the asset that they belong to.
async fn complete_deployment(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    keys: &mut Value,
    purpose: SubmitPurpose,
) -> ApiResult<(AssetKey, LabelChanges)> {
    let (endpoint_name, name) = split(&asset.name)?;
    let spec = DeploymentSpec::from_json(keys, None).map_err(|error| bad_spec("definition.", &[error]))?;
    SpecError::refuse_unhonoured(&spec.warnings).map_err(|error| bad_spec("definition.", &[error]))?;
    let (table, endpoint) = load_owned(app, caller, &asset.workspace, endpoint_name).await?;
    let known = table.deployments.get(asset).map(|routed| &routed.stored);
    if known.is_some_and(|stored| stored.is_deleted()) {
        return Err(conflict(format!(
            "deployment {name} is being deleted; apply it again when its instances have stopped"
        )));
    }
    if let Some(data) = spec.collector.as_ref().and_then(|collector| collector.data.as_ref()) {
        check_name(data).map_err(|problem| problem.at("definition.data_collector"))?;
    }
    let mut job = spec.job.clone();
    if let Some(pool) = endpoint.spec.compute.as_ref().filter(|_| spec.job.pool().is_none()) {
        job.set_compute(pool).map_err(|error| bad_spec("definition.", &[error]))?;
    }
    // Use a run name that does not exist, so that `@latest` resolves to the current latest version.
    let run = format!("{endpoint_name}-{name}-{:x}", rand::random::<u64>());
    let mut request = CommandRequest::new(&asset.workspace, &run, job);
    let admit = async {
        pin_logged(app, caller, &mut request).await?;
        let AdmittedCommand { job, pinned, .. } =
            Submissions::new(&app.admission, caller.user(), purpose).admit_instance(&spec, request).await?;
        app.try_out(caller, ClientCommand::Submit(job)).await?;
        ApiResult::Ok(*pinned)
    };
    let job = admit.await.map_err(|mut problem: ApiError| {
        let renamed = |key: String| {
            format!("definition.{}", DeploymentSpec::map_job_key(key.trim_start_matches("job.")))
        };
        problem.0.key = problem.0.key.take().map(renamed);
        problem
    })?;
    if let Some(keys) = keys.as_object_mut() {
        keys.retain(|key, _| !["$schema", "name", "endpoint_name"].contains(&key.as_str()));
        let owner = caller.user().to_owned();
        let owner_created = user_created(&app.controller, caller.user());
        keys.insert("pinned".to_owned(), json!(PinnedInstance { job, owner, owner_created }));
    }
    let one = |key: &str, value: Value| [(key.to_owned(), Some(value.to_string()))].into();
    Ok(match known {
        Some(stored) if stored.ledger.failure.is_some() => {
            (asset.clone(), one(CLEARED, json!(stored.ledger.failed_at)))
        }
        // The first deployment gets all traffic, unless the traffic was set explicitly.
        None if !endpoint.asset.labels().contains_key(TRAFFIC) => {
            (endpoint.key.clone(), one(TRAFFIC, json!({name: 100})))
        }
        _ => (asset.clone(), LabelChanges::new()),
    })
}

/// Returns the refreshed routing table and the endpoint `name`. Fails unless the endpoint exists and `caller` may
/// change it.
pub(crate) async fn load_owned(
    app: &App,
    caller: &Caller,
    workspace: &str,
    name: &str,
) -> ApiResult<(Arc<RoutingTable>, Arc<StoredEndpoint>)> {
    let table = app.serving.refresh(&app.controller).await?;
    let key = AssetKey::new(workspace, AssetKind::ENDPOINT, name);
    let endpoint =
        table.endpoints.get(&key).ok_or_else(|| Refusal::unknown_asset(&key, None))?.stored.clone();
    require_owner(app, caller, &key).await?;
    Ok((table, endpoint))
}

pub(super) fn split(name: &str) -> ApiResult<(&str, &str)> {
    let (of, own) =
        name.split_once('.').ok_or_else(|| bad_request("a deployment is named as `ENDPOINT.NAME`"))?;
    check_name(of)?;
    check_name(own)?;
    Ok((of, own))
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
