//! Lists, shows, evicts, drains and forgets nodes.

use super::bookings::maintenance;
use crate::app::App;
use crate::caller::Caller;
use crate::gpu_view::{count_free_milli, list_issues};
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::parameters;
use crate::use_view::with_agent;
use crate::vocabulary;
use actix_web::{HttpResponse, get, post, web};
use serde::Deserialize;
use tidegate_api::{Eviction, IncidentView, NodeDrain, NodeState, NodeView, Page, QuarantineView, Timestamp};
use tidegate_reconcile::capacity::pools;
use tidegate_reconcile::capacity::pools::gpus;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::command::{ClientCommand, RentalCommand};
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::state::failures::{NodeIncident, QuarantineEvidence};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::state::pools::{Pool, is_plain_share, plain_share};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Refusal};
use utoipa::IntoParams;

/// The maximum notice of an eviction in seconds, which is one day. A longer notice is probably a mistake.
const LONGEST_NOTICE_S: f64 = 86_400.0;
const LONGEST_DEADLINE_S: u64 = 365 * 86_400;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct NodeFilterQuery {
    /// Only nodes of this workspace.
    workspace: Option<String>,
    /// Only nodes of this pool.
    pool: Option<String>,
    /// Only nodes on this machine. Only machines that joined have names.
    machine: Option<String>,
    /// Only nodes in this state.
    #[param(inline)]
    state: Option<NodeState>,
    /// Only nodes with an element of the run that has this name.
    run: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct NodeListQuery {
    /// Largest number of nodes per page: 1 to 10000, 1000 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Lists the nodes of all pools, in the order in which they were requested.
#[utoipa::path(operation_id = "list_nodes", tag = "nodes", params(NodeFilterQuery, NodeListQuery), responses(
    (status = 200, description = "One page of nodes.", body = Page<NodeView>),
))]
#[get("/api/v1/nodes")]
pub(crate) async fn list(
    app: web::Data<App>,
    filter: web::Query<NodeFilterQuery>,
    query: web::Query<NodeListQuery>,
) -> ApiResult {
    let query = query.into_inner();
    let after = parameters::parse_cursor(query.cursor.as_deref())?.unwrap_or(0);
    let limit = query.limit.unwrap_or(1000).clamp(1, 10_000);
    let (items, next_cursor) = app
        .read(move |core| {
            let wanted = |id: &NodeId, node: &Node| id.0 > after && filter.fits(core, *id, node);
            let nodes = core.state().nodes().filter(|(id, node)| wanted(id, node));
            let mut items: Vec<(NodeId, NodeView)> =
                nodes.take(limit + 1).map(|(id, node)| (id, view(core, id, node))).collect();
            let more = items.len() > limit;
            items.truncate(limit);
            let next_cursor = items.last().filter(|_| more).map(|(id, _)| id.0.to_string());
            (items, next_cursor)
        })
        .await?;
    let items = items.into_iter().map(|(id, view)| with_agent(&app, id, view)).collect();
    Ok(HttpResponse::Ok().json(Page { items, next_cursor }))
}

/// Returns a node.
#[utoipa::path(operation_id = "show_node", tag = "nodes", params(("name" = String, Path, description = "The node, such as `n7`, or the name of a joined machine.")), responses(
    (status = 200, description = "The node, or the machine's first node.", body = NodeView),
))]
#[get("/api/v1/nodes/{name}")]
pub(crate) async fn show(app: web::Data<App>, caller: Caller, name: web::Path<String>) -> ApiResult {
    let view = find(&app, find_nodes(&app, &caller, &name).await?[0]).await?;
    Ok(HttpResponse::Ok().json(view))
}

/// Evicts a node, as a cloud provider might. This is for drills.
///
/// No new run starts on the node. Its runs are asked to stop, and are queued again with their checkpoints. The node
/// disappears when the notice is over. Its pool requests another one if it is needed.
#[utoipa::path(tag = "nodes", params(("name" = String, Path, description = "The node, such as `n7`.")),
    request_body = Eviction, responses(
    (status = 202, description = "The eviction has started. The body shows the node as it was before the eviction.", body = NodeView),
))]
#[post("/api/v1/nodes/{name}/evict")]
pub(crate) async fn evict(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    options: JsonBody<Eviction>,
) -> ApiResult {
    let node = id(&name)?;
    if !(0.0..=LONGEST_NOTICE_S).contains(&options.notice_s) {
        let detail = format!("`notice_s` must be 0 to {LONGEST_NOTICE_S} seconds");
        return Err(problem::bad_request(detail).at("notice_s"));
    }
    let before = find(&app, find_nodes(&app, &caller, &name).await?[0]).await?;
    let notice = Millis((options.notice_s * 1000.0) as u64);
    app.execute(&caller, key, ClientCommand::EvictNode { node, notice }).await?;
    Ok(HttpResponse::Accepted().json(before))
}

