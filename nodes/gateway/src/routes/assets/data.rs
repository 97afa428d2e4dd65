//! What datastores and data assets have beyond other assets: a look at their files when they are added, and their runs.

pub(crate) mod files;

use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::{ApiError, ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde_json::json;
use tidegate_admission::{SubmitPurpose, read_data};
use tidegate_api::{AssetPut, AssetView, DataDefinition, DataLineage, DataUse, RunState, Timestamp};
use tidegate_reconcile::assets::data::describe;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::job::Ending;
use tidegate_spec::OWN_DATASTORE;
use tidegate_store::{RunFilter, tag_of_use};

const LISTED_RUNS: u32 = 100;

/// Prepares a new version for admission.
pub(super) async fn complete(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    wanted: &mut AssetPut,
    purpose: SubmitPurpose,
) -> ApiResult<()> {
    if asset.kind == AssetKind::DATASTORE {
        check_changeable(asset)?;
        if wanted.version.is_some() {
            return Err(bad_request("a datastore has no versions; remove the key").at("version"));
        }
        let secrets =
            app.admission.data_places(&asset.workspace).await?.check_datastore(&wanted.definition)?;
        // A client stores the credentials of a file after its dry run.
        if purpose == SubmitPurpose::Run {
            app.admission.check_secrets(&asset.workspace, secrets.into_iter().collect()).await?;
        }
    } else if asset.kind == AssetKind::DATA {
        app.admission.await_published(&asset.workspace).await?;
        let mut data = read_data(&wanted.definition)?;
        // A dry run comes before the upload, and before the datastores of the same `apply`.
        let is_early = |kind: &str| kind.ends_with("missing-blob") || kind.ends_with("no-data");
        match describe(app, caller, &asset.workspace, &mut data, None).await.map_err(ApiError::from) {
            Err(problem) if purpose == SubmitPurpose::DryRun && is_early(&problem.kind) => {}
            described => described.map_err(|problem| problem.at("definition.path"))?,
        }
        wanted.definition = json!(data);
    }
    Ok(())
}

pub(super) fn check_changeable(asset: &AssetKey) -> ApiResult<()> {
    if asset.kind == AssetKind::DATASTORE && asset.name == OWN_DATASTORE {
        return Err(bad_request(format!(
            "{OWN_DATASTORE} is part of every workspace; `tidegate data cp` and `tidegate data rm` change its files"
        )));
    }
    Ok(())
}

/// The workspace's own datastore before it has files.
pub(super) fn empty_own(workspace: &str) -> AssetView {
    AssetView {
        name: OWN_DATASTORE.to_owned(),
        version: "0".to_owned(),
        workspace: workspace.to_owned(),
        latest: true,
        definition: Some(json!({"type": "workspace"})),
        ..AssetView::default()
    }
}

/// Lists the runs that have made and used a version of a data asset.
#[utoipa::path(operation_id = "get_data_lineage", tag = "data", params(
    ("name" = String, Path, description = "The data asset"),
    ("version" = String, Path, description = "The version, or `latest`"), WorkspaceQuery), responses(
    (status = 200, description = "The runs", body = DataLineage),
))]
#[get("/api/v1/data/{name}/versions/{version}/runs")]
pub(crate) async fn lineage(
    app: web::Data<App>,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let ((name, version), workspace) = (path.into_inner(), scope.name());
    app.admission.await_published(&workspace).await?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let (_, found) = super::locate(&assets, &AssetKey::new(&workspace, AssetKind::DATA, &name), &version)?;
    let data: DataDefinition = serde_json::from_slice(&found.definition).map_err(internal)?;
    let tag = tag_of_use(&format!("{name}:{}", found.version));
    let filter = RunFilter {
        workspace: Some(workspace),
        tag: Some((tag.clone(), None)),
        // A version that was deleted may have had this number.
        submitted_from: Some(found.added),
        ..RunFilter::default()
    };
    let runs =
        history_view::query(&app, move |history| Ok(history.runs(&filter, None, LISTED_RUNS)?)).await?;
    let used_by = runs.items.into_iter().map(|row| DataUse {
        name: row.submit.name,
        state: row.ending.map(|ending| match ending {
            Ending::Completed => RunState::Completed,
            Ending::Failed => RunState::Failed,
            Ending::Canceled => RunState::Canceled,
        }),
        submitted_at: Timestamp::of(row.submitted),
    });
    let made_by = data.origin.and_then(|origin| origin.run);
    Ok(HttpResponse::Ok().json(DataLineage { made_by, used_by: used_by.collect(), tag }))
}
