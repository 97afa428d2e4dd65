//! Schedules: their definitions, their pause, and their times.

use super::kind::{AssetCall, DefinitionSchema, HookFuture, KindHandler, PreparedPut, parse_definition};
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters::WorkspaceQuery;
use crate::routes::runs::stored_job::load_as_template;
use actix_web::{HttpResponse, delete, get, post, web};
use serde_json::{Value, json};
use std::collections::HashSet;
use tidegate_admission::{
    AdmissionError, AdmissionFault, CheckedDefinition, Submissions, SubmitPurpose, collect_references,
    parse_reference,
};
use tidegate_api::{AssetPut, JobCopy, Page, ScheduleDefinition, ScheduleStatus, ScheduleTriggered};
use tidegate_reconcile::admit_request;
use tidegate_reconcile::assets::command;
use tidegate_reconcile::assets::owners::require_owner;
use tidegate_reconcile::schedules::stored::{StoredSchedule, now, request, user_created};
use tidegate_reconcile::stored_job::PasswordPolicy;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::asset::{AssetKey, AssetKind, PAUSED, ScheduleKind};
use tidegate_scheduler::command::{AssetChange, ClientCommand};
use tidegate_spec::{DataPath, Trigger};

/// The maximum length of a schedule's name, which leaves space for the time in the names of its runs.
const NAME_LENGTH: usize = 200;

impl KindHandler for ScheduleKind {
    fn schema(&self) -> DefinitionSchema {
        DefinitionSchema::of::<ScheduleDefinition>()
    }

    /// Checks the definition of a schedule, and collects the content that its job refers to, which the schedule keeps
    /// alive. The assets that the job names are pinned only when a run is due.
    fn check(&self, definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let schedule: ScheduleDefinition = parse_definition(definition)?;
        Trigger::from_json(&schedule.trigger)
            .map_err(|error| AdmissionFault::Spec { prefix: "definition.trigger.", errors: vec![error] })?;
        let mut references = collect_references(&schedule.create_job, "definition.create_job")?;
        if let Some(times) = schedule.create_job["tidegate"]["code_times"].as_str() {
            references.push(parse_reference(
                "definition.create_job.tidegate.code_times".to_owned(),
                &DataPath::parse(times),
            )?);
        }
        let mut seen = HashSet::new();
        references.retain(|reference| seen.insert(reference.content()));
        CheckedDefinition::new(&schedule, references)
    }

    fn prepare<'a>(
        &self,
        call: AssetCall<'a>,
        wanted: &'a mut AssetPut,
        _purpose: SubmitPurpose,
    ) -> HookFuture<'a, PreparedPut> {
        Box::pin(async move {
            complete(call, wanted).await?;
            Ok(PreparedPut::default())
        })
    }
}

/// Lists the schedules of a workspace with their upcoming and most recent trigger times.
#[utoipa::path(operation_id = "list_schedule_statuses", tag = "schedules", params(WorkspaceQuery), responses(
    (status = 200, description = "All schedules of the workspace.", body = Page<ScheduleStatus>),
))]
#[get("/api/v1/schedules:status")]
pub(crate) async fn list_statuses(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    let workspace = scope.name();
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let mut all = Vec::new();
    for (name, _) in assets.of_kind(&workspace, AssetKind::SCHEDULE) {
        let schedule = StoredSchedule::load(&app.controller, &key_of(&scope, name)).await?;
        all.extend(schedule.map(|schedule| schedule.status(&app.controller)));
    }
    Ok(HttpResponse::Ok().json(Page::whole(all)))
}

/// Returns the upcoming and most recent trigger times of a schedule.
#[utoipa::path(operation_id = "get_schedule_status", tag = "schedules",
    params(("name" = String, Path, description = "The name of the schedule."), WorkspaceQuery), responses(
    (status = 200, description = "The upcoming and most recent trigger times of the schedule.", body = ScheduleStatus),
))]
#[get("/api/v1/schedules/{name}/status")]
pub(crate) async fn get_status(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    respond_with_status(&app, &key_of(&scope, &name)).await
}

