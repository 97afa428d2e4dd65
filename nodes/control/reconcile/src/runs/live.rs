//! Reads a run from the core's current state. Data is copied, so that the core's thread is not blocked.

use crate::error::ReconcileResult;
use crate::runs::states;
use crate::services::Services;
use crate::trees::explain::UnknownName;
use std::collections::BTreeSet;
use tidegate_api::{BandName, ElementCounts, InstanceRange, RunState, StallView, Timestamp};
use tidegate_scheduler::command::TrialVerdict;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::message::{End, Phase, Progress};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_rules::{PreemptionAction, RunRules};
use tidegate_scheduler::state::pools::is_plain_share;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Core, Refusal, State};

/// A run in the core's current state.
#[derive(Clone, Debug)]
pub struct LiveRun {
    pub id: RunId,
    pub name: String,
    pub workspace: String,
    pub pool: String,
    pub owner: String,
    pub parent: Option<String>,
    pub state: RunState,
    pub held: bool,
    /// The earliest start time, while the run is waiting for it.
    pub deferred_until: Option<WallMicros>,
    pub is_trial: bool,
    pub stopped_early: bool,
    pub count: u32,
    pub elements: ElementCounts,
    pub need: Need,
    /// The memory that each element may use, in MiB. 0 means no limit.
    pub memory_mib: u64,
    /// The GPU share of each element, in thousandths of a GPU.
    pub gpu_milli: u32,
    pub priority: u8,
    pub band: BandName,
    pub team: Option<String>,
    pub max_concurrent: Option<u32>,
    pub retries: u16,
    pub grace: Millis,
    /// How close the nodes of a distributed run must be. `None` for other runs.
    pub gang: Option<Topology>,
    /// The sizes that an elastic run may have. `count` is the present one.
    pub instance_range: Option<InstanceRange>,
    pub expected: Option<Millis>,
    pub protected: bool,
    pub dedicated_after: Option<u16>,
    /// Deadline, counted from the submission.
    pub deadline: Option<Millis>,
    pub settings: JobSettings,
    /// The VM sizes among which the run chooses, if its job names sizes or a price.
    pub stated_sizes: BTreeSet<String>,
    pub is_known_to_resume: bool,
    /// The current defaults and limits of the run's pool and class.
    pub rules: RunRules,
    /// How long ended runs are kept.
    pub retention: Millis,
    pub progress: Option<Progress>,
    pub stall: Option<StallView>,
    pub submitted: WallMicros,
    /// The start time of the earliest command that is still running, if its agent has reported it. For a pipeline, the
    /// start time of its first step.
    pub started: Option<WallMicros>,
}

/// Returns `true` if the run `id` is a trial that its sweep has stopped, by its policy or at a limit.
fn is_stopped_trial(core: &Core, id: RunId) -> bool {
    let verdict = core.state().trees().trial(id).and_then(|trial| trial.verdict.as_ref());
    let was_cut_short = |run| matches!(states::run_state(core, run), RunState::Canceled | RunState::Failed);
    matches!(verdict, Some(TrialVerdict::Poor(_) | TrialVerdict::OverLimit(_)))
        && core.state().run(id).is_some_and(was_cut_short)
}

impl LiveRun {
    pub fn of(core: &Core, id: RunId, run: &Run) -> LiveRun {
        let state = core.state();
        let options = run.terms.as_ref();
        // In a pool of machines of different sizes, the resources of a whole node are known only while the run is
        // placed.
        let placed = || state.attempt(run.elements.placed().next()?.1).map(|attempt| attempt.granted());
        let takes = state
            .pool(run.pool)
            .and_then(|pool| match run.need {
                Need::WholeNode if pool.is_unequal() => placed(),
                Need::Part(part) if pool.is_this_machine() && is_plain_share(&part, pool.capacity()) => {
                    Some(Resources { gpu_milli: part.gpu_milli, ..*pool.capacity() })
                }
                need => Some(need.on(pool.capacity())),
            })
            .unwrap_or_default();
        let run_state = states::run_state(core, run);
        let mut elements = run.elements.counts();
        // Count a started pipeline as running, although its single element stays waiting in the core until its steps
        // have ended.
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
            deferred_until: run.begin().filter(|_| run.ended.is_none()),
            is_trial: state.trees().trial(id).is_some(),
            stopped_early: is_stopped_trial(core, id),
            count: run.elements.count(),
            elements: states::counts(elements),
            need: run.need,
            memory_mib: takes.memory_mib,
            gpu_milli: takes.gpu_milli,
            priority: run.priority,
            band: states::band(run.band),
            team: Some(run.team()).filter(|team| !team.is_empty()).map(str::to_owned),
            max_concurrent: options.and_then(|options| options.max_concurrent),
            retries: run.retries,
            grace: run.grace,
            gang: run.gang().map(|gang| gang.topology),
            instance_range: find_instance_range(run),
            expected: options.and_then(|options| options.expected_time),
            protected: run.is_protected(),
            dedicated_after: options.and_then(|options| options.dedicated_after),
            deadline: options.and_then(|options| options.deadline),
            settings: state.settings(id).cloned().unwrap_or_default(),
            stated_sizes: list_stated_sizes(state, id),
            is_known_to_resume: state.is_known_to_resume(id),
            rules: state.find_rules_of(id),
            retention: core.limits().retention,
            progress: progress(core, run),
            stall: stall(core, id, run_state),
            submitted: run.submitted,
            started: started(core, run).or_else(|| Some(state.run(first_step?)?.submitted)),
        }
    }

    /// Returns how many elements the run can have. The ranks that an elastic run has given up keep their attempts and logs.
    pub fn max_count(&self) -> u32 {
        self.instance_range.map_or(self.count, |range| range.max)
    }

    /// Returns the slot under which `element` logs its metrics. The instances of a distributed run share one.
    pub(crate) fn find_logging_slot(&self, element: u32) -> Slot {
        Slot { run: self.id, element: if self.gang.is_some() { 0 } else { element } }
    }

    /// Returns a description of `end`, the way in which an attempt of the run ended. Names the memory or time limit
    /// that was exceeded.
    pub fn result(&self, end: &End) -> String {
        match end {
            End::Signaled { out_of_memory: true, .. } if self.memory_mib > 0 => {
                let source = match self.need {
                    Need::WholeNode => format!(", a whole node of pool {}", self.pool),
                    Need::Part(_) => String::new(),
                };
                format!("{end}: it may use {} MiB{source}", self.memory_mib)
            }
            End::Stopped | End::System { .. } | End::GivenBack { .. }
                if self.settings.starts_once && self.state == RunState::Failed =>
            {
                format!(
                    "{}; --no-requeue forbids a second start",
                    tidegate_spec::hide_passwords(&end.to_string())
                )
            }
            End::Stopped
                if self.rules.defaults.on_preemption == Some(PreemptionAction::Fail)
                    && self.state == RunState::Failed =>
            {
                format!("{end}; its pool does not start it again after a preemption (`on_preemption`)")
            }
            End::TimedOut if let Some(rule) = self.describe_time_rule() => format!("{end}: {rule}"),
            _ => tidegate_spec::hide_passwords(&end.to_string()).into_owned(),
        }
    }

    /// Describes the limit or default of the pool from which the run has its time limit. Returns `None` if the time
    /// limit does not come from the pool.
    fn describe_time_rule(&self) -> Option<String> {
        let limit = self.settings.attempts.time_limit?;
        let class =
            self.settings.class.as_ref().map(|class| format!("class {class} of ")).unwrap_or_default();
        let partition =
            self.settings.find_partition().map(|name| format!("partition {name} of ")).unwrap_or_default();
        let (place, time) = (format!("{class}{partition}pool {}", self.pool), span(limit.0 as f64 / 1000.0));
        if self.rules.limits.time == Some(limit) {
            Some(format!("{place} allows at most {time}"))
        } else {
            (self.rules.defaults.time == Some(limit)).then(|| format!("the default of {place} is {time}"))
        }
    }
}

