//! What datastores and data assets have beyond other assets: a look at their files when they are added, and their runs.

mod file_rights;
pub(crate) mod files;
pub(crate) mod source;

use super::{added, command};
use crate::app::App;
use crate::caller::Caller;
use crate::history_view;
use crate::problem::{ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, get, web};
use serde_json::json;
use source::FoundFiles;
use tidegate_admission::{AdmittedKind, SubmitPurpose, read_data};
use tidegate_api::{
    AssetPut, AssetView, DataDefinition, DataLineage, DataOrigin, DataUse, RunState, Timestamp,
};
use tidegate_remote::{ListDepth, RemoteFault};
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::job::Ending;
use tidegate_spec::{DataAddress, DataKind, OWN_DATASTORE, RemotePath, RemoteStore};
use tidegate_store::{Digest, RunFilter, tag_of_use};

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
        match describe(app, caller, &asset.workspace, &mut data, None).await {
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

/// Looks at the files, and writes what it has found into the definition. `united` takes the place of a run's stored output.
pub(crate) async fn describe(
    app: &App,
    caller: &Caller,
    workspace: &str,
    data: &mut DataDefinition,
    united: Option<Digest>,
) -> ApiResult<()> {
    let (given, said_file) =
        (data.path.clone(), data.kind.as_ref().map(|kind| kind == DataKind::UriFile.name()));
    if matches!(DataAddress::parse(&given), Some(DataAddress::Asset { .. })) {
        return Err(bad_request(
            "this names another data asset; give the `path` that `tidegate data show` has for it",
        ));
    }
    let mut origin = DataOrigin::default();
    // Jobs get the local copy, so the address itself is not asked.
    if app.config.outside.mirror(&given).is_some() {
        origin.not_listed = Some("the server's configuration has a mirror for it".to_owned());
        data.origin = Some(origin);
        return Ok(());
    }
    let (files, run) = source::find(app, caller, workspace, &given, said_file == Some(false)).await?;
    let found = match files {
        FoundFiles::Stored(tree, is_file) => {
            let tree = match united {
                Some(digest) => app.admission.whole_tree(digest).await?,
                None => tree,
            };
            data.path = format!("tree:{}", app.admission.store_tree(workspace, &tree).await?);
            (origin.files, origin.bytes) = (Some(tree.files().count() as u64), Some(tree.total_bytes()));
            Some((
                is_file || (said_file == Some(true) && tree.entries().len() == 1),
                tree.get("MLTable").is_some(),
            ))
        }
        FoundFiles::Remote(path) => {
            data.path.clone_from(&path.address);
            list(app, caller, workspace, *path, &mut origin).await?
        }
    };
    if let Some((is_file, has_table)) = found {
        let kind = if is_file { DataKind::UriFile } else { DataKind::UriFolder };
        let kind = data.kind.get_or_insert_with(|| kind.name().to_owned());
        if said_file == Some(!is_file) {
            let is = if is_file { "file" } else { "directory" };
            return Err(bad_request(format!("this is a {is}, but the `type` is `{kind}`")));
        }
        if kind == DataKind::Mltable.name() && !has_table {
            return Err(bad_request(
                "the directory has no file `MLTable`; add it, or set `type: uri_folder`",
            ));
        }
    }
    data.origin = Some(DataOrigin { source: (given != data.path).then_some(given), run, ..origin });
    Ok(())
}

/// Records the listing. Returns whether the path is a file, and whether it has an `MLTable`, unless only nodes can tell.
async fn list(
    app: &App,
    caller: &Caller,
    workspace: &str,
    path: RemotePath,
    origin: &mut DataOrigin,
) -> ApiResult<Option<(bool, bool)>> {
    if let Some(why) = source::only_for_nodes(app, caller, &path.store) {
        origin.not_listed = Some(why.to_owned());
        return Ok(None);
    }
    // The machines may have other files in a folder of this name.
    let is_folder = matches!(path.store, RemoteStore::Folder { .. });
    match source::with_remote(app, caller, workspace, path, |remote| remote.list(ListDepth::All)).await? {
        Ok(listing) => {
            origin.files = Some(listing.entries.iter().filter(|entry| !entry.is_folder).count() as u64);
            (origin.bytes, origin.listing) = (Some(listing.bytes()), Some(listing.digest()));
            Ok(Some((listing.is_file, listing.entries.iter().any(|entry| entry.path == "MLTable"))))
        }
        Err(error) if matches!(error.fault, RemoteFault::NoRclone { .. }) => {
            origin.not_listed = Some(format!("on the server's machine, {}", error.fault));
            Ok(None)
        }
        Err(error) if error.is_lasting() && (!is_folder || matches!(error.fault, RemoteFault::Missing)) => {
            Err(source::problem(&error))
        }
        Err(error) => {
            origin.not_listed = Some(format!("{:.500}", error.to_string()));
            Ok(None)
        }
    }
}

/// Adds a version for the output of a run, whose instances may have written the folder `united` together, and returns its number.
/// An earlier leader may have registered it, and a reused step brings no new files: neither adds a version.
pub(crate) async fn register_output(
    app: &App,
    caller: &Caller,
    key: &AssetKey,
    put: AssetPut,
    united: Option<Digest>,
) -> ApiResult<String> {
    let mut data = read_data(&put.definition)?;
    describe(app, caller, &key.workspace, &mut data, united).await?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let known = assets.find(key);
    let meant = known.and_then(|known| known.version(put.version.as_deref().unwrap_or(LATEST)));
    for version in known.iter().flat_map(|known| known.versions()).rev() {
        let stored: DataDefinition = serde_json::from_slice(&version.definition).map_err(internal)?;
        let [(was, by), (is, of)] =
            [&stored, &data].map(|it| it.origin.clone().map(|it| (it.listing, it.run)).unwrap_or_default());
        let is_meant = meant.is_some_and(|meant| meant.version == version.version);
        if stored.path == data.path
            && was == is
            && (is_meant || (of.is_some() && by == of && put.version.is_none()))
        {
            return Ok(version.version.clone());
        }
    }
    let put = AssetPut { definition: json!(data), ..put };
    let change =
        app.admission.admit_asset(caller.user(), &AdmittedKind::DATA, put, SubmitPurpose::Run).await?;
    let change = command(key.clone(), change).requested_by(caller.requester());
    let (version, _) = added(app.controller.ask_leader(None, change).await?)?;
    super::owners::sign(app, caller, key, &version).await?;
    Ok(version)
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
