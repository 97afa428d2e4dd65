//! Lets machines and controllers join with a token, and machines renew their certificates and leave.
//!
//! These routes need no client token. A token's secret or the signature of a machine's key proves each request.

use crate::app::App;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, too_large};
use crate::routes::pools::accelerators;
use crate::routes::pools::machine_pools::agent_settings;
use actix_web::http::header;
use actix_web::{HttpResponse, post, web};
use tidegate_api::{
    ControllerMember, JoinAnswer, JoinRequest, MachineMember, MachineRequest, MemberNode, NodeOffer,
    RenewAnswer, RenewRequest, read_secret,
};
use tidegate_controller::{JoinedMachine, ProviderSettings, machine_key};
use tidegate_reconcile::capacity::pools::gpus;
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::ids::{ContentId, ControllerId};
use tidegate_scheduler::machine::JoiningMachine;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::{Core, Refusal};
use tidegate_store::Digest;

/// The maximum size of a certificate signing request. Those of the command line have about 500 bytes.
const MAX_REQUEST_BYTES: usize = 8 << 10;
/// The maximum number of GPUs that a request may state, which is more than any machine has.
const MAX_GPUS: f64 = 1000.0;

/// Lets a machine or a controller join with a token. Needs no client token.
///
/// A machine sends a certificate signing request, signed with its key. If it joins again with the same key, it gets the
/// same nodes, and its join token need not be valid any more. The response to a controller is secret.
#[utoipa::path(tag = "machines", security(()), request_body = JoinRequest, responses(
    (status = 200, description = "The machine or controller has joined the cluster.", body = JoinAnswer),
))]
#[post("/api/v1/join")]
pub(crate) async fn join(
    app: web::Data<App>,
    key: IdempotencyKey,
    wanted: JsonBody<JoinRequest>,
) -> ApiResult {
    let JoinRequest { secret, machine } = wanted.into_inner().0;
    let secret = read_secret(&secret).ok_or(Refusal::BadJoinToken)?;
    let token = ContentId::from(Digest::of(&secret));
    let response = match machine {
        Some(machine) => join_machine(&app, key, &secret, machine).await?,
        None => {
            let bundle = app.controller.join_controller(key.request(), token).await?;
            let id = ControllerId(bundle.id);
            let is_learner = move |core: &Core| {
                core.state().controller(id).is_some_and(|own| own.wish == DesiredRole::Learner)
            };
            let controller = ControllerMember {
                is_learner: app.read(is_learner).await?,
                bundle: serde_json::json!(bundle),
                clients_token: app.config.token.clone(),
            };
            JoinAnswer { machine: None, controller: Some(controller), accelerator: None }
        }
    };
    Ok(HttpResponse::Ok().insert_header((header::CACHE_CONTROL, "no-store")).json(response))
}

/// Issues new certificates to a machine, even if its current ones have expired. Needs no client token.
///
/// The response also contains the current addresses of the controllers. A machine that was revoked is refused.
#[utoipa::path(operation_id = "renew_certificates", tag = "machines", security(()), request_body = RenewRequest, responses(
    (status = 200, description = "The machine's membership, with new certificates.", body = RenewAnswer),
))]
#[post("/api/v1/certificates")]
pub(crate) async fn renew(app: web::Data<App>, wanted: JsonBody<RenewRequest>) -> ApiResult {
    check_length(&wanted.request)?;
    let joined = app.controller.renew_machine(&wanted.request).await?;
    Ok(HttpResponse::Ok().json(RenewAnswer { machine: member(&app, joined).await? }))
}

#[derive(serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaveQuery {
    /// The identifier of the machine's boot, as its agents report it. If the machine is connected with a different one,
    /// the sender is a copy of the machine, and is refused.
    boot: Option<String>,
    /// `true` reports that the machine was removed and has stopped its runs. They then start elsewhere immediately,
    /// instead of at the end of the machine's lease.
    stopped: Option<bool>,
    /// Whether to drain the machine first, so that the last checkpoints of its runs are stored. The response is 409
    /// `machine-busy` until the runs have stopped.
    drain: Option<bool>,
}

