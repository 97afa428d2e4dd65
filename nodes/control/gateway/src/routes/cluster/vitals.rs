//! Reports what this controller observes, for `tidegate doctor` and for the metrics.

use super::controllers;
use crate::app::App;
use crate::notebooks::origin::lacks_notebooks;
use crate::problem::ApiResult;
use crate::routes::assets::webhooks;
use crate::routes::pools::{self, providers};
use crate::vocabulary::node_state;
use actix_web::{HttpResponse, get, web};
use std::time::{Duration, SystemTime};
use tidegate_api::{DiskView, NodeVitalsView, UnconfinedNode, VitalsView};
use tidegate_controller::{Controller, FolderVitals, on_thread};
use tidegate_reconcile::capacity::vm_quotas;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::isolation::{ISOLATION_PROTOCOL, Isolation};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::{Core, State};
use tidegate_transport::error::TlsError;
use tidegate_transport::tls::web::WebIdentity;
use tidegate_wire::usage::unix_seconds;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const LISTED_DIGESTS: usize = 10;
/// The timeout for the readings that need the disk. A controller whose disk hangs must still respond before
/// `tidegate doctor` times out.
const FILES_TIMEOUT: Duration = Duration::from_secs(4);

/// The limit on the threads that a hung disk can block.
static FILE_READERS: Semaphore = Semaphore::const_new(8);

/// Returns this controller's observations of itself and of the cluster. This works even without a leader.
#[utoipa::path(tag = "server", responses(
    (status = 200, description = "The responding controller's observations of itself and of the cluster.", body = VitalsView),
))]
#[get("/api/v1/vitals")]
pub(crate) async fn vitals(app: web::Data<App>) -> ApiResult {
    Ok(HttpResponse::Ok().json(read(&app).await?))
}

pub(crate) async fn read(app: &App) -> ApiResult<VitalsView> {
    let is_confirmed = app.refresh_users().await;
    let (folder, https) = read_files(app).await.unwrap_or_default();
    let own = app.controller.vitals();
    let damaged = || folder.damage.iter().flat_map(|damage| &damage.groups).filter(|group| !group.is_missing);
    let controller = app.controller.clone();
    let (cluster, state) = app.read(move |core| (cluster(core, &controller), core.state().fork())).await?;
    let failing = state.webhooks().queues().filter(|(_, queue)| queue.failures > 0);
    let scheduled =
        app.controller.settings().backup_status().and_then(|status| status.outcome.last_success?.micros());
    let last_backup =
        app.conditions.journal().last_backup.max(scheduled.map(|micros| (micros / 1_000_000).cast_signed()));
    let has_machines = state.machines().nodes().any(|(node, _)| state.is_own_machine(node));
    let config_differences = super::configuration::load_view(app).await?.differences;
    Ok(VitalsView {
        version: own.process.version
            + &own.process.commit.map(|commit| format!(" ({commit})")).unwrap_or_default(),
        data: own.process.data,
        disk: folder.disk.map(disk),
        disk_overdue_seconds: app.controller.disk_overdue().map(|waited| waited.as_secs()),
        damaged_files: folder.damage.as_ref().map(|_| damaged().map(|group| group.count as usize).sum()),
        damaged_digests: damaged()
            .flat_map(|group| &group.files)
            .take(LISTED_DIGESTS)
            .map(|file| file.digest.clone())
            .collect(),
        damage: folder.damage.clone(),
        certificate_expires: folder.certificate_expires.map(unix_seconds),
        https_certificate_expires: https
            .as_ref()
            .and_then(|read| read.as_ref().ok()?.not_after())
            .map(unix_seconds),
        notebook_domain: app.config.notebook_domain.clone(),
        https_lacks_notebooks: matches!(&https, Some(Ok(identity)) if lacks_notebooks(app, identity)),
        https_problem: https.and_then(Result::err).map(|error| error.to_string()),
        peers: own.peers,
        leader: cluster.leader.filter(|_| is_confirmed),
        events: own.events.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect(),
        providers: providers::views(app, &state),
        quotas: vm_quotas::list_granted(&state).map(|key| vm_quotas::view(&state, &key)).collect(),
        config_differences,
        changed_defaults: tidegate_reconcile::upgrade::report_changed_defaults(
            &state,
            &app.controller.settings(),
        ),
        last_backup,
        backup_schedule: tidegate_reconcile::backups::describe(app),
        needs_backups: has_machines || state.users().iter().next().is_some(),
        failing_webhooks: failing.map(|(key, queue)| webhooks::view(key, queue)).collect(),
        failing_channels: crate::routes::access::notifications::list_failing(&state),
        reconcilers: app.health.views(),
        blockages: app.controller.pending_work().blockages(),
        stalls: crate::stall_view::by_pool(&state),
        clock: unix_seconds(SystemTime::now()),
        ..cluster
    })
}

