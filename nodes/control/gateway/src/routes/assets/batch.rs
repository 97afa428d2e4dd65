//! Batch endpoints and their deployments: the default, pinned jobs, and invocations.

use super::keep_only_latest;
use super::kind::{AssetCall, DefinitionSchema, HookFuture, KindHandler, PreparedPut, parse_definition};
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, bad_spec, internal, not_found};
use crate::routes::parameters::WorkspaceQuery;
use crate::routes::runs::submit::queue_run;
use actix_web::{HttpResponse, post, web};
use serde_json::{Value, json};
use tidegate_admission::{
    AdmissionError, AdmissionFault, CheckedDefinition, Submissions, SubmitPurpose, collect_references,
};
use tidegate_api::{
    AssetPut, BatchDeploymentDefinition, BatchEndpointDefinition, BatchInvocation, SubmitAnswer,
    SubmitRequest,
};
use tidegate_reconcile::admit_request;
use tidegate_reconcile::assets::command;
use tidegate_scheduler::asset::{AssetKey, AssetKind, BatchDeploymentKind, BatchEndpointKind, LATEST};
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::state::assets::Assets;
use tidegate_spec::{PipelineDocument, SHARDS, read_conda_text};
use tidegate_store::ContentAddress;

/// The maximum size of a model's `conda.yaml`. A longer file would not fit into a job.
const CONDA_BYTES: u64 = 32 << 10;

/// A snapshot of one batch endpoint, which need not exist.
struct BatchEndpoint {
    assets: Assets,
    key: AssetKey,
}

impl BatchEndpoint {
    /// Loads the endpoint `name`, or the endpoint of the deployment if `name` has the form `ENDPOINT.NAME`.
    async fn of(app: &App, workspace: &str, name: &str) -> ApiResult<BatchEndpoint> {
        let key = AssetKey::new(workspace, AssetKind::BATCH_ENDPOINT, name.split('.').next().unwrap_or(name));
        Ok(BatchEndpoint { assets: app.read(|core| core.state().assets().clone()).await?, key })
    }

    fn definition_of(&self, key: &AssetKey) -> Option<Value> {
        serde_json::from_slice(&self.assets.find(key)?.version(LATEST)?.definition).ok()
    }

    fn require_definition(&self) -> ApiResult<Value> {
        self.definition_of(&self.key).ok_or_else(|| {
            let name = &self.key.name;
            not_found(format!(
                "there is no batch endpoint {name:.100}; `tidegate batch-endpoint apply FILE` creates one"
            ))
        })
    }

    fn deployment_key(&self, name: &str) -> AssetKey {
        AssetKey::new(&self.key.workspace, AssetKind::BATCH_DEPLOYMENT, &format!("{}.{name}", self.key.name))
    }

    fn deployments(&self) -> Vec<&str> {
        let all = self.assets.of_kind(&self.key.workspace, AssetKind::BATCH_DEPLOYMENT);
        all.filter_map(|(name, _)| name.strip_prefix(&self.key.name)?.strip_prefix('.')).collect()
    }

    /// Returns the name of the default deployment, if that deployment exists.
    fn default_deployment(&self) -> Option<&str> {
        let definition = self.definition_of(&self.key)?;
        self.deployments().into_iter().find(|name| definition["defaults"]["deployment_name"] == *name)
    }

    fn missing_deployment(&self, deployment: Option<&str>) -> ApiError {
        let name = &self.key.name;
        let known = self.deployments().join(", ");
        let what =
            deployment.map_or("default deployment".to_owned(), |wanted| format!("deployment {wanted:.100}"));
        let known = if known.is_empty() { "none".to_owned() } else { known };
        not_found(format!("batch endpoint {name} has no {what}; it has: {known}"))
    }
}