/// Pauses a schedule. Runs that it has already submitted continue.
#[utoipa::path(operation_id = "pause_schedule", tag = "schedules",
    params(("name" = String, Path, description = "The name of the schedule."), WorkspaceQuery), responses(
    (status = 200, description = "The schedule was paused.", body = ScheduleStatus),
))]
#[post("/api/v1/schedules/{name}/pause")]
pub(crate) async fn pause(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    set_paused(&app, &caller, key, key_of(&scope, &name), true).await
}

/// Resumes a schedule. No runs are submitted for the trigger times that passed during the pause.
#[utoipa::path(operation_id = "resume_schedule", tag = "schedules",
    params(("name" = String, Path, description = "The name of the schedule."), WorkspaceQuery), responses(
    (status = 200, description = "The schedule was resumed.", body = ScheduleStatus),
))]
#[post("/api/v1/schedules/{name}/resume")]
pub(crate) async fn resume(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    set_paused(&app, &caller, key, key_of(&scope, &name), false).await
}

/// Submits the job of a schedule now, as a run of the caller. The schedule's trigger times are unchanged.
#[utoipa::path(operation_id = "trigger_schedule", tag = "schedules",
    params(("name" = String, Path, description = "The name of the schedule."), WorkspaceQuery), responses(
    (status = 200, description = "The run was submitted. The body contains its name.", body = ScheduleTriggered),
))]
#[post("/api/v1/schedules/{name}/trigger")]
pub(crate) async fn run_now(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let asset = key_of(&scope, &name);
    let schedule = StoredSchedule::load(&app.controller, &asset).await?;
    let schedule = schedule.ok_or_else(|| Refusal::unknown_asset(&asset, None))?;
    let JobCopy { job, warnings, .. } = schedule.job().copy_for(caller.user(), PasswordPolicy::Keep);
    let mut wanted = request(&asset, &job, now(), Some(key.run_name(0)));
    tidegate_reconcile::upgrade::migrate_job(&app, &asset, &mut wanted.job).await?;
    let run = wanted.name.clone().unwrap_or_default();
    let known = run.clone();
    // A retried request has the same run name but a different time, so submit only if the run does not exist yet.
    if app.read(move |core| core.state().find_run(&asset.workspace, &known).is_none()).await? {
        let submissions = Submissions::of_stored(&app.admission, caller.user());
        let job = admit_request(&app, &caller, &submissions, wanted, &String::new).await?.job;
        app.execute(&caller, key, ClientCommand::Submit(job)).await?;
    }
    Ok(HttpResponse::Ok().json(ScheduleTriggered { run, warnings }))
}

/// Deletes a schedule, regardless of its version. Its runs are kept.
#[utoipa::path(operation_id = "delete_whole_schedule", tag = "schedules",
    params(("name" = String, Path, description = "The name of the schedule."), WorkspaceQuery), responses(
    (status = 204, description = "The schedule was deleted."),
))]
#[delete("/api/v1/schedules/{name}")]
pub(crate) async fn remove(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let asset = key_of(&scope, &name);
    require_owner(&app, &caller, &asset).await?;
    app.execute(&caller, key, command(asset, AssetChange::Delete { version: None })).await?;
    Ok(HttpResponse::NoContent().finish())
}

fn key_of(scope: &WorkspaceQuery, name: &str) -> AssetKey {
    AssetKey::new(&scope.name(), AssetKind::SCHEDULE, name)
}

async fn respond_with_status(app: &App, asset: &AssetKey) -> ApiResult {
    let schedule = StoredSchedule::load(&app.controller, asset).await?;
    let schedule = schedule.ok_or_else(|| Refusal::unknown_asset(asset, None))?;
    Ok(HttpResponse::Ok().json(schedule.status(&app.controller)))
}

async fn set_paused(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    asset: AssetKey,
    paused: bool,
) -> ApiResult {
    // Do nothing if the state is unchanged, because resuming a schedule that is not paused would skip a run that is
    // due.
    if load_owned(app, caller, &asset).await?.is_some_and(|schedule| schedule.is_paused() != paused) {
        let labels = [(PAUSED.to_owned(), paused.then(String::new))].into();
        app.execute(caller, key, command(asset.clone(), AssetChange::Label { version: None, labels }))
            .await?;
    }
    respond_with_status(app, &asset).await
}

