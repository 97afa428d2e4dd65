//! Reads runs from the core's current state. Data is copied, so that the core's thread is not blocked.

use crate::app::App;
use crate::history_view::{self, HistoryAttempt};
use crate::problem::ApiError;
use crate::{over_reservation, vocabulary};
use tidegate_api::{AfterView, BlockageSubject, ElementCounts, NeedView, RunState, RunStatus};
use tidegate_reconcile::capacity::pools::gpus;
pub(crate) use tidegate_reconcile::runs::history::accepted;
pub(crate) use tidegate_reconcile::runs::live::{LiveRun, check_element, run, running_since};
use tidegate_reconcile::runs::outputs::clash_notes;
use tidegate_scheduler::Core;
use tidegate_scheduler::command::DependsOn;
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::time::{Millis, WallMicros};

/// Counts the children of `run` by state. Returns `None` for a command run without children.
pub(crate) fn children(core: &Core, run: RunId) -> Option<ElementCounts> {
    let state = core.state();
    let mut counts = ElementCounts::default();
    for child in state.trees().children(run).filter_map(|child| state.run(child)) {
        *match vocabulary::run_state(core, child) {
            RunState::Queued => &mut counts.queued,
            RunState::Completed => &mut counts.completed,
            RunState::Failed => &mut counts.failed,
            RunState::Canceled => &mut counts.canceled,
            _ => &mut counts.running,
        } += 1;
    }
    (state.has_steps(run) || counts != ElementCounts::default()).then_some(counts)
}

/// Loads the dependencies of `run` that the core still knows. Lists of runs omit dependencies, because there can be
/// many.
pub(crate) async fn load_dependencies(app: &App, run: RunId) -> Result<Vec<AfterView>, ApiError> {
    app.read(move |core| list_dependencies(core, run)).await
}

pub(crate) fn list_dependencies(core: &Core, run: RunId) -> Vec<AfterView> {
    let view = |(id, on): &(RunId, DependsOn)| {
        let (name, ending) = core.state().prerequisite(*id)?;
        let ended = ending.map(vocabulary::ending_state);
        Some(AfterView { run: name.to_owned(), on: vocabulary::depends_on(*on), ended })
    };
    let settings = core.state().run(run).and_then(|run| run.terms.as_ref());
    settings.iter().flat_map(|settings| &settings.after).filter_map(view).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElementPosition {
    /// The element is queued.
    Waiting,
    /// The element is on a node.
    Placed {
        fence: Fence,
        node: NodeId,
        state: RunState,
        /// The time at which the command started. `None` unless it is running and the agent has reported it.
        started: Option<WallMicros>,
    },
    /// The element has ended, or its run was removed.
    Over,
}

pub(crate) async fn load_position(app: &App, slot: Slot) -> Result<ElementPosition, ApiError> {
    app.read(move |core| find_position(core, slot)).await
}

pub(crate) fn find_position(core: &Core, slot: Slot) -> ElementPosition {
    match core.state().element(slot) {
        Some(ElementState::Waiting(_)) => ElementPosition::Waiting,
        Some(ElementState::Placed(fence)) => match core.state().attempt(fence) {
            Some(attempt) => ElementPosition::Placed {
                fence,
                node: attempt.node,
                state: vocabulary::attempt_state(core, fence),
                started: running_since(core, fence),
            },
            None => ElementPosition::Waiting,
        },
        // An elastic run may get this rank later.
        None if core
            .state()
            .run(slot.run)
            .is_some_and(|run| run.elastic().is_some() && run.ended.is_none()) =>
        {
            ElementPosition::Waiting
        }
        Some(ElementState::Ended(_)) | None => ElementPosition::Over,
    }
}

/// Interruptions of an element that has not ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Interruptions {
    pub(crate) evictions: u16,
    pub(crate) preemptions: u16,
    pub(crate) unconfirmed_yields: u16,
    /// The time since the last checkpoint, or `None` if there is none.
    pub(crate) saved: Option<Millis>,
}

pub(crate) async fn load_interruptions(app: &App, slot: Slot) -> Result<Interruptions, ApiError> {
    app.read(move |core| {
        let (tries, saved) = match core.state().element(slot) {
            Some(ElementState::Waiting(tries)) => (tries, None),
            Some(ElementState::Placed(fence)) => match core.state().attempt(fence) {
                Some(attempt) => {
                    let saved = attempt.find_stored_save();
                    (attempt.tries, saved.map(|saved| core.cluster_now().since(saved)))
                }
                None => return Interruptions::default(),
            },
            Some(ElementState::Ended(_)) | None => return Interruptions::default(),
        };
        Interruptions {
            evictions: tries.evicted,
            preemptions: tries.preempted,
            unconfirmed_yields: tries.yielded,
            saved,
        }
    })
    .await
}