/// Ends the membership of the machine that sends the request. Needs no client token.
///
/// The machine's runs are stopped and queued again.
#[utoipa::path(tag = "machines", security(()), params(LeaveQuery), request_body = RenewRequest, responses(
    (status = 204, description = "The machine has left the cluster."),
))]
#[post("/api/v1/leave")]
pub(crate) async fn leave(
    app: web::Data<App>,
    key: IdempotencyKey,
    query: web::Query<LeaveQuery>,
    wanted: JsonBody<RenewRequest>,
) -> ApiResult {
    check_length(&wanted.request)?;
    let boot = query.boot.as_deref();
    if query.stopped == Some(true) {
        app.controller.record_machine_stopped(&wanted.request, boot.unwrap_or_default()).await?;
    } else {
        app.controller.leave_machine(key.request(), &wanted.request, boot, query.drain == Some(true)).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

async fn join_machine(
    app: &App,
    key: IdempotencyKey,
    secret: &[u8; 32],
    machine: MachineRequest,
) -> Result<JoinAnswer, ApiError> {
    let MachineRequest { name, request, has, labels, accelerator: counted } = machine;
    check_length(&request).map_err(|error| error.at("machine.request"))?;
    let capacity = parse_resources(&has).map_err(|error| error.at("machine.has"))?;
    let joining = JoiningMachine {
        token: Digest::of(secret).into(),
        name,
        key: machine_key(&request)?,
        capacity,
        labels,
    };
    let rented = app.controller.find_rented_node(secret).await?;
    let accelerator = accelerators::find_for_joining(app, &joining, rented).await?;
    if accelerator.is_some() && accelerator != counted {
        return Ok(JoinAnswer { machine: None, controller: None, accelerator });
    }
    let joined = match rented {
        Some(node) => app.controller.join_vm(key.request(), node, joining, &request).await?,
        None => app.controller.join_machine(key.request(), joining, &request).await?,
    };
    Ok(JoinAnswer { machine: Some(member(app, joined).await?), controller: None, accelerator: None })
}

fn check_length(request: &str) -> Result<(), ApiError> {
    match request.len() {
        0..=MAX_REQUEST_BYTES => Ok(()),
        length => Err(too_large(format!(
            "the request for certificates has {length} bytes, but the limit is {MAX_REQUEST_BYTES}"
        ))),
    }
}

/// Returns the agent settings from this controller's file, overridden by the cluster's configuration. Older agents get
/// their settings only from here.
fn machine_settings(app: &App) -> serde_json::Value {
    let mut settings = app.config.machine_settings.clone();
    let shared = app.controller.settings();
    if settings.is_object() {
        settings["environments"] = shared.environments().into();
        settings["log_limit_mib"] = shared.log_limit_mib().into();
        settings["preparation"]["conda"] = shared.conda().into();
        settings["preparation"]["containers"] = shared.containers().into();
    }
    settings
}

async fn member(app: &App, joined: JoinedMachine) -> Result<MachineMember, ApiError> {
    let servers = app.read(|core| -> Vec<String> {
        let cards = core.state().controllers().map(|(_, controller)| &controller.card);
        cards.filter(|card| !card.http.is_empty()).map(|card| card.http.clone()).collect()
    });
    let workspace = joined.workspace.clone();
    let pool = joined.pool.clone();
    let provider = app.read(move |core| {
        let state = core.state();
        let found = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &pool));
        found.map(|(pool, _)| ProviderSettings::of(state, pool)).transpose()
    });
    let mut settings = machine_settings(app);
    if let Some(pool) = provider.await?.map_err(crate::problem::internal)? {
        settings = agent_settings(settings, &pool);
    }
    let nodes = joined.nodes.into_iter().map(|(node, certificate)| MemberNode { node: node.0, certificate });
    Ok(MachineMember {
        cluster: joined.cluster,
        authority: joined.authority,
        workspace: joined.workspace,
        pool: joined.pool,
        offers: offer(&joined.offers),
        nodes: nodes.collect(),
        controllers: joined.controllers,
        servers: servers.await?,
        lost_after_s: joined.lost_after.0 as f64 / 1000.0,
        settings,
    })
}

pub(super) fn offer(resources: &Resources) -> NodeOffer {
    let Resources { vcpu, memory_mib, gpu_milli } = *resources;
    NodeOffer { vcpu, memory_mib, gpus: gpus(gpu_milli) }
}

pub(super) fn parse_resources(offer: &NodeOffer) -> Result<Resources, ApiError> {
    if !(0.0..=MAX_GPUS).contains(&offer.gpus) {
        return Err(bad_request(format!("`gpus` must be 0 to {MAX_GPUS}")));
    }
    let gpu_milli = (offer.gpus * 1000.0).round() as u32;
    Ok(Resources { vcpu: offer.vcpu, memory_mib: offer.memory_mib, gpu_milli })
}
