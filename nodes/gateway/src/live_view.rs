//! Reads runs from the core's current state. Data is copied, so that the core's thread is not blocked.

use crate::app::App;
use crate::history_view::{self, HistoryAttempt};
use crate::problem::ApiError;
use crate::trees::explain::UnknownName;
use crate::unused;
use crate::vocabulary::{self, gpus};
use tidegate_api::{AfterView, BandName, ElementCounts, NeedView, RunState, RunStatus};
use tidegate_scheduler::command::DependsOn;
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::message::{End, Phase, Progress};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::pools::plain_share;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Core, Refusal};

/// A run in the core's current state.
#[derive(Clone, Debug)]
pub(crate) struct LiveRun {
    pub(crate) id: RunId,
    pub(crate) name: String,
    pub(crate) workspace: String,
    pub(crate) pool: String,
    pub(crate) owner: String,
    pub(crate) parent: Option<String>,
    pub(crate) state: RunState,
    pub(crate) held: bool,
    pub(crate) count: u32,
    pub(crate) elements: ElementCounts,
    pub(crate) need: Need,
    /// Memory that each element may use. 0: there is no limit.
    pub(crate) memory_mib: u64,
    /// Thousandths of a GPU that each element has.
    pub(crate) gpu_milli: u32,
    pub(crate) priority: u8,
    pub(crate) band: BandName,
    pub(crate) team: Option<String>,
    pub(crate) max_concurrent: Option<u32>,
    pub(crate) retries: u16,
    pub(crate) grace: Millis,
    /// How close the nodes of a distributed run must be. `None` for other runs.
    pub(crate) gang: Option<Topology>,
    pub(crate) expected: Option<Millis>,
    pub(crate) protected: bool,
    pub(crate) dedicated_after: Option<u16>,
    /// Deadline, counted from the submission.
    pub(crate) deadline: Option<Millis>,
    pub(crate) settings: JobSettings,
    /// How long ended runs are kept.
    pub(crate) retention: Millis,
    pub(crate) progress: Option<Progress>,
    pub(crate) submitted: WallMicros,
    /// Start of the earliest command that still runs, if its agent has reported it. For a pipeline, of its first step.
    pub(crate) started: Option<WallMicros>,
}

impl LiveRun {
    pub(crate) fn of(core: &Core, id: RunId, run: &Run) -> LiveRun {
        let state = core.state();
        let terms = run.terms.as_ref();
        // What a whole one of unequal machines offers is known only while the run is there.
        let placed = || state.attempt(run.elements.placed().next()?.1).map(|attempt| attempt.resources);
        let takes = state
            .pool(run.pool)
            .and_then(|pool| match run.need {
                Need::WholeNode if pool.is_unequal() => placed(),
                Need::Part(part) if pool.is_this_machine() && part == plain_share(pool.capacity()) => {
                    Some(Resources { gpu_milli: 0, ..*pool.capacity() })
                }
                need => Some(need.on(pool.capacity())),
            })
            .unwrap_or_default();
        let (run_state, mut elements) = (vocabulary::run_state(core, run), run.elements.counts());
        // The one element of a pipeline waits in the core until its steps have ended.
        if !run.has_pool() && run_state != RunState::Queued {
            elements.placed += std::mem::take(&mut elements.waiting);
        }
        let first_step =
            state.trees().children(id).next().filter(|_| !run.has_pool() && run_state != RunState::Queued);
        LiveRun {
            id,
            name: run.name.to_string(),
            workspace: state.workspace_name(run.workspace).to_owned(),
            pool: match state.pool(run.pool) {
                Some(pool) => pool.settings.name.clone(),
                None if run.has_pool() => "(deleted)".to_owned(),
                None => String::new(),
            },
            owner: state.owner(id).to_owned(),
            parent: state.trees().parent(id).and_then(|parent| Some(state.run(parent)?.name.to_string())),
            state: run_state,
            held: run.elements.is_held() && run.ended.is_none(),
            count: run.elements.count(),
            elements: vocabulary::counts(elements),
            need: run.need,
            memory_mib: takes.memory_mib,
            gpu_milli: takes.gpu_milli,
            priority: run.priority,
            band: vocabulary::band(run.band),
            team: Some(run.team()).filter(|team| !team.is_empty()).map(str::to_owned),
            max_concurrent: terms.and_then(|terms| terms.max_concurrent),
            retries: run.retries,
            grace: run.grace,
            gang: run.gang().map(|gang| gang.topology),
            expected: terms.and_then(|terms| terms.expected_time),
            protected: run.is_protected(),
            dedicated_after: terms.and_then(|terms| terms.dedicated_after),
            deadline: terms.and_then(|terms| terms.deadline),
            settings: state.settings(id).cloned().unwrap_or_default(),
            retention: core.limits().retention,
            progress: progress(core, run),
            submitted: run.submitted,
            started: started(core, run).or_else(|| Some(state.run(first_step?)?.submitted)),
        }
    }
}

impl LiveRun {
    /// How an attempt of the run ended, as text.
    pub(crate) fn result(&self, end: &End) -> String {
        match end {
            End::Signaled { out_of_memory: true, .. } if self.memory_mib > 0 => {
                format!("{end}: it may use {} MiB (pool {})", self.memory_mib, self.pool)
            }
            _ => tidegate_spec::hide_passwords(&end.to_string()).into_owned(),
        }
    }
}