/// Loads the schedule `asset`, or returns `None` if it does not exist. Fails if `caller` may not change it.
async fn load_owned(app: &App, caller: &Caller, asset: &AssetKey) -> ApiResult<Option<StoredSchedule>> {
    require_owner(app, caller, asset).await?;
    Ok(StoredSchedule::load(&app.controller, asset).await?)
}

/// Completes a new version of a schedule with its owner and its whole job. Fails if its run would be refused now.
async fn complete(call: AssetCall<'_>, wanted: &mut AssetPut) -> ApiResult<()> {
    let AssetCall { app, caller, asset } = call;
    let Some(keys) = wanted.definition.as_object_mut() else { return Ok(()) };
    let is_new = load_owned(app, caller, asset).await?.is_none();
    let trigger = keys.get("trigger").and_then(|trigger| Trigger::from_json(trigger).ok());
    if is_new && trigger.is_some_and(|trigger| trigger.times_after(now(), now()).next().is_none()) {
        let why = "no time of this trigger is to come; check its days and its `end_time`";
        return Err(bad_request(why).at("definition.trigger"));
    }
    if wanted.version.is_some() {
        return Err(
            bad_request("a schedule has one version, which the server numbers; leave it out").at("version")
        );
    }
    if asset.name.len() > NAME_LENGTH {
        return Err(bad_request(format!("the name of a schedule has at most {NAME_LENGTH} characters")));
    }
    keys.insert("owner".to_owned(), caller.user().into());
    keys.insert("owner_created".to_owned(), json!(user_created(&app.controller, caller.user())));
    let Some(job) = keys.get_mut("create_job") else { return Ok(()) };
    let named = job.as_object_mut().and_then(|overrides| overrides.shift_remove("job"));
    if let Some(named) = named.or_else(|| job.is_string().then(|| std::mem::replace(job, json!({})))) {
        let name = named.as_str().and_then(|text| text.strip_prefix("azureml:")).ok_or_else(|| {
            bad_request("write the job itself, or name a run as `azureml:RUN`").at("definition.create_job")
        })?;
        // Hide the owner's passwords, because an overridden command could print them. Admission rejects hidden
        // passwords, so the overrides must replace them.
        let stored = load_as_template(app, &asset.workspace, name).await?;
        let copy = stored.copy_for(caller.user(), PasswordPolicy::HideFromOthers).job;
        let overrides = std::mem::replace(job, copy);
        let mut inputs = overrides["inputs"].as_object().into_iter().flat_map(|all| all.keys());
        if let Some(name) =
            inputs.find(|input| job["inputs"].get(input.as_str()).is_none() && job["component"].is_null())
        {
            return Err(bad_request("the run has no such input")
                .at(format!("definition.create_job.inputs.{name:.100}")));
        }
        overlay(job, overrides);
    }
    let try_out = async {
        let submissions = Submissions::of_new_schedule(&app.admission, caller.user());
        // Run names contain the scheduled time, so a time in the far future cannot collide with an existing run.
        let request = request(asset, job, now() + (1 << 31), None);
        let job = admit_request(app, caller, &submissions, request, &String::new).await?.job;
        app.try_out(caller, ClientCommand::Submit(job)).await?;
        Ok(())
    };
    try_out.await.map_err(|mut problem: ApiError| {
        problem.0.key = problem.0.key.take().map(|key| key.replacen("job", "definition.create_job", 1));
        problem
    })
}

/// Merges `over` into `value`. Maps are merged key by key, and any other value is replaced.
fn overlay(value: &mut Value, over: Value) {
    match (value, over) {
        (Value::Object(keys), Value::Object(overrides)) => {
            overrides
                .into_iter()
                .for_each(|(key, over)| overlay(keys.entry(key).or_insert(Value::Null), over));
        }
        (value, over) => *value = over,
    }
}