/// Submits the job of a batch deployment with the given inputs, as a run of the caller.
#[utoipa::path(operation_id = "invoke_batch_endpoint", tag = "batch-endpoints", request_body = BatchInvocation,
    params(("name" = String, Path, description = "The name of the batch endpoint."), WorkspaceQuery), responses(
    (status = 200, description = "The run was queued.", body = SubmitAnswer),
))]
#[post("/api/v1/batch-endpoints/{name}/invoke")]
pub(crate) async fn invoke(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<BatchInvocation>,
) -> ApiResult {
    let BatchInvocation { name: run, deployment, inputs } = wanted.into_inner().0;
    let mut endpoint = BatchEndpoint::of(&app, &scope.name(), &name).await?;
    endpoint.key.name = name.into_inner();
    endpoint.require_definition()?;
    let chosen = deployment
        .as_deref()
        .or(endpoint.default_deployment())
        .ok_or_else(|| endpoint.missing_deployment(None))?;
    let found = endpoint.definition_of(&endpoint.deployment_key(chosen));
    let mut job = PipelineDocument::from_json(
        found.ok_or_else(|| endpoint.missing_deployment(Some(chosen)))?["job"].take(),
    );
    tidegate_reconcile::upgrade::migrate_job(&app, &endpoint.deployment_key(chosen), &mut job.json).await?;
    job.invoke(&endpoint.key.name, chosen, inputs).map_err(|error| bad_spec("", &[error]))?;
    let request = SubmitRequest { name: run, ..request(&endpoint.key, job) };
    let submissions = Submissions::new(&app.admission, caller.user(), SubmitPurpose::Run);
    let admitted = admit_request(&app, &caller, &submissions, request, &|| key.run_name(0)).await?;
    Ok(HttpResponse::Ok().json(queue_run(&app, &caller, key, admitted).await?))
}

fn request(asset: &AssetKey, job: PipelineDocument) -> SubmitRequest {
    let workspace = Some(asset.workspace.clone());
    SubmitRequest { name: None, job: job.json, count: None, experiment: None, workspace }
}

impl KindHandler for BatchEndpointKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::of::<BatchEndpointDefinition>()
    }

    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        CheckedDefinition::new(&parse_definition::<BatchEndpointDefinition>(definition)?, Vec::new())
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            if wanted.definition.is_object() {
                check_name_and_version(call.asset, wanted, 1)?;
                let endpoint = BatchEndpoint::of(call.app, &call.asset.workspace, &call.asset.name).await?;
                complete_defaults(&endpoint, &mut wanted.definition["defaults"], purpose)?;
            }
            Ok(PreparedPut::default())
        })
    }

    /// Refuses to delete an endpoint that still has deployments.
    fn before_delete<'a>(&self, call: AssetCall<'a>, _key: IdempotencyKey) -> HookFuture<'a, ()> {
        Box::pin(async move {
            let endpoint = BatchEndpoint::of(call.app, &call.asset.workspace, &call.asset.name).await?;
            let deployments = endpoint.deployments().join(", ");
            if deployments.is_empty() || *call.asset != endpoint.key {
                return Ok(());
            }
            let name = &endpoint.key.name;
            Err(in_use(format!("batch endpoint {name} has deployments; delete {deployments} first")))
        })
    }
}

impl KindHandler for BatchDeploymentKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::of::<BatchDeploymentDefinition>()
    }

    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let deployment: BatchDeploymentDefinition = parse_definition(definition)?;
        let wrong = |error| AdmissionFault::Spec { prefix: "definition.job.", errors: vec![error] };
        PipelineDocument::from_json(deployment.job.clone()).check_deployment().map_err(wrong)?;
        CheckedDefinition::new(&deployment, collect_references(&deployment.job, "definition.job")?)
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            if wanted.definition.is_object() {
                check_name_and_version(call.asset, wanted, 2)?;
                complete_deployment(call, wanted, purpose).await?;
            }
            Ok(PreparedPut::default())
        })
    }

    /// Makes the deployment the default of an endpoint that has none.
    fn after_put<'a>(&self, call: AssetCall<'a>, key: IdempotencyKey) -> HookFuture<'a, ()> {
        Box::pin(async move {
            let Some((_, name)) = call.asset.name.split_once('.') else { return Ok(()) };
            let endpoint = BatchEndpoint::of(call.app, &call.asset.workspace, &call.asset.name).await?;
            // If the endpoint already names a default deployment, keep it, even if that deployment does not exist yet.
            if !endpoint.require_definition()?["defaults"]["deployment_name"].is_null() {
                return Ok(());
            }
            set_defaults(call, key, &endpoint, json!({"deployment_name": name})).await
        })
    }

    /// Refuses to delete the default deployment while the endpoint has others. If it is the last one, clears the
    /// endpoint's default.
    fn before_delete<'a>(&self, call: AssetCall<'a>, key: IdempotencyKey) -> HookFuture<'a, ()> {
        Box::pin(async move {
            let endpoint = BatchEndpoint::of(call.app, &call.asset.workspace, &call.asset.name).await?;
            if endpoint
                .default_deployment()
                .is_none_or(|chosen| endpoint.deployment_key(chosen) != *call.asset)
            {
                return Ok(());
            }
            if endpoint.deployments().len() > 1 {
                let name = &endpoint.key.name;
                return Err(in_use(format!(
                    "this is the default deployment of {name}; choose another by \
                     `tidegate batch-endpoint default {name} DEPLOYMENT`"
                )));
            }
            set_defaults(call, key, &endpoint, json!({})).await
        })
    }
}

