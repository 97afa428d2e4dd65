//! Starts and stops the instances of deployments while this controller is the leader, as
//! [`tidegate_scheduler::serving`] decides.
//!
//! An instance is entered in the deployment's ledger first, at the revision that was read, and then submitted. An entry
//! without a run is dropped, so a leader may safely fail between the two steps.

use super::stored::{DeploymentVersion, InstanceLedger, LEDGER, StoredDeployment};
use super::table::{LOOK_EVERY, RoutedDeployment, RoutedInstance, RoutingTable};
use crate::error::{ReconcileError, ReconcileResult, internal, invalid};
use crate::runs::history;
use crate::schedules::stored::user_created;
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use tidegate_admission::{CommandRequest, Submissions};
use tidegate_api::{DeploymentFailure, Timestamp};
use tidegate_controller::wall;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::asset::AssetKey;
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, ExpectedAsset, RunSelector};
use tidegate_scheduler::ids::Slot;
use tidegate_scheduler::job::{Ending, NodeSpread};
use tidegate_scheduler::serving::{DeploymentFacts, InstanceFacts, InstancePhase, RecentNeed};
use tidegate_scheduler::time::Millis;
use tidegate_spec::OnDisconnect;
use tokio::time::Instant;

/// How long a wake-up of a deployment lasts, in microseconds. A request that waits for an instance repeats the wake-up
/// every second.
const WOKEN_FOR_MICROS: u64 = 2_000_000;
/// The time without a failure, in microseconds, after which the count of consecutive failures is reset.
const FORGIVEN_AFTER_MICROS: u64 = 1_200_000_000;

