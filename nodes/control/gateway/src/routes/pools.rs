//! Lists, shows, creates, changes and deletes pools.

pub(crate) mod accelerators;
mod agent_rights;
pub(crate) mod bookings;
pub(crate) mod costs;
pub(crate) mod directories;
pub(crate) mod gpu_models;
pub(crate) mod gpu_timeline;
pub(crate) mod gpus;
pub(crate) mod machine_pools;
pub(crate) mod nodes;
mod options;
pub(crate) mod overview;
pub(crate) mod policy;
pub(crate) mod providers;
pub(crate) mod quotas;
mod rented_pools;
pub(crate) mod run_quotas;
pub(crate) mod shares;
pub(crate) mod sizes;
mod stall_rules;

use super::parameters::WorkspaceQuery;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use crate::vocabulary;
use actix_web::{HttpResponse, delete, get, post, put, web};
use serde_json::{Map, Value, json};
use sizes::find_catalogue_size;
use tidegate_api::{DrainReason, Page, PoolChange, PoolDelete, PoolView, PutEffect, PutPreview, read_region};
use tidegate_controller::{InvalidSettings, LocalSettings};
use tidegate_reconcile::capacity::pools::view_settings;
use tidegate_reconcile::capacity::unknown_names;
use tidegate_scheduler::access::{AccessRole, Requester, SERVER_USER};
use tidegate_scheduler::command::{ClientCommand, PoolSettings};
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Refusal, State};
use tidegate_spec::{POOL_SETTINGS, PoolSpec, find_unsupported_in_pool, pool_setting_like};

/// Lists the pools of a workspace, or of all workspaces if none is named.
#[utoipa::path(operation_id = "list_pools", tag = "pools", params(WorkspaceQuery), responses(
    (status = 200, description = "All pools.", body = Page<PoolView>),
))]
#[get("/api/v1/pools")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    Ok(HttpResponse::Ok().json(Page::whole(load_views(&app, scope.into_inner().workspace).await?)))
}

/// Returns the pools of the workspace `only`, or of all workspaces.
pub(crate) async fn load_views(app: &App, only: Option<String>) -> ApiResult<Vec<PoolView>> {
    app.read(move |core| {
        let wanted = |pool: &Pool| only.as_ref().is_none_or(|name| *name == pool.settings.workspace);
        let pools = core.state().pools().filter(|(_, pool)| wanted(pool) && !pool.is_pruned);
        pools.map(|(id, pool)| view(core, id, pool)).collect::<Vec<_>>()
    })
    .await
}

/// Returns a pool.
#[utoipa::path(operation_id = "show_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery), responses(
    (status = 200, description = "The pool.", body = PoolView),
))]
#[get("/api/v1/pools/{name}")]
pub(crate) async fn show(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    respond_with_pool(&app, scope.name(), name.into_inner()).await
}

/// Creates a pool, or changes an existing one. Its VM size, tier and location cannot be changed.
///
/// The body has the keys of Azure ML's `amlcompute` files. The pool's `name` may be omitted. The key `tidegate` can
/// contain: the `team` whose quota the nodes use; the `order` in which runs start (`people`, `fair` or `strict`); how
/// runs share the nodes (`backfill`, `preemption`, `min_run_time`, `headroom`, `fallbacks`, `fallback_after`,
/// `yield_after`, `defragment`); how GPUs are allocated (`isolate_gpus`, `gpu_variable`); the rules
/// `on_stall` and `on_idle_gpus`; the `defaults`, `limits` and `classes` for runs; and settings for the provider, such
/// as `boot_delay_s` for the local one.
///
/// With `provider: static`, the nodes are machines that join. `cpus`, `memory` and `gpus` specify what each node
/// offers; without them, each machine is one node with all its resources. With the name of an account as `provider`,
/// the nodes are rented VMs: see `docs/reference/clouds.md`.
#[utoipa::path(operation_id = "put_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery),
    request_body(content = Value, description = "An `amlcompute` specification as JSON."), responses(
    (status = 200, description = "The created or changed pool.", body = PoolView),
))]
#[put("/api/v1/pools/{name}")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    body: JsonBody<Value>,
) -> ApiResult {
    let spec = read_spec(name.into_inner(), body.into_inner().0)?;
    apply(&app, &caller, key, &scope, spec).await
}

