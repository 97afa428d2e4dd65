//! Finds and changes the runs and models that are tracked with MLflow.

use crate::error::ReconcileResult;
use crate::rights::attempt_of;
use crate::runs::history;
use crate::services::Services;
use tidegate_controller::TrackError;
use tidegate_history::tracking::ItemKind::{self, Run};
use tidegate_history::tracking::{
    TrackedItem, TrackingAuthor, TrackingChange, TrackingRefusal, TrackingRequest,
};
use tidegate_scheduler::access::{AccessRole, Requester};
use tidegate_scheduler::version::OLDEST;
use tidegate_store::tracking::{job_of_run_id, job_run_id};

pub fn is_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns the MLflow id of the run that `given` names, either by its id or, as in Azure ML, by the name of its job.
/// `NAME[3]` is an element of an array.
pub async fn run_key(app: &Services, workspace: &str, given: &str) -> ReconcileResult<String> {
    if job_of_run_id(given).is_some() {
        return Ok(given.to_owned());
    }
    let element = given.strip_suffix(']').and_then(|rest| rest.split_once('['));
    let (name, element) =
        element.and_then(|(name, number)| Some((name, number.parse().ok()?))).unwrap_or((given, 0));
    let place = workspace.to_owned();
    let name = name.to_owned();
    let job = app.read(move |core| core.state().find_run(&place, &name).map(|(id, _)| id)).await?;
    let workspace = workspace.to_owned();
    let key = given.chars().take(300).collect::<String>();
    match job.map(|job| job_run_id(job, element)) {
        // A job's name may look like an MLflow run ID, but the run that really has this ID takes precedence.
        Some(of_job) if is_id(given) => {
            history::query(app, move |history| {
                Ok(history.find_tracked(&workspace, Run, &key)?.map_or(of_job, |_| key))
            })
            .await
        }
        of_job => Ok(of_job.unwrap_or(key)),
    }
}

/// Finds a tracked run of the workspace by its id or by the name of its job.
pub async fn find(app: &Services, workspace: &str, given: &str) -> ReconcileResult<TrackedItem> {
    let key = run_key(app, workspace, given).await?;
    let workspace = workspace.to_owned();
    history::query(app, move |history| {
        history
            .find_tracked(&workspace, Run, &key)?
            .ok_or_else(|| TrackError::Refused(TrackingRefusal::Unknown(Run, key)).into())
    })
    .await
}

/// Applies `change` to a tracked item on behalf of a user or an attempt, and returns the item's id.
pub async fn track(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    (kind, key): (ItemKind, String),
    change: TrackingChange,
) -> ReconcileResult<String> {
    let user = caller.user.clone();
    let attempt = attempt_of(caller);
    let is_operator = app.controller.users().role(&user, Some(workspace)) >= Some(AccessRole::Operator);
    let job = job_of_run_id(&key);
    let job_owner = app.read(move |core| job.map(|(job, _)| core.state().owner(job).to_owned())).await?;
    let version = Some(OLDEST);
    let from = caller.from.clone();
    let author = TrackingAuthor { user, from, is_operator, attempt };
    let request =
        TrackingRequest { workspace: workspace.to_owned(), author, kind, key, job_owner, change, version };
    Ok(app.controller.track(&request).await?)
}