/// Runs the loop that starts and stops the instances of all deployments. Returns when the controller stops.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let started = Instant::now();
    let mut tables = app.serving.table.subscribe();
    let mut known: BTreeMap<AssetKey, (RecentNeed, Reconciliation<'_>)> = BTreeMap::new();
    // Run one more round after the last deployment is deleted, to clear its warning.
    while tables.wait_for(|table| !table.deployments.is_empty() || !known.is_empty()).await.is_ok() {
        // Refresh the routing table, so that each round sees all changes of the previous round.
        let Ok(table) = app.serving.refresh(&app.controller).await else { return };
        known.retain(|key, _| table.deployments.contains_key(key));
        for key in table.deployments.keys() {
            known
                .entry(key.clone())
                .or_insert_with(|| (RecentNeed::default(), Reconciliation::of_asset(monitor, key)));
        }
        if !table.is_standby {
            let now = Millis(started.elapsed().as_millis() as u64);
            let mut tries = Vec::new();
            for (deployment, (need, reconciliation)) in table.deployments.values().zip(known.values_mut()) {
                tries.push(reconciliation.attempt(Box::pin(advance(app, &table, deployment, now, need))));
            }
            join_all(tries).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn advance(
    app: &Services,
    table: &RoutingTable,
    deployment: &RoutedDeployment,
    now: Millis,
    need: &mut RecentNeed,
) -> ReconcileResult<()> {
    let stored = &*deployment.stored;
    let mut ledger = settle(app, deployment).await?;
    let open: Vec<(&RoutedInstance, InstancePhase)> =
        deployment.instances.iter().filter_map(|instance| Some((instance, instance.phase()?))).collect();
    let is_deleted = stored.is_deleted() || !table.endpoints.contains_key(&stored.endpoint);
    if is_deleted && open.is_empty() {
        return change(app, stored, AssetChange::Delete { version: None }).await;
    }
    let facts = DeploymentFacts {
        rules: stored.serving().spec.scale,
        latest: stored.latest().build,
        proven: ledger.proven,
        is_rejected: ledger.rejected == Some(stored.latest().build),
        failures: (ledger.failures, Millis(wall().0.saturating_sub(ledger.failed_at) / 1000)),
        is_woken: wall().0.saturating_sub(stored.asset.changed().0) < WOKEN_FOR_MICROS,
        must_end: is_deleted || table.is_draining,
        instances: open.iter().map(|(instance, phase)| collect_facts(instance, *phase)).collect(),
    };
    let decision = facts.decide(now, need);
    // An evicted instance is replaced immediately, so stop it. If it were requeued as well, the pool would grow for
    // both.
    let evicted = open
        .iter()
        .filter(|(instance, _)| instance.run.is_some_and(|run| run.is_stopping && !run.is_canceled));
    for (instance, phase) in decision.stop.iter().map(|at| open[*at]).chain(evicted.copied()) {
        stop(app, stored, instance, phase).await?;
    }
    let mut jobs = Vec::new();
    let staying = count_staying(&facts, decision.build);
    for position in staying..staying + decision.start {
        let suffix = format!("{:08x}", rand::random::<u32>());
        let version = stored.version_of(Some(decision.build)).unwrap_or(stored.latest());
        match admit(app, stored, version, stored.run_name(&suffix), position).await {
            Ok(job) => jobs.push(job),
            Err(problem) if problem.is_transient() => return Err(problem),
            Err(problem) => {
                note_failure(
                    &mut ledger,
                    stored,
                    decision.build,
                    None,
                    &format!("an instance was refused: {problem}"),
                );
                break;
            }
        }
        ledger.instances.push((suffix, decision.build));
    }
    if ledger != stored.ledger {
        let labels = [(LEDGER.to_owned(), Some(serde_json::to_string(&ledger).map_err(internal)?))].into();
        change(app, stored, AssetChange::Label { version: None, labels }).await?;
    }
    for submitted in join_all(jobs.into_iter().map(|job| app.controller.execute(None, job))).await {
        submitted?;
    }
    Ok(())
}

async fn stop(
    app: &Services,
    stored: &StoredDeployment,
    instance: &RoutedInstance,
    phase: InstancePhase,
) -> ReconcileResult<()> {
    tracing::debug!(run = instance.name, ?phase, "stopping an instance");
    match &instance.link {
        Some(link) if phase == InstancePhase::Ready => link.retire(),
        _ => {
            let run = RunSelector::new(stored.key.workspace.clone(), instance.name.clone());
            app.controller.execute(None, ClientCommand::Cancel(run)).await?;
        }
    }
    Ok(())
}

/// Returns the number of instances of `build` that are neither stopping nor have to move.
fn count_staying(facts: &DeploymentFacts, build: u64) -> u32 {
    let live = facts.instances.iter().filter(|instance| instance.phase != InstancePhase::Stopping);
    live.filter(|instance| instance.build == build && !instance.must_move).count() as u32
}

fn collect_facts(instance: &RoutedInstance, phase: InstancePhase) -> InstanceFacts {
    let link = instance.link.as_ref();
    let must_move =
        instance.run.is_some_and(|run| run.is_on_drained_node) || link.is_some_and(|link| link.is_lost());
    InstanceFacts { build: instance.build, phase, must_move, load: link.map_or(0, |link| link.report().load) }
}

/// Returns the deployment's ledger, updated with the instances that have become ready, ended or failed.
async fn settle(app: &Services, deployment: &RoutedDeployment) -> ReconcileResult<InstanceLedger> {
    let stored = &deployment.stored;
    let latest = deployment.stored.latest().build;
    let mut ledger = InstanceLedger { instances: Vec::new(), ..stored.ledger.clone() };
    let is_ready = |instance: &RoutedInstance| {
        instance.build == latest && instance.phase() == Some(InstancePhase::Ready)
    };
    if deployment.instances.iter().any(is_ready) {
        ledger.proven = Some(latest);
        ledger.rejected = None;
    }
    for (instance, entry) in deployment.instances.iter().zip(&stored.ledger.instances) {
        let Some(run) = instance.run else { continue };
        if run.ending.is_some() && instance.has_served {
            ledger.failures = 0;
        }
        match run.ending {
            None => ledger.instances.push(entry.clone()),
            Some(Ending::Failed) => {
                let why = explain_failure(app, Slot { run: run.id, element: 0 }).await?;
                note_failure(
                    &mut ledger,
                    stored,
                    instance.build,
                    Some(&instance.name),
                    &format!("an instance has failed: {why}"),
                );
            }
            Some(_) => {}
        }
        if run.ending.is_some() {
            ledger.last_run = Some(instance.name.clone());
        }
    }
    Ok(ledger)
}

/// Returns the reason why the instance `slot` has failed: the last line of its standard error, or else how its attempt
/// ended. The exit code is that of the instance's supervisor, and is not informative.
async fn explain_failure(app: &Services, slot: Slot) -> ReconcileResult<String> {
    let Some(last) = history::load_attempts(app, slot).await?.pop() else { return Ok(String::new()) };
    let last_error = last.read_last_error(app).await;
    Ok(last_error.or_else(|| last.result()).unwrap_or_default())
}

fn note_failure(
    ledger: &mut InstanceLedger,
    stored: &StoredDeployment,
    build: u64,
    run: Option<&str>,
    why: &str,
) {
    let now = wall();
    let reason = format!("{why:.500}");
    tracing::warn!(deployment = stored.key.name, run, reason, "an instance of a deployment has failed");
    if build == stored.latest().build && ledger.proven != Some(build) {
        ledger.rejected = Some(build);
    }
    let earlier =
        if now.0.saturating_sub(ledger.failed_at) < FORGIVEN_AFTER_MICROS { ledger.failures } else { 0 };
    ledger.failures = earlier + 1;
    ledger.failed_at = now.0;
    ledger.failure = Some(DeploymentFailure { run: run.map(str::to_owned), reason, at: Timestamp::of(now) });
}

/// Admits an instance that joins `position` others, and returns the command that submits it. The command is tried on a
/// fork first, so that a refusal is recorded in the ledger with its reason.
async fn admit(
    app: &Services,
    stored: &StoredDeployment,
    version: &DeploymentVersion,
    name: String,
    position: u32,
) -> ReconcileResult<ClientCommand> {
    let owner = &version.pinned.owner;
    if user_created(&app.controller, owner) != version.pinned.owner_created {
        let why = format!(
            "its owner {owner} was deleted; the user who applies the deployment again becomes its owner"
        );
        return Err(invalid(why));
    }
    let mut job = version.pinned.job.clone();
    let mut keys = serde_json::json!({"compute": job.compute, "environment": job.environment});
    crate::upgrade::migrate_job(app, &stored.key, &mut keys).await?;
    job.set_environment(&keys["environment"]).map_err(internal)?;
    job.tidegate.on_disconnect = Some(OnDisconnect::Continue);
    // This tag also tells agents that the run serves an endpoint. A property would change the digest that earlier
    // releases stored.
    job.set_tag("tidegate.endpoint", &stored.endpoint.name);
    job.set_tag(tidegate_api::DEPLOYMENT_TAG, &stored.name);
    let mut request = CommandRequest::new(&stored.key.workspace, &name, job);
    request.experiment = Some(stored.endpoint.name.clone());
    let mut job = Submissions::of_stored(&app.admission, owner).admit_command(request).await?.job;
    if version.spec.spreads {
        job.settings.spread = Some(NodeSpread {
            group: stored.spread_group(version.build),
            // An instance beyond the minimum only absorbs load, so it must start quickly and does not justify a new
            // node.
            grows_pool: position < version.spec.scale.min,
        });
    }
    let by = Requester { user: owner.clone(), from: format!("deployment {}", stored.key.name) };
    app.try_out(&by, ClientCommand::Submit(job.clone())).await?;
    tracing::debug!(run = name, version = version.version, "starting an instance");
    Ok(ClientCommand::Submit(job).requested_by(Some(by)))
}

/// Applies `change` to the deployment. Fails if the deployment has changed since it was read.
async fn change(app: &Services, stored: &StoredDeployment, change: AssetChange) -> ReconcileResult<()> {
    let expected = Some(ExpectedAsset::Revision(stored.asset.revision()));
    let command = ClientCommand::Asset(Box::new(AssetCommand { key: stored.key.clone(), expected, change }));
    app.controller.execute(None, command).await.map(drop).map_err(ReconcileError::from)
}
