//! Finds the files that a model is registered from, and the run that produced them.

use crate::assets::data::source::find_remote_output;
use crate::error::{ReconcileResult, internal, invalid, not_found};
use crate::runs::address::AddressedRun;
use crate::runs::artifacts::{joined, store_folder};
use crate::runs::checkpoints::{self, RunCheckpoints};
use crate::runs::credentials::{FileAudience, remove_credentials};
use crate::runs::outputs::{OutputScope, RunOutputs, RunWorkdir, WorkdirScope, is_workdir_name, split_save};
use crate::runs::tracking::track;
use crate::runs::{history, outputs};
use crate::services::{Services, run_blocking};
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_api::{ModelDefinition, ModelLineage};
use tidegate_controller::TrackError;
use tidegate_history::tracking::{ItemKind, TrackingChange};
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::ids::RunId;
use tidegate_spec::DataKind;
use tidegate_store::checkpoint::SavedEntry;
use tidegate_store::tracking::job_run_id;
use tidegate_store::{ContentAddress, Digest, FolderTree, TreeKind};

/// Replaces the model's `path`, if that lies in a run, with the address of its content, and adds the lineage.
pub(crate) async fn fill(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    model: &mut ModelDefinition,
    audience: FileAudience,
) -> ReconcileResult<()> {
    let source = model.path.clone().ok_or_else(|| invalid("a model needs a `path`"))?;
    if source.starts_with("runs:/") || source.starts_with("models:/m-") {
        return from_artifacts(app, caller, workspace, &source, model).await;
    }
    let Some(rest) = source.strip_prefix("azureml://jobs/") else { return Ok(()) };
    let (given, output, path) = match rest.trim_end_matches('/').splitn(5, '/').collect::<Vec<_>>()[..] {
        [name, "outputs", output] | [name, "outputs", output, "paths"] => (name, output, ""),
        [name, "outputs", output, "paths", path] => (name, output, path),
        _ => return Err(invalid("write `azureml://jobs/RUN/outputs/OUTPUT/paths/PATH`")),
    };
    let addressed = AddressedRun::find(app, workspace, given).await?;
    let AddressedRun { run, element, directory } = &addressed;
    let stored = RunOutputs::of(app, run.id, OutputScope { element: *element, attempt: None }).await?;
    let run_id = job_run_id(run.id, element.unwrap_or(0));
    let found = RunFiles { app, caller, addressed: &addressed, path: joined(directory, path), audience };
    let is_workdir = is_workdir_name(output) && !stored.has_named(output);
    let part = if is_workdir {
        Box::pin(found.take_from_workdir(split_save(output)?.1)).await?
    } else if stored.has_named(output) {
        addressed.check_whole()?;
        extract_part(&stored.load_files(app, Some(output)).await?.tree, &found.path)?
    } else if output.split('@').next() == Some(checkpoints::NAME) && !addressed.is_whole_array() {
        Box::pin(found.take_from_checkpoint(split_save(output)?.1)).await?
    } else {
        None
    };
    let Some((tree, is_file)) = part else {
        // Azure ML's `artifacts` also include the files that the run has logged with MLflow.
        let may_be_logged =
            is_workdir && !output.contains('@') && !addressed.is_whole_array() && directory.is_empty();
        if may_be_logged {
            let tracked = if element.is_some() { run_id.as_str() } else { given };
            match from_artifacts(app, caller, workspace, &format!("runs:/{tracked}/{path}"), model).await {
                Err(problem) if problem.is_missing() => {}
                done => return done,
            }
        }
        if let Ok(Some((_, address))) = Box::pin(find_remote_output(app, workspace, &source)).await {
            return Err(not_found(tidegate_admission::PathError::Datastore(address).to_string()));
        }
        let hint = build_hint(app, &addressed, is_workdir).await?;
        let yet = if run.state.is_over() { "" } else { " until it ends" };
        let logged = if may_be_logged { ", and has logged nothing of that name with MLflow" } else { "" };
        return Err(not_found(format!(
            "run {} has no files at `{output}/{path}`{logged}; its outputs{yet}: {}{hint}",
            run.name,
            stored.format_output_names()
        )));
    };
    let store = app.controller.blobs().local().clone();
    let bytes = tree.encode();
    keep(app, caller, workspace, run_blocking(move || Ok(store.put(bytes)?)).await?, model, audience).await?;
    model.is_file = is_file;
    let metrics_at_save = Box::pin(load_metrics_at_save(app, &addressed, output)).await?;
    let lineage = load_lineage(app, run.id).await?;
    model.lineage = Some(ModelLineage { source, run_id: Some(run_id), metrics_at_save, ..lineage });
    Ok(())
}

