//! Holds, releases, changes and deletes runs.

use crate::app::App;
use crate::caller::Caller;
use crate::guard::run_token;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use crate::{history_view, live_view};
use actix_web::{HttpResponse, delete, post, web};
use tidegate_api::{DependsOnName, RunChange, RunDependency};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::job::{After, DependsOn, RunRepair, RunSetting};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_spec::CommandJob;

/// The highest priority of a run, as in job files.
const PRIORITY_MAX: u8 = 100;

/// Holds a run: none of its elements starts until the run is released. Running elements are not stopped.
#[utoipa::path(operation_id = "hold_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 204, description = "The run was put on hold."),
))]
#[post("/api/v1/runs/{name}/hold")]
pub(crate) async fn hold(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    set_held(&app, &caller, key, scope.name(), name.into_inner(), true).await
}

/// Releases a held run, so that its elements start again.
#[utoipa::path(operation_id = "release_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 204, description = "The run was released."),
))]
#[post("/api/v1/runs/{name}/release")]
pub(crate) async fn release(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    set_held(&app, &caller, key, scope.name(), name.into_inner(), false).await
}

async fn set_held(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    workspace: String,
    run: String,
    held: bool,
) -> ApiResult {
    run_token::check_control(app, caller, &workspace, &run).await?;
    app.execute(caller, key, ClientCommand::Hold { workspace, run, held }).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Changes settings of a run that has not ended. Either all given settings are changed, or none.
///
/// Other settings are part of the submission: submit the run again under another name to change them.
#[utoipa::path(operation_id = "set_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery),
    request_body = RunChange, responses(
    (status = 204, description = "The settings were changed."),
))]
#[post("/api/v1/runs/{name}/set")]
pub(crate) async fn set(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    change: JsonBody<RunChange>,
) -> ApiResult {
    let mut change = change.into_inner().0;
    let workspace = scope.name();
    let run = name.into_inner();
    run_token::check_control(&app, &caller, &workspace, &run).await?;
    if caller.attempt().is_some() && (change.priority.is_some() || change.team.is_some()) {
        return Err(run_token::refusal());
    }
    let is_of_command =
        change.timeout.is_some() || change.expected_time.is_some() || change.max_concurrent.is_some();
    if is_of_command && live_view::run(&app, workspace.clone(), run.clone()).await?.settings.tree.has_steps {
        return Err(bad_request(format!(
            "run {run} runs no command itself, so only its priority and team can change; change the run of one of its steps or trials"
        )));
    }
    if let Some(count) = change.instance_count {
        // The planner places a run of one node as no gang, and the run would wait for ever.
        if count < 2 {
            let detail = "a job of several nodes keeps at least 2; for one node, submit it again";
            return Err(bad_request(detail).at("instance_count"));
        }
        check_amounts_per_node(&app, &workspace, &run).await?;
    }
    if change.team.is_some() || change.pool.is_some() {
        let state = app.read(|core| core.state().fork()).await?;
        if let Some((id, _)) = state.find_run(&workspace, &run) {
            tidegate_admission::check_team_change(
                &state,
                id,
                change.team.as_deref(),
                change.pool.as_deref(),
            )?;
        }
    }
    if change.timeout.is_some()
        && change.expected_time.is_none()
        && expects_its_limit(&app, &workspace, &run).await?
    {
        change.expected_time = change.timeout;
    }
    app.execute(&caller, key, ClientCommand::SetRun { workspace, run, settings: parse_settings(change)? })
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Refuses a run other than a batch script whose nodes need the same however many there are.
async fn check_amounts_per_node(app: &App, workspace: &str, name: &str) -> ApiResult<()> {
    let run = live_view::run(app, workspace.to_owned(), name.to_owned()).await?;
    let job = CommandJob::from_json_bytes(&history_view::run(app, run.id).await?.1).map_err(internal)?;
    let is_per_node = job.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.ntasks.is_none())
        && !job.environment_variables.contains_key("SLURM_GPUS");
    if is_per_node {
        return Ok(());
    }
    let detail = "only a Slurm script without --ntasks and --gpus can get another number of nodes; submit the job again";
    Err(bad_request(detail).at("instance_count"))
}