/// Fails if `wanted` specifies a version, or if the asset's name does not have `name_parts` dot-separated parts.
fn check_name_and_version(asset: &AssetKey, wanted: &AssetPut, name_parts: usize) -> ApiResult<()> {
    if wanted.version.is_some() {
        return Err(
            bad_request(format!("{} has one version; leave it out", asset.kind.with_article())).at("version")
        );
    }
    let parts: Vec<&str> = asset.name.split('.').collect();
    if parts.len() != name_parts || parts.contains(&"") {
        return Err(bad_request(
            "the name of a batch endpoint has no dot, and that of a deployment is ENDPOINT.NAME",
        ));
    }
    Ok(())
}

/// Checks the `defaults` of a new definition. If they are empty, fills in the endpoint's current ones.
fn complete_defaults(
    endpoint: &BatchEndpoint,
    defaults: &mut Value,
    purpose: SubmitPurpose,
) -> ApiResult<()> {
    if defaults.is_null() || defaults.as_object().is_some_and(|keys| keys.is_empty()) {
        let current = endpoint.definition_of(&endpoint.key).unwrap_or_default();
        *defaults = json!({"deployment_name": current["defaults"]["deployment_name"]});
        return Ok(());
    }
    if !defaults.is_object() {
        let why = "`defaults` must be an object; write `defaults: {deployment_name: NAME}`, or leave it out";
        return Err(bad_request(why).at("definition.defaults"));
    }
    let known = endpoint.deployments();
    match defaults["deployment_name"].as_str() {
        // An endpoint without deployments may name a default deployment that will be created next.
        Some(name) if purpose == SubmitPurpose::Run && !known.is_empty() && !known.contains(&name) => {
            Err(endpoint.missing_deployment(Some(name)).at("definition.defaults.deployment_name"))
        }
        _ => Ok(()),
    }
}

/// Pins the assets that the job of a deployment refers to.
async fn complete_deployment(
    call: AssetCall<'_>,
    wanted: &mut AssetPut,
    purpose: SubmitPurpose,
) -> ApiResult<()> {
    let AssetCall { app, caller, asset } = call;
    let endpoint = BatchEndpoint::of(app, &asset.workspace, &asset.name).await?;
    let pinned = async {
        endpoint.require_definition()?;
        pin(app, caller, &endpoint, &mut wanted.definition["job"]).await
    };
    match Box::pin(pinned).await {
        // `tidegate apply` dry-runs all files before it applies any, so an earlier file may still create the missing
        // asset.
        Err(problem)
            if purpose == SubmitPurpose::DryRun
                && (problem.status == 404 || problem.word().starts_with("unknown-")) =>
        {
            Ok(())
        }
        Err(mut problem) => {
            problem.0.key = problem.0.key.take().map(|key| format!("definition.{key}"));
            Err(problem)
        }
        done => done,
    }
}