/// Changes some settings of an existing pool, and keeps all others.
#[utoipa::path(operation_id = "set_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery),
    request_body = PoolChange, responses(
    (status = 200, description = "The changed pool.", body = PoolView),
))]
#[post("/api/v1/pools/{name}/set")]
pub(crate) async fn set(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<PoolChange>,
) -> ApiResult {
    let pool = read_view(&app, scope.name(), name.into_inner()).await?;
    let present = PoolSpec::from_json(&pool.file()).map_err(problem::internal)?;
    let changed = present.with_changes(&wanted.changes).map_err(|error| problem::bad_change("", error))?;
    apply(&app, &caller, key, &scope, read_spec(pool.name, json!(changed))?).await
}

async fn apply(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    scope: &WorkspaceQuery,
    spec: PoolSpec,
) -> ApiResult {
    app.admission.check_pool_mounts(&scope.name(), &spec).await?;
    let rules = stall_rules::change(app, scope.name(), &spec).await?;
    let options = options::change(app, scope.name(), &spec).await?;
    let command = build_command(app, caller, scope.name(), &spec).await?;
    let warnings = rented_pools::list_warnings(app, &spec).await?;
    app.execute(caller, key, command).await?;
    if let Some(rules) = rules {
        app.execute(caller, key.part(1), rules).await?;
    }
    if let Some(options) = options {
        app.execute(caller, key.part(2), options).await?;
    }
    let mut applied = read_view(app, scope.name(), spec.name).await?;
    if let Some(rental) = &mut applied.rental {
        rental.warnings = warnings;
    }

    let state = app.read(|core| core.state().fork()).await?;
    let found = state.workspace(&applied.workspace).and_then(|id| state.find_pool(id, &applied.name));
    applied.warnings = found.map(|(id, _)| unknown_names::list_warnings(&state, id)).unwrap_or_default();
    Ok(HttpResponse::Ok().json(applied))
}

/// Reports whether a `PUT` with the same body would create the pool, change it or leave it as it is. Changes nothing.
///
/// Like the `PUT`, this request needs the role `operator`, unless the pool would be left as it is.
#[utoipa::path(operation_id = "dry_run_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery),
    request_body(content = Value, description = "An `amlcompute` specification as JSON."), responses(
    (status = 200, description = "The pool would be accepted.", body = PutPreview),
))]
#[post("/api/v1/pools/{name}/dry-run")]
pub(crate) async fn dry_run(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    body: JsonBody<Value>,
) -> ApiResult {
    let spec = read_spec(name.into_inner(), body.into_inner().0)?;
    let any_role = Caller(Requester { user: SERVER_USER.to_owned(), ..caller.0.clone() });
    let trial = app.try_out(&any_role, build_command(&app, &caller, scope.name(), &spec).await?).await?;
    let settings = |state: &State| {
        let (id, pool) = state.find_pool(state.workspace(&scope.name())?, &spec.name)?;
        if pool.is_pruned {
            return None;
        }
        Some((pool.settings.clone(), state.rentals().pool(id).map(|rented| rented.terms.clone())))
    };
    let keeps_rules = stall_rules::change(&app, scope.name(), &spec).await?.is_none();
    let keeps_options = options::change(&app, scope.name(), &spec).await?.is_none();
    let effect = match settings(&trial.before) {
        None => PutEffect::Created,
        before if before == settings(&trial.after) && keeps_rules && keeps_options => PutEffect::Unchanged,
        Some(_) => PutEffect::Changed,
    };
    if effect != PutEffect::Unchanged {
        app.require(&caller, AccessRole::Operator, &scope.name())?;
    }
    Ok(HttpResponse::Ok().json(PutPreview { effect, version: None }))
}