/// Returns `true` if the scheduler uses the run's time limit as its expected time, because the run states none of its
/// own.
async fn expects_its_limit(app: &App, workspace: &str, name: &str) -> ApiResult<bool> {
    let run = live_view::run(app, workspace.to_owned(), name.to_owned()).await?;
    let job = CommandJob::from_json_bytes(&history_view::run(app, run.id).await?.1).map_err(internal)?;
    let limit = run.settings.attempts.time_limit.or(job.expected_time().map(Millis::seconds));
    Ok(job.tidegate.expected_time.is_none() && run.expected == limit.filter(|limit| limit.0 > 0))
}

fn convert_dependency(RunDependency { run, on }: RunDependency) -> After {
    let on = match on {
        DependsOnName::Completed => DependsOn::Completed,
        DependsOnName::Failed => DependsOn::Failed,
        DependsOnName::Ended => DependsOn::Ended,
    };
    After::new(run, on)
}

fn parse_settings(change: RunChange) -> Result<Vec<RunSetting>, ApiError> {
    let RunChange {
        priority,
        team,
        expected_time,
        max_concurrent,
        timeout,
        keep_files,
        scratch,
        pool,
        class,
        partitions,
        instance_count,
        begin,
        after,
    } = change;
    let mut repair = RunRepair::default();
    (repair.pool, repair.class) = (pool, class);
    repair.partitions = partitions;
    repair.members = instance_count;
    repair.after = after.map(|after| after.into_iter().map(convert_dependency).collect());
    if let Some(begin) = begin {
        let invalid = || bad_request("`begin` must be a time such as 2027-03-31T16:00:00Z").at("begin");
        repair.begin = Some(WallMicros(begin.micros().ok_or_else(invalid)?));
    }
    if priority.is_some_and(|priority| priority > PRIORITY_MAX) {
        return Err(bad_request(format!("`priority` must be 0 to {PRIORITY_MAX}")).at("priority"));
    }
    let scratch = scratch.as_deref().map(tidegate_spec::parse_scratch).transpose();
    let scratch = scratch.map_err(|error| bad_request(format!("`scratch`: {error}")).at("scratch"))?;
    let settings = [
        priority.map(RunSetting::Priority),
        team.map(|team| RunSetting::Team(Some(team).filter(|team| !team.is_empty()))),
        expected_time.map(|time| RunSetting::ExpectedTime((time > 0).then(|| Millis::seconds(time)))),
        max_concurrent.map(|max| RunSetting::MaxConcurrent((max > 0).then_some(max))),
        timeout.map(|limit| RunSetting::TimeLimit(Millis::seconds(limit))),
        keep_files.map(RunSetting::KeepBytes),
        scratch.map(RunSetting::Scratch),
        (repair != RunRepair::default()).then(|| RunSetting::Repair(Box::new(repair))),
    ];
    let settings: Vec<RunSetting> = settings.into_iter().flatten().collect();
    if settings.is_empty() { Err(bad_request("name at least one setting to change")) } else { Ok(settings) }
}

/// Deletes an ended run now, with its logs and outputs.
///
/// Refused while a run that has not ended depends on it.
#[utoipa::path(operation_id = "delete_run", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 204, description = "The run was deleted."),
))]
#[delete("/api/v1/runs/{name}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    tidegate_reconcile::homes::settle_run(&app, &scope.name(), &name).await?;
    app.execute(&caller, key, ClientCommand::DeleteRun { workspace: scope.name(), run: name.into_inner() })
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_values_remove_a_setting() {
        let change = RunChange {
            priority: Some(80),
            team: Some(String::new()),
            expected_time: Some(90),
            max_concurrent: Some(0),
            ..RunChange::default()
        };
        let expected = vec![
            RunSetting::Priority(80),
            RunSetting::Team(None),
            RunSetting::ExpectedTime(Some(Millis::seconds(90))),
            RunSetting::MaxConcurrent(None),
        ];
        assert_eq!(parse_settings(change).expect("a valid change"), expected);
        let status = |change| parse_settings(change).map_err(|problem| problem.status);
        assert_eq!(status(RunChange::default()), Err(400));
        assert_eq!(status(RunChange { priority: Some(101), ..RunChange::default() }), Err(400));
    }
}
