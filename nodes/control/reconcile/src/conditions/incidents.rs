//! Describes events as conditions without a duration: lost nodes, interrupted runs and changes of leader.

use crate::error::ReconcileResult;
use crate::services::{Services, run_blocking};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{BlockageSubject, ConditionView, Severity, TakeoverEffect, TakeoverRun};
use tidegate_controller::{IncidentBatch, name_machine};
use tidegate_scheduler::State;
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{ControllerId, Fence, NodeId, RunId};

/// The maximum number of runs that one event names.
const NAMED: usize = 5;

pub(crate) fn describe_takeover(leader: ControllerId, former: ControllerId) -> ConditionView {
    let subject = format!("c{}", former.0);
    let text = format!("c{} took over as the leader from {subject}", leader.0);
    let remedy = format!(
        "unless somebody asked for that or restarted {subject}, its conditions at this time give the cause"
    );
    ConditionView::new("majority.new-leader", &subject, Severity::Warning, text, remedy)
}

/// Describes the events of `batch`. Runs that were interrupted on one machine for one reason share a description.
pub(crate) async fn describe(app: &Services, batch: IncidentBatch) -> ReconcileResult<Vec<ConditionView>> {
    let nodes = find_nodes(app, &batch).await?;
    let state = app.read(|core| core.state().fork()).await?;
    let mut found = Vec::new();
    let mut requeued: BTreeMap<(String, &str), BTreeSet<RunId>> = BTreeMap::new();
    let mut abandoned: BTreeMap<&str, BTreeSet<RunId>> = BTreeMap::new();
    for event in &batch.events {
        match &event.what {
            What::Node { node, pool, change } => found.push(describe_node(&state, *node, pool, change)),
            What::Requeued { slot, fence, reason, .. } => {
                let machine =
                    nodes.get(fence).map_or_else(|| "a node".to_owned(), |node| name_machine(&state, *node));
                requeued.entry((machine, reason)).or_default().insert(slot.run);
            }
            What::Abandoned { slot, reason } => _ = abandoned.entry(reason).or_default().insert(slot.run),
            _ => {}
        }
    }

    for ((machine, reason), runs) in requeued {
        let text = format!("{machine}: {} had to be queued again: {reason}", name_runs(&state, &runs));
        let remedy = "nothing, if it is rare: a run goes on from its last checkpoint. `tidegate run show` lists its attempts";
        found.push(ConditionView::new("runs.requeued", &machine, Severity::Warning, text, remedy));
    }
    for (reason, runs) in abandoned {
        let subject = name_runs(&state, &runs);
        let text = format!("{subject} failed after too many interruptions: {reason}");
        found.push(ConditionView::new(
            "runs.given-up",
            &subject,
            Severity::Failed,
            text,
            "`tidegate retry` starts it again",
        ));
    }
    found.extend(batch.taken_over.iter().map(describe_taken_over));
    if batch.dropped > 0 {
        let text = format!("{} more nodes were lost, or attempts interrupted", batch.dropped);
        found.push(ConditionView::new(
            "runs.requeued",
            "cluster",
            Severity::Warning,
            text,
            "see `tidegate node list`",
        ));
    }
    Ok(found)
}

fn describe_taken_over(run: &TakeoverRun) -> ConditionView {
    let subject = match run.workspace.as_deref().zip(run.name.as_deref()) {
        Some((workspace, name)) => BlockageSubject::run(workspace, name).to_string(),
        None => "a run".to_owned(),
    };
    let (kind, remedy) = match run.effect {
        TakeoverEffect::Stopped => ("takeover.stopped", "its owner has to submit it again"),
        TakeoverEffect::Unsaved => ("takeover.unsaved", "upgrade its machine while it runs"),
        _ => ("takeover.repeated", "cancel it if its work must not be done twice"),
    };
    let machine = run.machine.as_deref().unwrap_or("a node");
    let text = format!("{machine}: after the takeover, {subject} {}", run.effect);
    let remedy = format!("{remedy}; `tidegate backup report` lists all such runs");
    ConditionView::new(kind, &subject, Severity::Warning, text, remedy)
}

/// Finds the nodes of the attempts that `batch` has queued again. Only history still knows them.
async fn find_nodes(app: &Services, batch: &IncidentBatch) -> ReconcileResult<BTreeMap<Fence, NodeId>> {
    let mut fences = Vec::new();
    for event in &batch.events {
        if let What::Requeued { fence, .. } = event.what {
            fences.push(fence);
        }
    }
    let history = app.controller.history().clone();
    run_blocking(move || {
        let mut nodes = BTreeMap::new();
        for fence in fences {
            nodes.extend(history.attempt(fence)?.map(|attempt| (fence, attempt.node)));
        }
        Ok(nodes)
    })
    .await
}

fn describe_node(state: &State, node: NodeId, pool: &str, change: &NodeChange) -> ConditionView {
    let machine = name_machine(state, node);
    let remedy = "check its power, its network and its agent. A pool replaces a VM or a local node by itself";
    let (kind, what) = match change {
        NodeChange::Failed { reason } => ("nodes.failed", format!("failed: {reason}")),
        _ => ("nodes.lost", "was declared lost, because its agent was silent for too long".to_owned()),
    };
    ConditionView::new(
        kind,
        &machine,
        Severity::Failed,
        format!("{machine}: node {node} of pool {pool} {what}"),
        remedy,
    )
}

fn name_runs(state: &State, runs: &BTreeSet<RunId>) -> String {
    let name = |id: &RunId| match state.run(*id) {
        Some(run) => BlockageSubject::run(state.workspace_name(run.workspace), &run.name).to_string(),
        None => "a deleted run".to_owned(),
    };
    let mut names = runs.iter().take(NAMED).map(name).collect::<Vec<_>>().join(", ");
    if runs.len() > NAMED {
        names += &format!(" and {} more", runs.len() - NAMED);
    }
    names
}