/// Takes the readings that need the disk, and loads the configured HTTPS certificate. Returns `None` if the disk does
/// not respond.
async fn read_files(app: &App) -> Option<(FolderVitals, Option<Result<WebIdentity, TlsError>>)> {
    if app.controller.disk_overdue().is_some() {
        return None;
    }
    let controller = app.controller.clone();
    let files = app.https_files.clone();
    let reading = async {
        let turn = FILE_READERS.acquire().await.ok()?;
        let read = move || {
            let _turn = turn;
            (
                controller.read_folder_vitals(),
                files.map(|(certificate, key)| WebIdentity::load(&certificate, &key)),
            )
        };
        Some(on_thread(read).await)
    };
    timeout(FILES_TIMEOUT, reading).await.ok()?
}

fn disk((free_bytes, total_bytes): (u64, u64)) -> DiskView {
    DiskView { free_bytes, total_bytes }
}

fn cluster(core: &Core, controller: &Controller) -> VitalsView {
    let state = core.state();
    let leader = core.leader_status();
    VitalsView {
        controller: core.id().0,
        leader: core.leader().map(|leader| leader.0),
        term: core.term(),
        round_trip_ms: core.round_trip().0,
        slowest_peer: core.slowest_peer(),
        slow_copy_rate: controller.blobs().find_slow_rate(),
        election_timeout_ms: core.election_timeout().0,
        applied: state.applied(),
        refusing: leader.pressure,
        unfit: core.describe_unfitness(),
        unfit_peers: core.list_unfit_peers(),
        draining: leader.is_draining,
        standby: core.state().is_standby(),
        controllers: controllers::views(core),
        nodes: state.nodes().filter_map(|(id, stored)| node(core, controller, id, stored)).collect(),
        pools: state.pools().map(|(id, pool)| pools::view(core, id, pool)).collect(),
        ..VitalsView::default()
    }
}

fn node(core: &Core, controller: &Controller, id: NodeId, node: &Node) -> Option<NodeVitalsView> {
    let cluster = core.state();
    let (state, reason) = node_state(core, id, node);
    let pool = &cluster.pool(node.pool)?.settings;
    let agent = controller.node_sample(id).and_then(|sample| sample.vitals.clone());
    let machine = cluster.machines().node(id).filter(|_| cluster.is_own_machine(id));
    Some(NodeVitalsView {
        name: id.to_string(),
        machine: machine.map(|machine| machine.name.to_string()),
        workspace: pool.workspace.clone(),
        pool: pool.name.clone(),
        state,
        reason,
        problem: cluster.health_problem(id).map(str::to_owned),
        absent_since_restore: cluster.machines().is_absent_since_restore(id),
        version: controller.agent_version(id),
        clock_offset: agent.as_ref().map(|agent| agent.clock),
        disk: agent.as_ref().and_then(|agent| agent.disk).map(disk),
        certificate_expires: agent.as_ref().and_then(|agent| agent.certificate_expires),
        unlimited: agent.and_then(|agent| agent.unlimited),
        unconfined: find_unconfined(cluster, id, node),
        gpu_issues: crate::gpu_view::list_issues(cluster, id, node),
    })
}

/// Returns what follows from a lack of confinement on `node`, if the cluster has users to keep apart.
fn find_unconfined(cluster: &State, id: NodeId, node: &Node) -> Option<UnconfinedNode> {
    if cluster.trusts_users() || cluster.users().iter().next().is_none() {
        return None;
    }
    if node.agent_protocol.is_some_and(|protocol| protocol < ISOLATION_PROTOCOL) {
        return Some(UnconfinedNode::Outdated);
    }
    match cluster.isolation(id) {
        Isolation::Confined => None,
        Isolation::OneUser => Some(UnconfinedNode::OneUser),
        Isolation::OwnersOnly => Some(UnconfinedNode::OwnersOnly),
    }
}
