//! Finds the present conditions: by examining the controllers' vitals, or by asking the leader.

use crate::app::App;
use crate::caller::Caller;
use crate::problem::ApiResult;
use crate::relay::fetch_json;
use crate::routes::cluster::vitals;
use actix_web::web;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tidegate_api::{
    ConditionRecord, ConditionView, ControllerResponse, ControllerRole, MachineGrouping, Page, VitalsView,
    diagnose, report_full_workspace,
};
use tidegate_reconcile::conditions::{self, ClusterSighting, KEPT_FOR};
use tidegate_scheduler::Core;
use tidegate_scheduler::access::{Requester, SERVER_USER};
use tidegate_scheduler::ids::ControllerId;
use tokio::time::{Instant, timeout};

/// The timeout for another controller's response. One whose disk hangs needs about five seconds.
const PEER_TIMEOUT: Duration = Duration::from_secs(8);
/// The time by which a follower's requests for records overlap.
const OVERLAP: Duration = Duration::from_secs(60);

/// Keeps the journal of `app` up to date until the future is dropped.
pub(crate) async fn keep_watching(app: web::Data<App>) {
    conditions::keep_watching(&app, async |copied_at| observe(&app, copied_at).await).await;
}

/// Looks at the cluster once. `copied_at` is when the leader's records were last copied.
async fn observe(app: &App, copied_at: Option<Instant>) -> ApiResult<ClusterSighting> {
    let leadership = *app.controller.leadership().borrow();
    if let Some(leader) = leadership.leader.filter(|leader| *leader != leadership.own) {
        let within = copied_at.map_or(KEPT_FOR, |time| time.elapsed() + OVERLAP);
        let target = format!("/api/v1/conditions?within_s={}", within.as_secs());
        if let Some(page) = ask::<Page<ConditionRecord>>(app, leader, &target).await {
            return Ok(ClusterSighting::Copied(page.items));
        }
    }

    let mut own = vitals::read(app).await?;
    // A pool's own nodes come and go, and each would begin the same condition anew.
    for node in own.nodes.iter_mut().filter(|node| node.machine.is_none()) {
        node.unlimited = None;
        node.unconfined = None;
    }
    let name = format!("c{}", own.controller);
    let is_leading = own.leader == Some(own.controller);
    let others = own.controllers.iter().filter(|other| other.role != ControllerRole::Leaving);
    let others = others.map(|other| other.id).filter(|id| *id != own.controller);
    let mut responses: Vec<ControllerResponse> = if is_leading {
        let started = Instant::now();
        join_all(others.map(|id| ask_for_vitals(app, id, started))).await
    } else {
        // Other controllers answer only while there is a leader.
        others.filter(|id| !own.peers.contains(id)).map(ControllerResponse::Unlinked).collect()
    };
    responses.push(ControllerResponse::Given(Box::new(own)));

    let mut found = diagnose(&responses, MachineGrouping::Separate).items;
    if !is_leading {
        return Ok(ClusterSighting::Own(name, found));
    }
    found.extend(app.read(list_full_workspaces).await?);
    Ok(ClusterSighting::Cluster(found))
}

/// Fetches the vitals of controller `id`, with its clock as it was at `started`.
async fn ask_for_vitals(app: &App, id: u64, started: Instant) -> ControllerResponse {
    let Some(mut vitals) = ask::<VitalsView>(app, ControllerId(id), "/api/v1/vitals").await else {
        return ControllerResponse::Unlinked(id);
    };
    vitals.clock -= started.elapsed().as_secs() as i64;
    if let Some(time) = vitals.last_backup {
        app.conditions.note_backup(time);
    }
    ControllerResponse::Given(Box::new(vitals))
}

async fn ask<T: DeserializeOwned>(app: &App, id: ControllerId, target: &str) -> Option<T> {
    let caller = Caller(Requester { user: SERVER_USER.to_owned(), from: "controller".to_owned() });
    let response = timeout(PEER_TIMEOUT, fetch_json(app, id, target, caller)).await.ok()?;
    response.inspect_err(|error| tracing::debug!(%id, target, %error, "a controller cannot be asked")).ok()
}

fn list_full_workspaces(core: &Core) -> Vec<ConditionView> {
    let workspaces = core.state().workspaces();
    let full = workspaces.filter_map(|workspace| {
        let limit = workspace.storage?;
        report_full_workspace(&workspace.name, limit.used_bytes, limit.max_bytes)
    });
    full.collect()
}