/// Drains a node: no new run starts there. Its runs end by themselves or at the deadline, and the node is kept until it is
/// resumed. Another drain replaces the deadline.
///
/// Given the name of a joined machine, this applies to all its nodes.
#[utoipa::path(operation_id = "drain_node", tag = "nodes", params(("name" = String, Path, description = "The node, such as `n7`, or the name of a joined machine.")),
    request_body = NodeDrain, responses(
    (status = 200, description = "The drained node, or the machine's first node.", body = NodeView),
))]
#[post("/api/v1/nodes/{name}/drain")]
pub(crate) async fn drain(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    why: JsonBody<NodeDrain>,
) -> ApiResult {
    let NodeDrain { reason, deadline_s } = why.into_inner().0;
    if deadline_s > Some(LONGEST_DEADLINE_S) {
        let detail = format!("the deadline must be 0 to {LONGEST_DEADLINE_S} seconds, which is a year");
        return Err(problem::bad_request(detail).at("deadline_s"));
    }
    let drain = |node| match deadline_s.map(Millis::seconds) {
        Some(time) => ClientCommand::DrainNodeWithin { node, reason: reason.clone(), time },
        None => ClientCommand::DrainNode { node, reason: reason.clone() },
    };
    change_each(&app, &caller, key, &name, drain).await
}

/// Resumes a drained node, and ends its current maintenance. A node of a drained pool is resumed with its pool.
///
/// Given the name of a joined machine, this applies to all its nodes.
#[utoipa::path(operation_id = "resume_node", tag = "nodes", params(("name" = String, Path, description = "The node, such as `n7`, or the name of a joined machine.")), responses(
    (status = 200, description = "The resumed node, or the machine's first node.", body = NodeView),
))]
#[post("/api/v1/nodes/{name}/resume")]
pub(crate) async fn resume(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
) -> ApiResult {
    let nodes = find_nodes(&app, &caller, &name).await?;
    // The first parts of the idempotency key are reserved for the per-node commands.
    let (first_node, first_part) = (nodes[0], nodes.len());
    let ends = app
        .read(move |core| maintenance::plan_end(core.state(), &nodes, tidegate_controller::wall()))
        .await??;
    let was_in_maintenance = !ends.is_empty();
    for (position, command) in ends.into_iter().enumerate() {
        app.execute(&caller, key.part(first_part + position), ClientCommand::Booking(Box::new(command)))
            .await?;
    }
    match change_each(&app, &caller, key, &name, |node| ClientCommand::ResumeNode { node }).await {
        // A node that is not ready has no drain to undo, but its maintenance has ended.
        Err(error) if was_in_maintenance && error.word() == "unknown-node" => {
            Ok(HttpResponse::Ok().json(find(&app, first_node).await?))
        }
        result => result,
    }
}

/// Executes `command` for the node `name`, or for each node of the machine `name`. Responds with the first node.
async fn change_each(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    name: &str,
    command: impl Fn(NodeId) -> ClientCommand,
) -> ApiResult {
    let nodes = find_nodes(app, caller, name).await?;
    for (position, node) in nodes.iter().enumerate() {
        app.execute(caller, key.part(position), command(*node)).await?;
    }
    Ok(HttpResponse::Ok().json(find(app, nodes[0]).await?))
}

/// Returns the node `name`, or the nodes of the machine `name`, and fails if there are none. Nodes in a workspace that
/// `caller` may not read are treated as if they did not exist.
pub(super) async fn find_nodes(app: &App, caller: &Caller, name: &str) -> Result<Vec<NodeId>, ApiError> {
    let node = id(name);
    let machine = name.to_owned();
    let user = caller.user().to_owned();
    let number = node.as_ref().ok().copied();
    let nodes = app.read(move |core| {
        let state = core.state();
        let mut nodes = number.map_or_else(|| state.machines().nodes_with_name(&machine), |node| vec![node]);
        nodes.retain(|node| {
            state.users().role(&user, state.workspace_of_node(*node)) >= Some(AccessRole::Reader)
        });
        nodes
    });
    let nodes = nodes.await?;
    if nodes.is_empty() { Err(Refusal::UnknownNode(node?).into()) } else { Ok(nodes) }
}