/// Returns the metrics at the save that `output` names, as `checkpoint@3` does. The run's last metrics may be far from them.
async fn load_metrics_at_save(
    app: &Services,
    addressed: &AddressedRun,
    output: &str,
) -> ReconcileResult<BTreeMap<String, Value>> {
    let Some(number) = output.split_once('@').and_then(|(_, number)| number.parse::<u32>().ok()) else {
        return Ok(BTreeMap::new());
    };
    let element = addressed.element.unwrap_or(0);
    let saves =
        RunCheckpoints::of(app, &addressed.run, element).await?.list(app, &addressed.run, element).await?;
    let metrics = saves.items.into_iter().filter(|save| save.number == number).flat_map(|save| save.metrics);
    Ok(metrics.map(|(key, value)| (key, serde_json::json!(value))).collect())
}

fn extract_part(whole: &FolderTree, path: &str) -> ReconcileResult<Option<(FolderTree, bool)>> {
    whole.extract_part(path).map_err(|error| invalid(format!("`{path}` cannot be used on its own: {error}")))
}

/// Returns a hint for an error message about where else the files may be that an address did not find. The hint may be
/// empty.
async fn build_hint(app: &Services, addressed: &AddressedRun, is_workdir: bool) -> ReconcileResult<String> {
    let AddressedRun { run, element, .. } = addressed;
    Ok(if addressed.is_whole_array() {
        format!(
            "; each element of an array has its own directory, so begin the path with an index, or name the run as '{}[INDEX]'",
            run.name
        )
    } else if is_workdir && has_checkpoint(&RunCheckpoints::of(app, run, element.unwrap_or(0)).await?) {
        format!(
            "; for a path in its checkpoint, add `--output-name checkpoint` to `model register`, or submit with `--include PATH=checkpoint:{}`",
            run.name
        )
    } else {
        String::new()
    })
}

fn has_checkpoint(checkpoints: &RunCheckpoints) -> bool {
    checkpoints.saves.first().is_some_and(|save| save.entries.iter().any(SavedEntry::is_in_directory))
}

/// A file or directory among those of a run. Its methods return it as a tree, with whether it is one file.
struct RunFiles<'a> {
    app: &'a Services,
    caller: &'a Requester,
    addressed: &'a AddressedRun,
    path: String,
    audience: FileAudience,
}

impl RunFiles<'_> {
    async fn take_from_workdir(&self, save: Option<u32>) -> ReconcileResult<Option<(FolderTree, bool)>> {
        let AddressedRun { run, element, .. } = self.addressed;
        // A save is whole, even while the run goes on.
        if save.is_none() {
            self.addressed.check_whole()?;
            if !self.addressed.has_ended(self.app).await? {
                return Ok(None);
            }
        }

        let scope = WorkdirScope { outputs: OutputScope { element: *element, attempt: None }, save };
        let workdir = RunWorkdir::load(self.app, &self.caller.user, run, scope).await?;
        let part = self.extract(workdir.build_tree()?).await?;
        if let Some((tree, _)) = &part {
            workdir.import(self.app, self.caller, tree).await?;
        }
        Ok(part)
    }

    async fn take_from_checkpoint(&self, save: Option<u32>) -> ReconcileResult<Option<(FolderTree, bool)>> {
        let AddressedRun { run, element, .. } = self.addressed;
        let mut checkpoints =
            RunCheckpoints::read_as(self.app, Some(&self.caller.user), run, element.unwrap_or(0)).await?;
        if let Some(number) = save {
            checkpoints = checkpoints.select(&run.name, number)?;
        }
        checkpoints.hide_credentials(self.app).await?;

        let Some(latest) = checkpoints.saves.first() else { return Ok(None) };
        let part = self.extract(latest.directory_tree().map_err(internal)?.0).await?;
        if let Some((tree, _)) = &part {
            checkpoints.import(self.app, self.caller, &run.workspace, tree).await?;
        }
        Ok(part)
    }

    async fn extract(&self, mut whole: FolderTree) -> ReconcileResult<Option<(FolderTree, bool)>> {
        let is_named = matches!(whole.get(&self.path), Some(TreeKind::File { .. }));
        if self.audience == FileAudience::Workspace && !is_named {
            whole = remove_credentials(self.app, whole).await?;
        }
        extract_part(&whole, &self.path)
    }
}