fn list_stated_sizes(state: &State, id: RunId) -> BTreeSet<String> {
    let settings = state.settings(id).filter(|settings| settings.price_bound.is_stated);
    let offers = settings.into_iter().flat_map(|settings| &settings.offers);
    offers.filter_map(|offer| Some(state.offer(*offer)?.size.name.clone())).collect()
}

fn find_instance_range(run: &Run) -> Option<InstanceRange> {
    let elastic = run.elastic()?;
    Some(InstanceRange { min: elastic.min, max: elastic.settings.max, step: elastic.settings.step })
}

/// Returns the progress of a single or distributed run. Returns `None` for arrays, which have no overall progress.
fn progress(core: &Core, run: &Run) -> Option<Progress> {
    let one = run.elements.count() == 1 || run.gang().is_some();
    let (_, fence) = run.elements.placed().next().filter(|_| one)?;
    core.watch().progress(fence).cloned()
}

/// Returns the longest current stall of a run or its descendants. Lists hide steps and trials, so a parent shows their
/// stalls.
fn stall(core: &Core, id: RunId, run_state: RunState) -> Option<StallView> {
    if run_state.is_over() || run_state == RunState::Queued {
        return None;
    }
    let state = core.state();
    let is_below =
        |run| std::iter::successors(Some(run), |run| state.trees().parent(*run)).any(|above| above == id);
    let stalled =
        state.stalled_attempts().filter_map(|(fence, since)| Some((state.attempt(fence)?.slot, since)));
    let (slot, since) = stalled.filter(|(slot, _)| is_below(slot.run)).min_by_key(|(_, since)| *since)?;
    let run = state.run(slot.run)?;
    let element = (run.elements.count() > 1 && run.gang().is_none()).then_some(slot.element);
    Some(StallView { since: Timestamp::of(since)?, run: run.name.to_string(), element })
}

fn started(core: &Core, run: &Run) -> Option<WallMicros> {
    run.elements.placed().take(100).filter_map(|(_, fence)| running_since(core, fence)).min()
}

pub fn running_since(core: &Core, fence: Fence) -> Option<WallMicros> {
    core.watch().seen(fence).filter(|seen| seen.phase == Phase::Running).map(|seen| seen.at)
}

/// Finds a run by name.
pub async fn run(app: &Services, workspace: String, name: String) -> ReconcileResult<LiveRun> {
    let found = app
        .read(move |core| match core.state().find_run(&workspace, &name) {
            Some((id, run)) => Ok(LiveRun::of(core, id, run)),
            None => Err(UnknownName::of(core, &workspace, name)),
        })
        .await?;
    match found {
        Ok(run) => Ok(run),
        Err(unknown) => Err(Box::pin(unknown.into_error(app)).await),
    }
}

/// Checks that `run` has the element with this index, and returns its `Slot`. `None` means element 0.
pub fn check_element(run: &LiveRun, element: Option<u32>) -> ReconcileResult<Slot> {
    let element = element.unwrap_or(0);
    if element < run.max_count() {
        Ok(Slot { run: run.id, element })
    } else {
        Err(Refusal::UnknownElement { name: run.name.clone(), element, count: run.max_count() }.into())
    }
}