/// Ends the membership of a machine that has joined, with all its nodes.
///
/// Its certificate is refused from now on. Its runs are stopped and queued again. The machine can join again with a token.
#[utoipa::path(operation_id = "revoke_node", tag = "nodes", params(("name" = String, Path, description = "One of the machine's nodes, such as `n7`, or the name of the machine.")), responses(
    (status = 202, description = "The machine's membership was revoked. The body shows the node as it was before the request.", body = NodeView),
))]
#[post("/api/v1/nodes/{name}/revoke")]
pub(crate) async fn revoke(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
) -> ApiResult {
    let node = find_nodes(&app, &caller, &name).await?[0];
    let before = find(&app, node).await?;
    app.execute(&caller, key, ClientCommand::RevokeMachine { node }).await?;
    Ok(HttpResponse::Accepted().json(before))
}

/// Forgets the VM of a released node, whose deletion its cloud does not confirm.
///
/// The node no longer counts against limits or adds to the cost. If the cloud lists the VM later, it is deleted.
#[utoipa::path(operation_id = "forget_node", tag = "nodes", params(("name" = String, Path, description = "The node, such as `n7`.")), responses(
    (status = 200, description = "The VM is forgotten. The body shows the node as it was before the request.", body = NodeView),
))]
#[post("/api/v1/nodes/{name}/forget")]
pub(crate) async fn forget(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
) -> ApiResult {
    let node = find_nodes(&app, &caller, &name).await?[0];
    let before = find(&app, node).await?;
    if before.state != NodeState::Leaving
        || !app.read(move |core| core.state().rentals().vm(node).is_some()).await?
    {
        let detail = format!(
            "only a rented VM that is leaving can be forgotten; `tidegate node revoke {node}` makes a VM leave, and removes a machine"
        );
        return Err(ApiError::new(409, "not-leaving", "The node is no VM that is leaving", detail));
    }
    app.execute(&caller, key, ClientCommand::Rental(Box::new(RentalCommand::Forget { node }))).await?;
    Ok(HttpResponse::Ok().json(before))
}

pub(crate) fn id(name: &str) -> Result<NodeId, ApiError> {
    let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
    number.map(NodeId).ok_or_else(|| {
        let name: String = name.chars().take(40).collect();
        problem::not_found(format!(
            "there is no node or machine `{name}`; nodes have names such as n7, see `tidegate node list`"
        ))
    })
}

async fn find(app: &App, id: NodeId) -> Result<NodeView, ApiError> {
    let found = app.read(move |core| core.state().node(id).map(|node| view(core, id, node))).await?;
    found.map(|view| with_agent(app, id, view)).ok_or_else(|| Refusal::UnknownNode(id).into())
}

impl NodeFilterQuery {
    pub(super) fn of_pool(workspace: Option<String>, pool: Option<String>) -> NodeFilterQuery {
        NodeFilterQuery { workspace, pool, machine: None, state: None, run: None }
    }

    pub(super) fn fits(&self, core: &Core, id: NodeId, node: &Node) -> bool {
        let state = core.state();
        let Some(pool) = state.pool(node.pool) else { return false };
        let is_on = |name: &String| state.machines().node(id).is_some_and(|machine| *machine.name == **name);
        let has = |name: &String| {
            let mut runs =
                node.attempts.iter().filter_map(|fence| state.run(state.attempt(*fence)?.slot.run));
            runs.any(|run| *run.name == **name)
        };
        self.machine.as_ref().is_none_or(is_on)
            && self.workspace.as_ref().is_none_or(|name| *name == pool.settings.workspace)
            && self
                .pool
                .as_ref()
                .is_none_or(|name| name.eq_ignore_ascii_case(&pool.settings.name) || pool.has_alias(name))
            && self.state.is_none_or(|wanted| wanted == vocabulary::node_state(core, id, node).0)
            && self.run.as_ref().is_none_or(has)
    }
}

