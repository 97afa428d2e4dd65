//! Publishes the outputs of completed runs while this controller leads: as assets, and in the workspace's own datastore.
//!
//! Runs are taken in the order of their ends. The change that adds a run's files also notes the run, so the next leader goes on
//! from there.

use super::results::{output_of, results_of};
use crate::assets::{added, command, data, models, owners};
use crate::error::{ReconcileResult, internal, not_found};
use crate::runs::history;
use crate::services::Services;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_admission::{AdmittedKind, OwnDatastore, SubmitPurpose};
use tidegate_api::AssetPut;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::ids::RunId;
use tidegate_spec::{CommandJob, DataAddress, DataKind, JobOutput};
use tidegate_store::{Digest, FolderTree};
use tokio::sync::broadcast::error::RecvError;

/// Many ends share one look at history.
const PAUSE: Duration = Duration::from_millis(100);

/// Returns when the controller stops.
pub(crate) async fn lead(app: &Services) {
    let (mut events, mut seen) = (app.controller.watch_events(), BTreeMap::new());
    loop {
        match look(app, &mut seen).await {
            Ok(()) if matches!(events.recv().await, Err(RecvError::Closed)) => return,
            Ok(()) => {}
            Err(problem) => tracing::debug!(reason = %problem, "outputs cannot be published now"),
        }
        tokio::time::sleep(PAUSE).await;
        events = events.resubscribe();
    }
}

/// `seen` has, for each workspace, the last change of such a run that is dealt with.
async fn look(app: &Services, seen: &mut BTreeMap<String, u64>) -> ReconcileResult<()> {
    for (workspace, changed) in history::query(app, |history| Ok(history.publishing_workspaces()?)).await? {
        if seen.get(&workspace) == Some(&changed) {
            continue;
        }
        while let Some((index, run)) = app.admission.next_to_publish(&workspace).await? {
            let problem = match publish(app, &workspace, (index, run)).await {
                Err(problem) if !problem.is_transient() => problem.to_string(),
                done => {
                    done?;
                    continue;
                }
            };
            tracing::warn!(%run, workspace, reason = problem, "the outputs of a run were not published");
            let pass = |store: &mut OwnDatastore, tree| {
                (store.published, store.last_problem) = ((index, run.0), Some(format!("{problem:.1000}")));
                Ok(tree)
            };
            app.admission.change_own_files(&workspace, None, pass).await?;
        }
        seen.insert(workspace, changed);
    }
    Ok(())
}

/// One output that cannot be published keeps no other from it.
async fn publish(app: &Services, workspace: &str, (index, id): (u64, RunId)) -> ReconcileResult<()> {
    let (row, body) = history::run(app, id).await?;
    let (run, job) = (row.submit.name, CommandJob::from_json_bytes(&body).map_err(internal)?);
    let user = app.read(move |core| core.state().owner(id).to_owned()).await?;
    let caller = Requester { user, from: format!("run {run}") };
    let result = results_of(app, vec![id]).await?.pop().unwrap_or_default();
    let (mut parts, mut problems) = (Vec::new(), Vec::new());
    for (name, output) in &job.outputs {
        let tree = output_of(&result, Some(name));
        let done = async {
            if let Some(path) = output.path.as_deref().and_then(DataAddress::own_path) {
                let tree =
                    app.admission.whole_tree(tree.ok_or_else(|| not_found("it was not kept"))?).await?;
                let is_file = output.kind() == DataKind::UriFile && tree.entries().len() == 1;
                parts.push((name, path.replace("${{name}}", &run), tree, is_file));
            }
            register(app, &caller, (workspace, &run), (name, output), tree).await
        };
        match done.await {
            Err(problem) if !problem.is_transient() => problems.push(format!("`{name}`: {problem}")),
            done => done?,
        }
    }
    let add = |store: &mut OwnDatastore, mut whole: FolderTree| {
        let mut problems = problems.clone();
        for (name, path, tree, is_file) in &parts {
            match whole.with_part(path, tree, *is_file) {
                Ok(larger) => whole = larger,
                Err(error) => problems.push(format!("`{name}`: {}", data::conflict(error))),
            }
        }
        if !problems.is_empty() {
            tracing::warn!(workspace, run, reason = problems.join("; "), "an output was not published");
            store.last_problem = Some(format!("run {run}, output {:.1000}", problems.join("; ")));
        }
        store.published = (index, id.0);
        Ok(whole)
    };
    Ok(app.admission.change_own_files(workspace, None, add).await?)
}

async fn register(
    app: &Services,
    caller: &Requester,
    (workspace, run): (&str, &str),
    (name, output): (&str, &JobOutput),
    tree: Option<Digest>,
) -> ReconcileResult<()> {
    let Some(asset) = &output.name else { return Ok(()) };
    let definition =
        json!({"type": output.kind().name(), "path": format!("azureml://jobs/{run}/outputs/{name}")});
    let mut put = AssetPut { version: output.version.clone(), definition };
    if !output.kind().name().ends_with("_model") {
        let key = AssetKey::new(workspace, AssetKind::DATA, asset);
        return data::register_output(app, caller, &key, put, tree).await.map(drop);
    }
    let key = AssetKey::new(workspace, AssetKind::MODEL, asset);
    models::complete(app, caller, &key, &mut put, SubmitPurpose::Run).await?;
    // That is the folder of the first instance alone.
    if let Some(tree) = tree {
        put.definition["path"] = format!("tree:{tree}").into();
    }
    let change =
        app.admission.admit_asset(&caller.user, &AdmittedKind::MODEL, put, SubmitPurpose::Run).await?;
    let outcome =
        app.controller.ask(None, command(key.clone(), change).requested_by(Some(caller.clone()))).await?;
    owners::sign(app, caller, &key, &added(outcome)?.0).await
}