/// Pins the current model, environment and component, so that moving an alias does not affect later invocations.
async fn pin(app: &App, caller: &Caller, endpoint: &BatchEndpoint, job: &mut Value) -> ApiResult<()> {
    if let Some(named) = job["component"].as_str() {
        let named = named.strip_prefix("azureml:").unwrap_or(named);
        let (name, version) = named.split_once([':', '@']).unwrap_or((named, LATEST));
        let key = AssetKey::new(&endpoint.key.workspace, AssetKind::COMPONENT, name);
        let (_, found) =
            super::locate(&endpoint.assets, &key, version).map_err(|problem| problem.at("job.component"))?;
        job["component"] = serde_json::from_slice(&found.definition).map_err(internal)?;
    }
    let document = PipelineDocument::from_json(job.clone());
    // An invalid job needs no error here, because admission rejects it.
    if !PipelineDocument::is_parallel(job) || document.check_deployment().is_err() {
        return Ok(());
    }
    let request = request(&endpoint.key, document.with_any_data());
    let submissions = Submissions::new(&app.admission, caller.user(), SubmitPurpose::DryRun);
    // Use a random run name, because an existing run with the same name would be mistaken for an earlier submission of
    // this job.
    let admitted = admit_request(app, caller, &submissions, request, &tidegate_api::friendly_name).await?;
    let steps = admitted.plan.map(|plan| plan.steps).unwrap_or_default();
    let shards = steps.iter().map(|step| &step.job).find(|job| job.outputs.contains_key(SHARDS));
    let shards = shards.ok_or_else(|| internal("a parallel job has no shards"))?;
    for (name, input) in
        job["inputs"].as_object_mut().into_iter().flatten().filter(|(_, input)| input.is_object())
    {
        *input = json!(shards.inputs.get(name));
    }
    if !job["task"]["environment"].is_null() {
        job["task"]["environment"] = json!(shards.environment);
    }
    let properties = shards.list_properties();
    if !properties.is_empty() {
        job["properties"] = json!(properties);
    }
    complete_from_model(app, caller, job).await.map_err(|problem| problem.at("job.inputs.model.path"))
}

/// Completes `job` from its model. Only an MLflow model can do without a scoring script, and it provides its own
/// environment.
async fn complete_from_model(app: &App, caller: &Caller, job: &mut Value) -> ApiResult<()> {
    let may_read = async |digest| {
        ApiResult::Ok(app.admission.find_unreadable(caller.user(), &[digest]).await?.is_empty())
    };
    let address = job["inputs"]["model"]["path"].as_str();
    let Some(digest) = address.and_then(ContentAddress::parse_tree) else { return Ok(()) };
    // Missing content needs no error here: admission rejects it, except in a dry run before the upload.
    if !may_read(digest).await? {
        return Ok(());
    }
    let Some((model, _memory)) = app.admission.read_tree(digest).await? else { return Ok(()) };
    let folder = model.directory_with("MLmodel");
    if folder.is_none() && job["task"]["entry_script"].is_null() {
        return Err(bad_request(
            "this model has no file `MLmodel`, so it needs a scoring script; add `code_configuration`",
        ));
    }
    let name =
        folder.map(|folder| format!("{folder}conda.yaml")).filter(|_| job["task"]["environment"].is_null());
    let conda = model.files().find(|(path, _, size)| name.as_deref() == Some(*path) && *size <= CONDA_BYTES);
    if let Some((_, digest, _)) = conda
        && may_read(digest).await?
    {
        let text = app.controller.blobs().get(digest).await?.unwrap_or_default();
        let conda = read_conda_text("conda.yaml", &String::from_utf8_lossy(&text));
        job["task"]["environment"] =
            json!({"conda_file": conda.map_err(|error| bad_request(error.to_string()))?});
    }
    Ok(())
}

async fn set_defaults(
    call: AssetCall<'_>,
    key: IdempotencyKey,
    endpoint: &BatchEndpoint,
    defaults: Value,
) -> ApiResult<()> {
    let mut definition = endpoint.require_definition()?;
    definition["defaults"] = defaults;
    let change = AssetChange::Put {
        version: None,
        definition: definition.to_string().into_bytes(),
        blobs: Vec::new(),
    };
    call.app.execute(call.caller, key.part(2), command(endpoint.key.clone(), change)).await?;
    keep_only_latest(call.app, &endpoint.key).await
}

fn in_use(why: String) -> ApiError {
    ApiError::new(409, "in-use", "It is in use", why)
}