/// Loads the id and the status of a run. The status includes the result once the run has ended.
pub(crate) async fn load_status(
    app: &App,
    workspace: String,
    name: String,
) -> Result<(RunId, RunStatus), ApiError> {
    let run = run(app, workspace, name).await?;
    let mut status = RunStatus {
        name: run.name.clone(),
        state: run.state,
        count: run.count,
        elements: run.elements,
        is_pipeline: run.settings.tree.has_steps,
        exit_code: None,
        result: None,
        notes: Vec::new(),
    };
    if run.state.is_over() {
        status.notes = history_view::load_missing_result_notes(app, run.id, run.count, None).await?;
        status.notes.extend(clash_notes(app, &run).await?);
        status.notes.extend(tidegate_reconcile::runs::divergence::build_notes(app, &run).await?);
        status.notes.extend(over_reservation::build_notes(app, &run).await?);
    } else {
        status.notes.extend(storage_note(app, run.state));
        if run.elements.queued + run.elements.running == 0 && !status.is_pipeline {
            status.notes.push("its command has ended, and it waits for its children".to_owned());
        }
    }
    if run.state.is_over() && run.count == 1 {
        let attempts = history_view::load_attempts(app, Slot { run: run.id, element: 0 }).await?;
        // A pipeline that was retried and then canceled has only the outdated result from before the retry.
        let is_outdated = |last: &&HistoryAttempt| status.is_pipeline && last.state() != run.state;
        if let Some(last) = attempts.last().filter(|last| !is_outdated(last)) {
            status.exit_code = last.exit_code();
            status.result = last.result_by(|end| run.result(end));
        }
    }
    status.notes.extend(missed_gpu_note(&run));
    status.notes.extend(blockage_notes(app, &run.workspace, &run.name));
    Ok((run.id, status))
}

/// Returns a note if `run` has started without the GPU that it would have taken unasked.
///
/// The need of such a run changes only while an element waits, so it is that of the last one to start.
pub(crate) fn missed_gpu_note(run: &LiveRun) -> Option<String> {
    let ElementCounts { queued, running, completed, failed, .. } = run.elements;
    // A reused step has no pool, and has never started.
    let has_started = !run.pool.is_empty() && queued == 0 && running + completed + failed > 0;
    let has_no_gpu = matches!(run.need, Need::Part(part) if part.gpu_milli == 0);
    let subject = if run.count == 1 { "it" } else { "its last element" };
    (run.settings.has_optional_gpu && has_no_gpu && has_started).then(|| {
        format!("{subject} started without a GPU, because none was available to it; `--gpus 1` waits for one")
    })
}

/// Returns warnings that explain why the leader has made no progress on a run for a minute or more.
pub(crate) fn blockage_notes(app: &App, workspace: &str, name: &str) -> Vec<String> {
    let warnings = app.controller.blockage_warnings(&BlockageSubject::run(workspace, name));
    warnings.into_iter().map(|warning| format!("warning: {warning}")).collect()
}

/// Returns warnings about the unhealthy nodes on which `run` has attempts. They name what a stuck attempt waits for.
pub(crate) fn list_node_warnings(core: &Core, run: RunId) -> Vec<String> {
    const NAMED: usize = 3;
    let state = core.state();
    let placed = state.run(run).into_iter().flat_map(|run| run.elements.placed());
    let nodes: std::collections::BTreeSet<NodeId> =
        placed.filter_map(|(_, fence)| Some(state.attempt(fence)?.node)).collect();
    let describe = |node: NodeId| {
        let problem = state.health_problem(node)?;
        let machine = state.machines().node(node).map(|machine| format!(" on machine {}", machine.name));
        Some(format!("warning: node {node}{} is unhealthy: {problem}", machine.unwrap_or_default()))
    };
    nodes.into_iter().filter_map(describe).take(NAMED).collect()
}

/// Returns a note if the results of an ending run cannot be stored yet, because disks are full or cannot be written.
pub(crate) fn storage_note(app: &App, state: RunState) -> Option<String> {
    let is_ending = matches!(state, RunState::Finalizing | RunState::CancelRequested);
    let reason = app.controller.leader_process().shortage.filter(|_| is_ending)?;
    Some(format!("results will be stored once {reason}"))
}

pub(crate) fn need(need: &Need) -> NeedView {
    match need {
        Need::WholeNode => NeedView { whole_node: true, vcpu: 0, memory_mib: 0, gpus: 0.0 },
        Need::Part(part) => NeedView {
            whole_node: false,
            vcpu: part.vcpu,
            memory_mib: part.memory_mib,
            gpus: gpus(part.gpu_milli),
        },
    }
}