/// Builds the command that applies `spec` to a pool. Fails if `caller` may not make that change.
async fn build_command(
    app: &App,
    caller: &Caller,
    workspace: String,
    spec: &PoolSpec,
) -> ApiResult<ClientCommand> {
    let spec = &with_order(app, &workspace, spec).await?;
    // Leave non-operators to the core, whose refusal reveals nothing about the pool.
    if app.require(caller, AccessRole::Operator, &workspace).is_ok() {
        accelerators::refuse_change(app, workspace.clone(), spec).await?;
    }
    if let Some(rented) = spec.rented() {
        return rented_pools::build_command(app, caller, workspace, spec, rented).await;
    }
    let command = match spec.machines() {
        Some(machines) => machine_pools::build_command(app, workspace, spec, machines).await?,
        None => {
            // Check the provider first, so that a mistyped `provider` is reported instead of a size that only a cloud
            // offers.
            let provider =
                check_provider_settings(app, spec.provider()).map_err(|error| with_accounts(app, error))?;
            let size = find_catalogue_size(app, spec).map_err(|error| with_accounts(app, error))?;
            let settings = settings(spec, workspace, size, provider);
            let user = caller.user().to_owned();
            let compared = move |core: &Core| -> Result<PoolSettings, ApiError> {
                machine_pools::refuse_for_machines(core.state(), &settings)?;
                if core.state().rentals().account(&settings.region).is_some() {
                    let detail =
                        format!("{0} is a provider; write `provider: {0}` below `tidegate`", settings.region);
                    return Err(ApiError::new(422, "bad-pool", "The pool is invalid", detail).at("location"));
                }
                let settings = with_original_capacity(core.state(), settings);
                quotas::check_location(core.state(), &user, &settings)?;
                Ok(settings)
            };
            let settings = app.read(compared).await??;
            agent_rights::check_local_nodes(app, &settings).await?;
            ClientCommand::ApplyPool(Box::new(settings))
        }
    };
    if let ClientCommand::ApplyPool(settings) | ClientCommand::ApplyMachinePool(settings) = &command {
        agent_rights::check(app, caller, settings).await?;
    }
    Ok(command)
}

/// Returns `spec` with its queue order filled in, from the existing pool or from the cluster's default.
async fn with_order(app: &App, workspace: &str, spec: &PoolSpec) -> ApiResult<PoolSpec> {
    let state = app.read(|core| core.state().fork()).await?;
    let known = state.workspace(workspace).and_then(|workspace| state.find_pool(workspace, &spec.name));
    let mut spec = spec.clone();
    spec.fill_order(known.map(|(_, pool)| pool.settings.order), state.default_order());
    Ok(spec)
}

/// Deletes a pool when its nodes are released. Refused while the pool has runs, unless `force` is set.
#[utoipa::path(operation_id = "delete_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery, PoolDelete), responses(
    (status = 204, description = "The pool is being deleted."),
))]
#[delete("/api/v1/pools/{name}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    options: web::Query<PoolDelete>,
) -> ApiResult {
    let command =
        ClientCommand::DeletePool { workspace: scope.name(), pool: name.into_inner(), force: options.force };
    app.execute(&caller, key, command).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Drains a pool: no new run starts there. Its runs end by themselves, and its nodes are kept until it is resumed.
///
/// Queued runs wait, or move to the pool's `fallbacks`.
#[utoipa::path(operation_id = "drain_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery),
    request_body = DrainReason, responses(
    (status = 200, description = "The drained pool.", body = PoolView),
))]
#[post("/api/v1/pools/{name}/drain")]
pub(crate) async fn drain(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    why: JsonBody<DrainReason>,
) -> ApiResult {
    let workspace = scope.name();
    let pool = name.into_inner();
    let reason = why.into_inner().0.reason;
    let command = ClientCommand::DrainPool { workspace: workspace.clone(), pool: pool.clone(), reason };
    app.execute(&caller, key, command).await?;
    respond_with_pool(&app, workspace, pool).await
}

