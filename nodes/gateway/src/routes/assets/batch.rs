//! What batch endpoints and deployments have beyond other assets: a default, pinned jobs, and invocations.

use super::schedules;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, bad_spec, internal, not_found};
use crate::routes::parameters::WorkspaceQuery;
use crate::routes::runs::submit::queue_run;
use actix_web::{HttpResponse, post, web};
use serde_json::{Value, json};
use tidegate_admission::{Submissions, SubmitPurpose};
use tidegate_api::{AssetPut, BatchInvocation, SubmitAnswer, SubmitRequest};
use tidegate_reconcile::admit_request;
use tidegate_reconcile::assets::command;
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::state::assets::Assets;
use tidegate_spec::{PipelineDocument, SHARDS, read_conda_text};
use tidegate_store::Digest;

const ENDPOINT: AssetKind = AssetKind::BATCH_ENDPOINT;
const DEPLOYMENT: AssetKind = AssetKind::BATCH_DEPLOYMENT;
/// A longer `conda.yaml` would not fit into a job.
const CONDA_BYTES: u64 = 32 << 10;

/// One endpoint as it is now. It need not exist.
struct BatchEndpoint {
    assets: Assets,
    key: AssetKey,
}

impl BatchEndpoint {
    /// The endpoint of that name, or that of the deployment of that name.
    async fn of(app: &App, workspace: &str, name: &str) -> ApiResult<BatchEndpoint> {
        let key = AssetKey::new(workspace, ENDPOINT, name.split('.').next().unwrap_or(name));
        Ok(BatchEndpoint { assets: app.read(|core| core.state().assets().clone()).await?, key })
    }

    fn definition_of(&self, key: &AssetKey) -> Option<Value> {
        serde_json::from_slice(&self.assets.find(key)?.version(LATEST)?.definition).ok()
    }

    fn definition(&self) -> ApiResult<Value> {
        self.definition_of(&self.key).ok_or_else(|| {
            let name = &self.key.name;
            not_found(format!(
                "there is no batch endpoint {name:.100}; `tidegate batch-endpoint apply FILE` creates one"
            ))
        })
    }

    fn deployment_key(&self, name: &str) -> AssetKey {
        AssetKey::new(&self.key.workspace, DEPLOYMENT, &format!("{}.{name}", self.key.name))
    }

    fn deployments(&self) -> Vec<&str> {
        let all = self.assets.of_kind(&self.key.workspace, DEPLOYMENT);
        all.filter_map(|(name, _)| name.strip_prefix(&self.key.name)?.strip_prefix('.')).collect()
    }

    /// The name of the default deployment, if that exists.
    fn chosen(&self) -> Option<&str> {
        let definition = self.definition_of(&self.key)?;
        self.deployments().into_iter().find(|name| definition["defaults"]["deployment_name"] == *name)
    }

    fn lacks(&self, deployment: Option<&str>) -> ApiError {
        let (name, known) = (&self.key.name, self.deployments().join(", "));
        let what = deployment.map_or("default deployment".to_owned(), |it| format!("deployment {it:.100}"));
        let known = if known.is_empty() { "none".to_owned() } else { known };
        not_found(format!("batch endpoint {name} has no {what}; it has: {known}"))
    }
}