/// Number of a run's children by state. `None` for a command that has none.
pub(crate) fn children(core: &Core, run: RunId) -> Option<ElementCounts> {
    let (state, mut counts) = (core.state(), ElementCounts::default());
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

/// The dependencies of a run that the core still knows. Lists omit them, because there can be many.
pub(crate) async fn dependencies(app: &App, run: RunId) -> Result<Vec<AfterView>, ApiError> {
    app.read(move |core| {
        let view = |(id, on): &(RunId, DependsOn)| {
            let (name, ending) = core.state().prerequisite(*id)?;
            let ended = ending.map(vocabulary::ending_state);
            Some(AfterView { run: name.to_owned(), on: vocabulary::depends_on(*on), ended })
        };
        let terms = core.state().run(run).and_then(|run| run.terms.as_ref());
        terms.iter().flat_map(|terms| &terms.after).filter_map(view).collect()
    })
    .await
}

/// Progress of a single or distributed run. Arrays have no overall progress.
fn progress(core: &Core, run: &Run) -> Option<Progress> {
    let one = run.elements.count() == 1 || run.gang().is_some();
    let (_, fence) = run.elements.placed().next().filter(|_| one)?;
    core.watch().progress(fence).cloned()
}

fn started(core: &Core, run: &Run) -> Option<WallMicros> {
    run.elements.placed().take(100).filter_map(|(_, fence)| running_since(core, fence)).min()
}

pub(crate) fn running_since(core: &Core, fence: Fence) -> Option<WallMicros> {
    core.watch().seen(fence).filter(|seen| seen.phase == Phase::Running).map(|seen| seen.at)
}

/// Finds a run by name.
pub(crate) async fn run(app: &App, workspace: String, name: String) -> Result<LiveRun, ApiError> {
    let found = app
        .read(move |core| match core.state().find_run(&workspace, &name) {
            Some((id, run)) => Ok(LiveRun::of(core, id, run)),
            None => Err(UnknownName::of(core, &workspace, name)),
        })
        .await?;
    match found {
        Ok(run) => Ok(run),
        Err(unknown) => Err(Box::pin(unknown.problem(app)).await),
    }
}

/// Checks the index of an element; `None` means element 0.
pub(crate) fn element(run: &LiveRun, element: Option<u32>) -> Result<Slot, ApiError> {
    let element = element.unwrap_or(0);
    if element < run.count {
        Ok(Slot { run: run.id, element })
    } else {
        Err(Refusal::UnknownElement { name: run.name.clone(), element, count: run.count }.into())
    }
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
        /// Start of the command, if it runs and the agent has reported it.
        started: Option<WallMicros>,
    },
    /// The element has ended, or its run was removed.
    Over,
}

pub(crate) async fn position(app: &App, slot: Slot) -> Result<ElementPosition, ApiError> {
    app.read(move |core| match core.state().element(slot) {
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
        Some(ElementState::Ended(_)) | None => ElementPosition::Over,
    })
    .await
}

/// Interruptions of an element that has not ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Interruptions {
    pub(crate) evictions: u16,
    pub(crate) preemptions: u16,
    /// Time since the last checkpoint.
    pub(crate) saved: Option<Millis>,
}

pub(crate) async fn interruptions(app: &App, slot: Slot) -> Result<Interruptions, ApiError> {
    app.read(move |core| {
        let (tries, saved) = match core.state().element(slot) {
            Some(ElementState::Waiting(tries)) => (tries, None),
            Some(ElementState::Placed(fence)) => match core.state().attempt(fence) {
                Some(attempt) => {
                    let saved = Some(attempt.saved).filter(|saved| *saved != attempt.placed);
                    (attempt.tries, saved.map(|saved| core.cluster_now().since(saved)))
                }
                None => return Interruptions::default(),
            },
            Some(ElementState::Ended(_)) | None => return Interruptions::default(),
        };
        Interruptions { evictions: tries.evicted, preemptions: tries.preempted, saved }
    })
    .await
}

/// Status of a run; includes its result once the run has ended.
pub(crate) async fn status(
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
        status.notes = history_view::missing_result_notes(app, run.id, run.count).await?;
        status.notes.extend(unused::notes(app, &run).await?);
    } else {
        status.notes.extend(storage_note(app, run.state));
        if run.elements.queued + run.elements.running == 0 && !status.is_pipeline {
            status.notes.push("its command has ended, and it waits for its children".to_owned());
        }
    }
    if run.state.is_over() && run.count == 1 {
        let attempts = history_view::attempts(app, Slot { run: run.id, element: 0 }).await?;
        // A pipeline that was retried and then cancelled has only its earlier result.
        let is_outdated = |last: &&HistoryAttempt| status.is_pipeline && last.state() != run.state;
        if let Some(last) = attempts.last().filter(|last| !is_outdated(last)) {
            status.exit_code = last.exit_code();
            status.result = last.result_by(|end| run.result(end));
        }
    }
    Ok((run.id, status))
}

/// A note that results are not stored yet, because disks are full or cannot be written.
pub(crate) fn storage_note(app: &App, state: RunState) -> Option<String> {
    let is_ending = matches!(state, RunState::Finalizing | RunState::CancelRequested);
    let reason = app.controller.leader_process().shortage.filter(|_| is_ending)?;
    Some(format!("results will be stored once {reason}"))
}

/// The attempt that was accepted as its element's result.
pub(crate) fn accepted(attempts: &[HistoryAttempt]) -> Option<&HistoryAttempt> {
    attempts.iter().rev().find(|attempt| attempt.accepted)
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