/// Resumes a drained pool. Nodes that were drained one by one stay drained.
#[utoipa::path(operation_id = "resume_pool", tag = "pools", params(("name" = String, Path, description = "The name of the pool."), WorkspaceQuery), responses(
    (status = 200, description = "The resumed pool.", body = PoolView),
))]
#[post("/api/v1/pools/{name}/resume")]
pub(crate) async fn resume(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let workspace = scope.name();
    let pool = name.into_inner();
    let command = ClientCommand::ResumePool { workspace: workspace.clone(), pool: pool.clone() };
    app.execute(&caller, key, command).await?;
    respond_with_pool(&app, workspace, pool).await
}

/// Resolves the `pool` of a filter, which may be an alias, to the name that history has for it.
pub(crate) async fn resolve_pool_name(app: &App, pool: Option<String>) -> ApiResult<Option<String>> {
    let Some(name) = pool else { return Ok(None) };
    app.read(move |core| {
        let pools = || core.state().pools().map(|(_, pool)| pool);
        let named = pools().find(|pool| pool.settings.name == name);
        let found = named.or_else(|| pools().find(|pool| pool.has_alias(&name)));
        Some(found.map_or(name, |pool| pool.settings.name.clone()))
    })
    .await
}

async fn respond_with_pool(app: &App, workspace: String, name: String) -> ApiResult {
    Ok(HttpResponse::Ok().json(read_view(app, workspace, name).await?))
}

async fn read_view(app: &App, workspace: String, name: String) -> ApiResult<PoolView> {
    let view = app
        .read(move |core| {
            let found = core.state().workspace(&workspace).and_then(|id| core.state().find_pool(id, &name));
            let found = found.filter(|(_, pool)| !pool.is_pruned);
            found.map(|(id, pool)| view(core, id, pool)).ok_or(Refusal::UnknownPool(name))
        })
        .await?;
    Ok(view?)
}

fn read_spec(name: String, mut body: Value) -> Result<PoolSpec, ApiError> {
    let Some(keys) = body.as_object_mut() else {
        return Err(problem::bad_request(
            "the body must be a JSON object with the keys of an `amlcompute` file",
        ));
    };
    match keys.get("name") {
        None => drop(keys.insert("name".to_owned(), json!(name))),
        Some(given) if given.as_str().is_some_and(|given| given.eq_ignore_ascii_case(&name)) => {}
        Some(given) => {
            return Err(problem::bad_request(format!(
                "the body names the pool {given}, but the path names {name}; omit `name` in the body"
            ))
            .at("name"));
        }
    }
    let spec = PoolSpec::from_json(&body).map_err(|error| problem::bad_spec("", &[error]))?;
    let wrong = find_unsupported_in_pool(&spec);
    if !wrong.is_empty() {
        return Err(problem::bad_spec("", &wrong));
    }
    Ok(spec)
}

fn settings(spec: &PoolSpec, workspace: String, size: VmSize, provider: Vec<u8>) -> PoolSettings {
    PoolSettings::new(spec.name.clone(), size, spec.max_instances())
        .with_workspace(workspace)
        .with_team(spec.team().map(str::to_owned))
        .with_region(read_region(spec.location.as_deref()))
        .with_tier(spec.tier().into())
        .with_min_instances(spec.min_instances())
        .with_idle_time_before_scale_down(Millis::seconds(spec.idle_time_before_scale_down()))
        .with_order(spec.order())
        .with_policy(spec.policy().clone())
        .with_provider(provider)
}

/// Returns `settings` with the capacity that the existing pool's VM size had originally. The catalogue of a later
/// release may have different numbers.
fn with_original_capacity(state: &State, mut settings: PoolSettings) -> PoolSettings {
    let known =
        state.workspace(&settings.workspace).and_then(|workspace| state.find_pool(workspace, &settings.name));
    if let Some((_, pool)) = known
        && pool.settings.size.name == settings.size.name
    {
        settings.size.capacity = pool.settings.size.capacity;
        // Changing the pool through its alias must not rename it.
        if pool.is_this_machine() {
            settings.name.clone_from(&pool.settings.name);
        }
    }
    settings
}

