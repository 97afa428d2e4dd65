//! Inspects the files of data assets when they are added, and lists the runs that made and used them.

pub(crate) mod files;

use super::kind::{AssetCall, DefinitionSchema, HookFuture, KindHandler, PreparedPut};
use super::redact_definition;
use crate::app::App;
use crate::history_view;
use crate::problem::{ApiError, ApiResult, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde_json::{Value, json};
use tidegate_admission::{
    AdmissionError, AdmissionFault, CheckedDefinition, SubmitPurpose, check_data, read_data,
};
use tidegate_api::{AssetPut, AssetView, DataDefinition, DataLineage, DataUse, RunState, Timestamp};
use tidegate_history::{RunFilter, tag_of_use};
use tidegate_reconcile::ReconcileFault;
use tidegate_reconcile::assets::data::describe;
use tidegate_scheduler::asset::{AssetKey, AssetKind, DataAssetKind};
use tidegate_scheduler::job::Ending;
use tidegate_scheduler::state::assets::AssetVersion;

const LISTED_RUNS: u32 = 100;

impl KindHandler for DataAssetKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::of::<DataDefinition>()
    }

    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        check_data(definition)
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            let AssetCall { app, caller, asset } = call;
            app.admission.await_published(&asset.workspace).await?;
            let mut data = read_data(&wanted.definition)?;
            match describe(app, caller, &asset.workspace, &mut data).await {
                Err(error) if purpose == SubmitPurpose::DryRun && may_come_later(&error.cause) => {}
                described => described.map_err(|error| ApiError::from(error).at("definition.path"))?,
            }
            wanted.definition = json!(data);
            Ok(PreparedPut::default())
        })
    }

    fn complete_view(&self, view: &mut AssetView, version: &AssetVersion) {
        view.definition = redact_definition(version).ok();
    }
}

/// Returns `true` if `fault` reports something missing that may still arrive after a dry run. A dry run comes before
/// the upload, and before the datastores of the same `apply`.
fn may_come_later(fault: &ReconcileFault) -> bool {
    matches!(
        fault,
        ReconcileFault::Admission(
            AdmissionFault::MissingBlob(_) | AdmissionFault::DamagedFile(_) | AdmissionFault::NoData(_)
        )
    )
}

/// Lists the runs that produced and used a version of a data asset.
#[utoipa::path(operation_id = "get_data_lineage", tag = "data", params(
    ("name" = String, Path, description = "The name of the data asset."),
    ("version" = String, Path, description = "The version, or `latest`."), WorkspaceQuery), responses(
    (status = 200, description = "The runs that produced and used the version.", body = DataLineage),
))]
#[get("/api/v1/data/{name}/versions/{version}/runs")]
pub(crate) async fn get_lineage(
    app: web::Data<App>,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (name, version) = path.into_inner();
    let workspace = scope.name();
    app.admission.await_published(&workspace).await?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let (_, found) = super::locate(&assets, &AssetKey::new(&workspace, AssetKind::DATA, &name), &version)?;
    let data: DataDefinition = serde_json::from_slice(&found.definition).map_err(internal)?;
    let tag = tag_of_use(&format!("{name}:{}", found.version));
    let filter = RunFilter {
        workspace: Some(workspace),
        tag: Some((tag.clone(), None)),
        // Exclude earlier runs, because a deleted version may have had the same number.
        submitted_from: Some(found.added),
        ..RunFilter::default()
    };
    let runs =
        history_view::query(&app, move |history| Ok(history.list_runs(&filter, None, LISTED_RUNS)?)).await?;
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
