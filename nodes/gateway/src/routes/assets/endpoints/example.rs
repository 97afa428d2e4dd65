//! Suggests a request with which to try a deployment.

use crate::app::{App, blocking};
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use std::collections::BTreeMap;
use tidegate_api::ExampleRequest;
use tidegate_reconcile::runs::outputs;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_spec::{EXAMPLE_FILE_BYTES, EXAMPLE_FILES, example_request};
use tidegate_store::Digest;

/// Returns a request that the MLflow model of a deployment takes.
#[utoipa::path(operation_id = "get_example_request", tag = "deployments",
    params(("name" = String, Path, description = "The deployment, as `ENDPOINT.NAME`"), WorkspaceQuery), responses(
    (status = 200, description = "The example", body = ExampleRequest),
))]
#[get("/api/v1/deployments/{name}/example")]
pub(crate) async fn show(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let table = app.serving.refresh(&app.controller).await?;
    let key = AssetKey::new(&scope.name(), AssetKind::DEPLOYMENT, &name);
    let serving =
        table.deployments.get(&key).ok_or_else(|| Refusal::unknown_asset(&key, None))?.stored.serving();
    let model = serving.pinned.job.data_input("model");
    let model: Option<Digest> =
        model.and_then(|input| input.path.as_str().strip_prefix("tree:")?.parse().ok());
    // A script or a server of the user's own decides for itself what it takes.
    let body = match model {
        Some(model) if serving.spec.script.is_none() && serving.spec.command.is_none() => {
            of_model(&app, model).await?
        }
        _ => None,
    };
    Ok(HttpResponse::Ok().json(ExampleRequest { body }))
}

async fn of_model(app: &App, model: Digest) -> ApiResult<Option<String>> {
    let (tree, _memory) = outputs::tree(app, model).await?;
    let mut texts = BTreeMap::new();
    for name in EXAMPLE_FILES {
        let found = tree.files().find(|(path, _, size)| path.ends_with(name) && *size < EXAMPLE_FILE_BYTES);
        if let Some((_, digest, _)) = found
            && let Some(bytes) = app.controller.blobs().get(digest).await?
        {
            texts.insert(name.to_owned(), String::from_utf8_lossy(&bytes).into_owned());
        }
    }
    let example = blocking(move || ApiResult::Ok(example_request(&|name| texts.get(name).cloned()))).await?;
    Ok(example.map(|request| request.to_string()))
}