/// Adds the names of the provider accounts to an error about a pool of local nodes, whose file may have omitted its
/// `provider` by mistake.
fn with_accounts(app: &App, mut error: ApiError) -> ApiError {
    let names: Vec<&str> = app.controller.accounts().keys().map(String::as_str).collect();
    if !names.is_empty() {
        error.0.detail +=
            &format!("; a pool that rents VMs has `provider: {}` below `tidegate`", names.join("` or `"));
    }
    error
}

/// Converts the provider's error about its part of a pool's settings. An unknown key may be a misspelt setting of
/// the pool itself.
fn settings_error(error: &InvalidSettings, keys: &[String]) -> ApiError {
    let is_known = |key: &str| LocalSettings::KEYS.contains(&key) || POOL_SETTINGS.contains(&key);
    let (key_path, detail) = match keys.iter().find(|key| !is_known(key)) {
        None => ("tidegate".to_owned(), error.to_string()),
        Some(key) => {
            let meant = match pool_setting_like(key) {
                Some(known) => format!("did you mean `{known}`?"),
                None => format!(
                    "the settings of a pool are {}, and those of its provider {}",
                    POOL_SETTINGS.join(", "),
                    LocalSettings::KEYS.join(", ")
                ),
            };
            (format!("tidegate.{key}"), format!("unknown pool setting; {meant}"))
        }
    };
    ApiError::new(422, "bad-pool", "The pool is invalid", detail).at(key_path)
}

/// Validates the provider's part of a pool's settings with the local provider, and returns it serialized.
fn check_provider_settings(app: &App, given: Option<Map<String, Value>>) -> Result<Vec<u8>, ApiError> {
    let names: Vec<String> = given.iter().flat_map(|keys| keys.keys().cloned()).collect();
    let bytes = given.map_or_else(Vec::new, |mut keys| {
        keys.entry("kind").or_insert_with(|| json!("local"));
        Value::Object(keys).to_string().into_bytes()
    });
    app.controller.provider_settings(&bytes).map_err(|error| settings_error(&error, &names))
}

pub(crate) fn view(core: &Core, id: PoolId, pool: &Pool) -> PoolView {
    let nodes = core.state().nodes().filter(|(_, node)| node.pool == id);
    PoolView {
        nodes: vocabulary::node_counts(core, nodes),
        queued_elements: core.index().queue(id).map_or(0, |queue| queue.waiting()),
        ..view_settings(core.state(), id, pool)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::command::{Command, Entry};
    use tidegate_scheduler::resources::Resources;

    use tidegate_scheduler::time::WallMicros;

    #[test]
    fn an_existing_pool_keeps_the_capacity_of_its_size() {
        let settings = |name: &str, vcpu| {
            let capacity = Resources { vcpu, memory_mib: 131_072, gpu_milli: 0 };
            let size = "Standard_E16-4as_v5".into();
            let family = "standardEASv5Family".into();
            PoolSettings::new(name, VmSize { name: size, family, capacity, hourly_price_micros: 1 }, 3)
        };
        let command = ClientCommand::ApplyPool(Box::new(settings("old", 16)));
        let commands = vec![Command::Client { key: None, command }];
        let mut state = State::new();
        state.apply(1, &Entry { now: Millis(0), wall: WallMicros(0), commands });
        assert_eq!(with_original_capacity(&state, settings("old", 4)), settings("old", 16));
        assert_eq!(with_original_capacity(&state, settings("new", 4)), settings("new", 4));
    }

    #[test]
    fn an_unknown_pool_setting_is_reported_with_its_key() {
        let error = &LocalSettings::parse(b"{}").unwrap_err();
        let problem = settings_error(error, &["seed".into(), "preemtion".into()]);
        assert_eq!(
            problem.to_string(),
            "tidegate.preemtion: unknown pool setting; did you mean `preemption`?"
        );
        let problem = settings_error(error, &["colour".into()]).to_string();
        assert!(
            problem.contains("mounts, on_stall, on_idle_gpus,")
                && problem.contains(", and those of its provider kind, boot_delay_s"),
            "{problem}"
        );
        assert_eq!(
            settings_error(error, &["mounts".into(), "stock".into()]).key.as_deref(),
            Some("tidegate")
        );
    }
}
