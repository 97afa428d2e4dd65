//! Pins the inputs that a run has made, as outputs or with MLflow: the job gets the address of their files as they are now.

use super::source;
use crate::assets::data::source::remote_output;
use crate::error::{ReconcileResult, internal};
use crate::rights::require_role;
use crate::runs::artifacts::folder_of;
use crate::services::Services;
use serde_json::{Value, json};
use tidegate_api::{MODEL_PROPERTY, ModelDefinition, SubmitRequest};
use tidegate_scheduler::access::{AccessRole, Requester};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_spec::{CommandJob, DataKind, PipelineDocument, is_logged_address};

/// It is cheap for a command without such inputs, since every job is asked.
pub async fn pin_logged(
    app: &Services,
    caller: &Requester,
    mut request: SubmitRequest,
) -> ReconcileResult<SubmitRequest> {
    let workspace = request.workspace.as_deref().unwrap_or(DEFAULT_WORKSPACE);
    if !PipelineDocument::is_pipeline(&request.job) {
        pin(app, caller, workspace, &mut request.job, "job").await?;
        return Ok(request);
    }
    let mut document = PipelineDocument::from_json(request.job.take());
    for mut part in document.parts().into_iter().filter(|part| !part.job.inputs.is_empty()) {
        let (mut job, key) = (json!(part.job), format!("job.{}", part.key));
        if pin(app, caller, workspace, &mut job, key.trim_end_matches('.')).await? {
            part.job = CommandJob::from_json(&job).map_err(internal)?;
            document.set_part(&part);
        }
    }
    Ok(SubmitRequest { job: document.json, ..request })
}

/// Returns whether it has changed the command job, which stands at `key`.
async fn pin(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    job: &mut Value,
    key: &str,
) -> ReconcileResult<bool> {
    let logged = |(name, input): (&String, &Value)| {
        let address = input["path"].as_str().filter(|path| is_logged_address(path))?;
        app.outside.mirror(address).is_none().then(|| (name.clone(), address.to_owned()))
    };
    let inputs: Vec<_> = job["inputs"].as_object().into_iter().flatten().filter_map(logged).collect();
    // Admission refuses an invalid job.
    if inputs.is_empty() || CommandJob::from_json(job).is_err() {
        return Ok(false);
    }
    require_role(&app.controller.users(), &caller.user, AccessRole::Contributor, Some(workspace))?;
    for (name, address) in inputs {
        let found = Box::pin(content(app, caller, workspace, &address)).await;
        let (path, is_file) = found.map_err(|problem| problem.at(format!("{key}.inputs.{name}.path")))?;
        let input = &mut job["inputs"][&name];
        input["path"] = path.into();
        // Nodes give the path of a folder's only file for this type alone.
        if is_file {
            input["type"] = DataKind::UriFile.name().into();
        }
        job["properties"][format!("{MODEL_PROPERTY}{name}")] = address.into();
    }
    Ok(true)
}

/// The address of a folder with the files or of their place in a datastore, and whether `address` names its only file.
async fn content(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    address: &str,
) -> ReconcileResult<(String, bool)> {
    if let Some((_, remote)) = remote_output(app, workspace, address).await? {
        return Ok((remote, false));
    }
    if address.starts_with("azureml:") {
        let mut files = ModelDefinition { path: Some(address.to_owned()), ..ModelDefinition::default() };
        source::fill(app, caller, workspace, &mut files).await?;
        return Ok((files.path.unwrap_or_default(), files.is_file));
    }
    let folder = folder_of(app, workspace, address).await?;
    Ok((format!("tree:{}", folder.tree), folder.is_file))
}