/// Sets the files and the lineage of `model` from the artifacts at `source`, which were logged with MLflow in the
/// workspace.
pub async fn from_artifacts(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    source: &str,
    model: &mut ModelDefinition,
) -> ReconcileResult<()> {
    let folder = store_folder(app, workspace, source).await?;
    keep(app, caller, workspace, folder.tree, model, FileAudience::Workspace).await?;
    model.is_file = folder.is_file;
    let lineage = load_job_lineage(app, workspace, folder.job).await?;
    let run_id = folder.run_id;
    let model_id = folder.model_id;
    model.lineage = Some(ModelLineage { source: source.to_owned(), run_id, model_id, ..lineage });
    Ok(())
}

/// Marks the metrics and parameters of a new model version to be kept after its job is deleted. This is done before the
/// version is added, so that no version is without them.
pub async fn keep_results(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    model: &ModelDefinition,
) -> ReconcileResult<()> {
    let Some(lineage) = model.lineage.as_ref().filter(|lineage| lineage.run.is_some()) else { return Ok(()) };
    for (kind, key) in [(ItemKind::Run, &lineage.run_id), (ItemKind::Model, &lineage.model_id)] {
        let Some(key) = key.clone() else { continue };
        match track(app, caller, workspace, (kind, key), TrackingChange::Keep).await {
            // No version was added yet, so the client may safely repeat its request.
            Err(problem) if problem.is_uncertain() => return Err(TrackError::Lagging.into()),
            // Ignore a missing run, because a copied version may refer to a run that was permanently deleted.
            Err(problem) if !problem.is_missing() => return Err(problem),
            _ => {}
        }
    }
    Ok(())
}

/// Sets the stored folder `digest` as the content of `model`, and records the folder as the caller's upload for
/// `audience`.
async fn keep(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    digest: Digest,
    model: &mut ModelDefinition,
    audience: FileAudience,
) -> ReconcileResult<()> {
    let (tree, _memory) = outputs::tree(app, digest).await?;
    if model.kind.is_none() && tree.get("MLmodel").is_some() {
        model.kind = Some(DataKind::MlflowModel.name().to_owned());
    }
    model.path = Some(ContentAddress::Tree(digest).to_string());
    // Record the upload, because the tree is new and admission would not know its owner.
    let content = tree.contents().into_iter().chain([digest]).collect();
    match audience {
        FileAudience::Job => app.admission.note_private_access(&caller.user, workspace, content).await?,
        FileAudience::Workspace => app.admission.note_upload(&caller.user, Some(workspace), content).await?,
    }
    Ok(())
}

/// Loads the lineage of the run named `job`. What a run has logged outlasts the run, so the lineage may have only the
/// name.
pub async fn load_job_lineage(
    app: &Services,
    workspace: &str,
    job: Option<String>,
) -> ReconcileResult<ModelLineage> {
    let of = workspace.to_owned();
    let name = job.clone();
    match app.read(move |core| core.state().find_run(&of, &name?).map(|(run, _)| run)).await? {
        Some(run) => load_lineage(app, run).await,
        None => Ok(ModelLineage { run: job, ..ModelLineage::default() }),
    }
}

async fn load_lineage(app: &Services, run: RunId) -> ReconcileResult<ModelLineage> {
    let (row, body) = history::run(app, run).await?;
    let mut job: Value = serde_json::from_slice(&body).map_err(internal)?;
    let text = |key: &str| job[key].as_str().map(str::to_owned);
    let command = text("command");
    let code = text("code");
    let mut map = |key: &str| serde_json::from_value(job[key].take()).unwrap_or_default();
    let inputs = map("inputs");
    let properties = map("properties");
    Ok(ModelLineage {
        run: Some(row.submit.name),
        command,
        code,
        inputs,
        properties,
        ..ModelLineage::default()
    })
}
