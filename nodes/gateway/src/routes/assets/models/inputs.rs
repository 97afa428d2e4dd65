//! Pins the inputs that a run has logged with MLflow: the job gets the address of their files as they are now.

use crate::app::App;
use crate::caller::Caller;
use crate::problem::ApiResult;
use crate::routes::mlflow::artifacts::folder_of;
use serde_json::Value;
use tidegate_api::{MODEL_PROPERTY, SubmitRequest};
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_spec::{CommandJob, DataKind, is_logged_address};

/// It is cheap for a job without such inputs, since every job is asked.
pub(crate) async fn pin_logged(
    app: &App,
    caller: &Caller,
    mut request: SubmitRequest,
) -> ApiResult<SubmitRequest> {
    let logged = |(name, input): (&String, &Value)| {
        let address = input["path"].as_str().filter(|path| is_logged_address(path))?;
        app.config.outside.mirror(address).is_none().then(|| (name.clone(), address.to_owned()))
    };
    let inputs: Vec<_> = request.job["inputs"].as_object().into_iter().flatten().filter_map(logged).collect();
    // Admission refuses an invalid job.
    if inputs.is_empty() || CommandJob::from_json(&request.job).is_err() {
        return Ok(request);
    }
    let workspace = request.workspace.as_deref().unwrap_or(DEFAULT_WORKSPACE);
    app.require(caller, AccessRole::Contributor, workspace)?;
    for (name, address) in inputs {
        let folder = Box::pin(folder_of(app, workspace, &address)).await;
        let folder = folder.map_err(|problem| problem.at(format!("job.inputs.{name}.path")))?;
        let input = &mut request.job["inputs"][&name];
        input["path"] = format!("tree:{}", folder.tree).into();
        // Nodes give the path of a folder's only file for this type alone.
        if folder.is_file {
            input["type"] = DataKind::UriFile.name().into();
        }
        request.job["properties"][format!("{MODEL_PROPERTY}{name}")] = address.into();
    }
    Ok(request)
}