fn view(core: &Core, id: NodeId, node: &Node) -> NodeView {
    let state = core.state();
    let settings = state.pool(node.pool).map(|pool| &pool.settings);
    let (phase, reason) = vocabulary::node_state(core, id, node);
    let machine = state.machines().node(id);
    let size = state.pool(node.pool).map(|pool| *node.capacity(pool)).unwrap_or_default();
    let now = core.cluster_now();
    let vm = state.rentals().vm(id);
    NodeView {
        name: id.to_string(),
        pool: settings.map(|settings| settings.name.clone()).unwrap_or_default(),
        workspace: settings.map(|settings| settings.workspace.clone()).unwrap_or_default(),
        state: phase,
        reason,
        for_seconds: now.since(node.since).0 as f64 / 1000.0,
        age_seconds: now.since(node.requested).0 as f64 / 1000.0,
        runs: node.attempts.iter().filter_map(|fence| run_on(core, *fence)).collect(),
        domain: Some(node.domain.to_string()).filter(|domain| !domain.is_empty()),
        address: Some(node.address.to_string()).filter(|address| !address.is_empty()),
        vm: vm.map(|vm| vm.id.clone()).filter(|id| !id.is_empty()),
        hourly_price: vm.map(|vm| vm.price).filter(|price| *price > 0).map(pools::dollars),
        machine: machine.filter(|_| vm.is_none()).map(|machine| machine.name.to_string()),
        labels: machine.map(|machine| (*machine.labels).clone()).unwrap_or_default(),
        free_vcpu: node.free.vcpu,
        reserved_vcpu: count_reserved_vcpu(core, node, &size),
        free_memory_mib: node.free.memory_mib,
        free_gpus: gpus(
            (0..node.gpus.free().len()).map(|device| count_free_milli(state, id, node, device)).sum(),
        ),
        reserved_gpus: gpus(size.gpu_milli.saturating_sub(node.free.gpu_milli)),
        gpu_issues: list_issues(state, id, node),
        gpus: gpus(size.gpu_milli),
        vcpu: size.vcpu,
        memory_mib: size.memory_mib,
        drain_deadline: node.drain_deadline.and_then(Timestamp::of),
        maintenance: maintenance::build_view(state, id, tidegate_controller::wall()),
        usage: None,
        version: None,
        quarantine: state.quarantine_evidence(id).map(quarantine_view),
    }
}

/// Returns the number of vCPUs that are reserved on `node`. The scheduler rounds the cores of a plain share down, to
/// none on a small machine, so their fraction is derived from the share's memory.
fn count_reserved_vcpu(core: &Core, node: &Node, size: &Resources) -> f64 {
    let state = core.state();
    let whole = f64::from(size.vcpu.saturating_sub(node.free.vcpu));
    if size.memory_mib == 0 || !state.pool(node.pool).is_some_and(Pool::is_this_machine) {
        return whole;
    }
    let share = plain_share(size);
    let attempts = node.attempts.iter().filter_map(|fence| state.attempt(*fence));
    let shares = attempts.filter(|attempt| is_plain_share(&attempt.granted(), size)).count();
    let exact = f64::from(size.vcpu) * share.memory_mib as f64 / size.memory_mib as f64;
    let reserved = whole + shares as f64 * (exact - f64::from(share.vcpu));
    (reserved.min(size.vcpu.into()) * 100.0).round() / 100.0
}

fn quarantine_view(evidence: &QuarantineEvidence) -> QuarantineView {
    let incident_view = |incident: &NodeIncident| IncidentView {
        run: incident.run.clone(),
        stalled: incident.has_stalled,
        ended: Timestamp::of(incident.ended),
    };
    QuarantineView {
        attempts: evidence.here.attempts,
        failures: evidence.here.failures,
        attempts_elsewhere: evidence.elsewhere.attempts,
        failures_elsewhere: evidence.elsewhere.failures,
        incidents: evidence.incidents.iter().map(incident_view).collect(),
    }
}

/// Returns the name of the run of the attempt `fence`, or `NAME[ELEMENT]` for an element of an array.
fn run_on(core: &Core, fence: Fence) -> Option<String> {
    let attempt = core.state().attempt(fence)?;
    let run = core.state().run(attempt.slot.run)?;
    Some(match run.elements.count() {
        1 => run.name.to_string(),
        _ => format!("{}[{}]", run.name, attempt.slot.element),
    })
}