/// Submits the job of a deployment with these inputs, as a run of the caller.
#[utoipa::path(operation_id = "invoke_batch_endpoint", tag = "batch-endpoints", request_body = BatchInvocation,
    params(("name" = String, Path, description = "The batch endpoint"), WorkspaceQuery), responses(
    (status = 200, description = "The run is queued", body = SubmitAnswer),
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
    endpoint.definition()?;
    let chosen = deployment.as_deref().or(endpoint.chosen()).ok_or_else(|| endpoint.lacks(None))?;
    let found = endpoint.definition_of(&endpoint.deployment_key(chosen));
    let mut job =
        PipelineDocument::from_json(found.ok_or_else(|| endpoint.lacks(Some(chosen)))?["job"].take());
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

/// Keeps the default of an endpoint, and pins what a deployment names. Assets of other kinds pass.
pub(super) async fn complete(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    wanted: &mut AssetPut,
    purpose: SubmitPurpose,
) -> ApiResult<()> {
    if ![ENDPOINT, DEPLOYMENT].contains(&asset.kind) || !wanted.definition.is_object() {
        return Ok(());
    }
    if wanted.version.is_some() {
        return Err(
            bad_request(format!("{} has one version; leave it out", asset.kind.with_article())).at("version")
        );
    }
    let parts: Vec<&str> = asset.name.split('.').collect();
    if parts.len() != 1 + usize::from(asset.kind == DEPLOYMENT) || parts.contains(&"") {
        return Err(bad_request(
            "the name of a batch endpoint has no dot, and that of a deployment is ENDPOINT.NAME",
        ));
    }
    let endpoint = BatchEndpoint::of(app, &asset.workspace, &asset.name).await?;
    if asset.kind == ENDPOINT {
        let (definition, known) = (&mut wanted.definition, endpoint.deployments());
        match definition["defaults"]["deployment_name"].as_str() {
            // A new endpoint may name the deployment that comes next.
            Some(name) if purpose == SubmitPurpose::Run && !known.is_empty() && !known.contains(&name) => {
                return Err(endpoint.lacks(Some(name)).at("definition.defaults.deployment_name"));
            }
            None if definition["defaults"].as_object().is_none_or(|keys| keys.is_empty()) => {
                definition["defaults"] = json!({"deployment_name": endpoint.chosen()});
            }
            _ => {}
        }
        return Ok(());
    }
    let pinned = async {
        endpoint.definition()?;
        pin(app, caller, &endpoint, &mut wanted.definition["job"]).await
    };
    match Box::pin(pinned).await {
        // `tidegate apply` tries all files before it applies any, so an earlier one may yet bring what is missing.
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

/// Later invocations get the model, environment and component of now, also after an alias has moved.
async fn pin(app: &App, caller: &Caller, endpoint: &BatchEndpoint, job: &mut Value) -> ApiResult<()> {
    if let Some(named) = job["component"].as_str() {
        let named = named.strip_prefix("azureml:").unwrap_or(named);
        let (name, version) = named.split_once([':', '@']).unwrap_or((named, LATEST));
        let key = AssetKey::new(&endpoint.key.workspace, AssetKind::COMPONENT, name);
        let (_, found) =
            super::locate(&endpoint.assets, &key, version).map_err(|it| it.at("job.component"))?;
        job["component"] = serde_json::from_slice(&found.definition).map_err(internal)?;
    }
    let document = PipelineDocument::from_json(job.clone());
    // Admission refuses an invalid job.
    if !PipelineDocument::is_parallel(job) || document.check_deployment().is_err() {
        return Ok(());
    }
    let request = request(&endpoint.key, document.with_any_data());
    let submissions = Submissions::new(&app.admission, caller.user(), SubmitPurpose::DryRun);
    // A run of the same name would be taken for an earlier submission of this job.
    let admitted = admit_request(app, caller, &submissions, request, &tidegate_api::friendly_name).await?;
    let steps = admitted.plan.map(|plan| plan.steps).unwrap_or_default();
    let shards = steps.iter().map(|step| &step.job).find(|job| job.outputs.contains_key(SHARDS));
    let shards = shards.ok_or_else(|| internal("a parallel job has no shards"))?;
    for (name, input) in job["inputs"].as_object_mut().into_iter().flatten().filter(|it| it.1.is_object()) {
        *input = json!(shards.inputs.get(name));
    }
    if !job["task"]["environment"].is_null() {
        job["task"]["environment"] = json!(shards.environment);
    }
    if !shards.properties.is_empty() {
        job["properties"] = json!(shards.properties);
    }
    complete_from_model(app, caller, job).await.map_err(|problem| problem.at("job.inputs.model.path"))
}

/// Only an MLflow model can do without a script, and it brings its environment.
async fn complete_from_model(app: &App, caller: &Caller, job: &mut Value) -> ApiResult<()> {
    let may_read =
        async |digest| ApiResult::Ok(app.admission.foreign(caller.user(), &[digest]).await?.is_empty());
    let address = job["inputs"]["model"]["path"].as_str().and_then(|path| path.strip_prefix("tree:"));
    let Some(digest) = address.and_then(|address| address.parse::<Digest>().ok()) else { return Ok(()) };
    // Admission refuses content that is missing, unless this is a dry run before the upload.
    if !may_read(digest).await? {
        return Ok(());
    }
    let Some((model, _memory)) = app.admission.read_tree(digest).await? else { return Ok(()) };
    let folder =
        model.files().filter_map(|(path, ..)| path.strip_suffix("MLmodel")).min_by_key(|it| it.len());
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

/// Makes a deployment the default of an endpoint that has none.
pub(super) async fn after_put(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    asset: &AssetKey,
) -> ApiResult<()> {
    let Some((_, name)) = asset.name.split_once('.').filter(|_| asset.kind == DEPLOYMENT) else {
        return Ok(());
    };
    let endpoint = BatchEndpoint::of(app, &asset.workspace, &asset.name).await?;
    let mut definition = endpoint.definition()?;
    // An endpoint that has named its default waits for that one.
    if !definition["defaults"]["deployment_name"].is_null() {
        return Ok(());
    }
    definition["defaults"] = json!({"deployment_name": name});
    set_definition(app, caller, key, &endpoint.key, &definition).await
}

async fn set_definition(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    endpoint: &AssetKey,
    to: &Value,
) -> ApiResult<()> {
    let change =
        AssetChange::Put { version: None, definition: to.to_string().into_bytes(), blobs: Vec::new() };
    app.ask(caller, key.part(2), command(endpoint.clone(), change)).await?;
    schedules::drop_earlier(app, endpoint).await
}

/// An endpoint goes after its deployments, and its default goes last of them.
pub(super) async fn before_delete(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    asset: &AssetKey,
) -> ApiResult<()> {
    if ![ENDPOINT, DEPLOYMENT].contains(&asset.kind) {
        return Ok(());
    }
    let endpoint = BatchEndpoint::of(app, &asset.workspace, &asset.name).await?;
    let (name, all) = (&endpoint.key.name, endpoint.deployments());
    let is_default = endpoint.chosen().is_some_and(|chosen| endpoint.deployment_key(chosen) == *asset);
    let why = match all.len() {
        1.. if *asset == endpoint.key => {
            format!("batch endpoint {name} has deployments; delete {} first", all.join(", "))
        }
        2.. if is_default => format!(
            "this is the default deployment of {name}; choose another by `tidegate batch-endpoint default {name} DEPLOYMENT`"
        ),
        _ if is_default => {
            let mut definition = endpoint.definition()?;
            definition["defaults"] = json!({});
            return set_definition(app, caller, key, &endpoint.key, &definition).await;
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(409, "in-use", "It is in use", why))
}
