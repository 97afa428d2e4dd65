//! Builds the one summary of a run that the command line, the portal and notifications show.

mod advice;
mod failures;
mod usage;

use super::history;
use super::live::LiveRun;
use crate::error::{ReconcileResult, internal};
use crate::services::Services;
use crate::trees::pipeline::plan_of_run;
use crate::trees::sweep::facts::SweepSnapshot;
use failures::RunFailures;
use serde_json::{Map, Value};
use tidegate_api::{BestTrial, RunOutcome, RunState, TrialState};
use tidegate_history::{EventFilter, RunHistory, RunRow};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_spec::{hide_passwords, short_number};

/// The number of a run's latest events that are searched for the reason of its cancellation.
const SEARCHED_EVENTS: u32 = 10;
/// The maximum number of runs that are followed along a chain of dependencies.
const MAX_CHAIN: usize = 1000;

/// Whether a summary may have what a run has printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogAccess {
    Shown,
    /// The summary has only Tidegate's own words, since the result of a build or a pipeline can quote a log too.
    Hidden,
}

/// Who asks for a summary, and about what.
#[derive(Clone, Debug)]
pub struct OutcomeRequest {
    /// The user who reads the summary. It describes the files of a session only if that user may get them.
    pub reader: String,
    pub logs: LogAccess,
    /// The element whose log is quoted, in place of the first that has failed.
    pub element: Option<u32>,
    /// Whether commands name the workspace even if it is the default one.
    pub names_workspace: bool,
    /// Whether the run is known to have failed, although it may have been retried since.
    pub has_failed: bool,
}

/// A run with what history has about it.
struct RecordedRun {
    live: LiveRun,
    row: RunRow,
    body: Vec<u8>,
    job: Value,
}

struct OutcomeReader<'a> {
    app: &'a Services,
    request: &'a OutcomeRequest,
    /// The option that selects the run's workspace, with a space before it, or nothing.
    workspace_option: String,
}

/// Returns the summary of `run`. A log that cannot be read is reported in place of its lines.
pub async fn load(app: &Services, run: LiveRun, request: &OutcomeRequest) -> ReconcileResult<RunOutcome> {
    let names_workspace = request.names_workspace || run.workspace != DEFAULT_WORKSPACE;
    let workspace_option =
        if names_workspace { format!(" --workspace {}", run.workspace) } else { String::new() };
    let reader = OutcomeReader { app, request, workspace_option };

    let run = RecordedRun::load(app, run).await?;
    let failures = Box::pin(reader.load_failures(&run)).await?;
    let log = Box::pin(reader.load_log(&run, &failures)).await?;
    let prerequisites = reader.list_unmet_prerequisites(&run).await?;
    let advice = Box::pin(reader.build_advice(&run, &failures, log.as_ref(), &prerequisites)).await?;
    let result = match prerequisites.first() {
        Some(name) => Some(format!("it depends on run {name}, which did not end as required")),
        None => reader.describe_result(&run, &failures),
    };

    Ok(RunOutcome {
        result,
        usage: usage::describe(app, &run).await?,
        best_trial: Box::pin(find_best_trial(app, &run.live)).await?,
        failures: failures.parts,
        log,
        advice,
        state: run.live.state,
        name: run.live.name,
    })
}

impl RecordedRun {
    async fn load(app: &Services, live: LiveRun) -> ReconcileResult<RecordedRun> {
        let (row, body) = history::run(app, live.id).await?;
        let job = serde_json::from_slice(&body).map_err(internal)?;
        Ok(RecordedRun { live, row, body, job })
    }

    fn has_steps(&self) -> bool {
        self.live.settings.tree.has_steps
    }

    fn is_array(&self) -> bool {
        self.live.count > 1 && self.live.gang.is_none()
    }

    /// Returns the word by which commands select one of the run's elements.
    fn name_element_option(&self) -> &'static str {
        match self.job["distribution"]["process_count_per_instance"].as_u64() {
            _ if self.live.gang.is_none() => "element",
            Some(2..) => "instance",
            _ => "rank",
        }
    }

    fn name_element_noun(&self) -> &'static str {
        if self.live.gang.is_some() { "instance" } else { "element" }
    }
}

impl OutcomeReader<'_> {
    fn describe_result(&self, run: &RecordedRun, failures: &RunFailures) -> Option<String> {
        let live = &run.live;
        if live.count > 1 {
            let failed = live.elements.failed;
            return (failed > 0)
                .then(|| format!("{failed} of {} {}s failed", live.count, run.name_element_noun()));
        }
        if let Some(attempt) = failures.attempts.first() {
            return self.describe_attempt(live, &attempt.1);
        }

        let says_more = live.state == RunState::Failed || (live.state.is_over() && run.has_steps());
        if !says_more || self.request.logs == LogAccess::Hidden {
            return None;
        }
        let reported = run.row.report.as_ref().map(|report| live.result(&report.end));
        run.row.reason.as_deref().map(|reason| hide_passwords(reason).into_owned()).or(reported)
    }

    /// Returns the name of the run whose end has cancelled `run`, then that of the run that has cancelled that one, and
    /// so on.
    async fn list_unmet_prerequisites(&self, run: &RecordedRun) -> ReconcileResult<Vec<String>> {
        if run.live.state != RunState::Canceled {
            return Ok(Vec::new());
        }
        let mut id = run.live.id;
        history::query(self.app, move |history| {
            let mut names = Vec::new();
            while names.len() < MAX_CHAIN
                && let Some(after) = find_unmet_prerequisite(history, id)?
            {
                names.push(history.run(after)?.map_or_else(|| after.to_string(), |row| row.submit.name));
                id = after;
            }
            Ok(names)
        })
        .await
    }
}

/// Returns the run whose end has cancelled `run`, unless `run` has been retried since.
fn find_unmet_prerequisite(history: &RunHistory, run: RunId) -> ReconcileResult<Option<RunId>> {
    for event in history.list_events(EventFilter::Run(run), None, SEARCHED_EVENTS)?.items {
        match event.what {
            What::PrerequisiteNotMet { run: dependent, after } if dependent == run => return Ok(Some(after)),
            What::Retried { .. } => break,
            _ => {}
        }
    }
    Ok(None)
}

/// Returns the failed steps or trials of `run`. A trial that its sweep has stopped has not failed.
async fn list_failed_children(app: &Services, run: RunId, is_sweep: bool) -> ReconcileResult<Vec<RunId>> {
    if is_sweep {
        let sweep = SweepSnapshot::take(app, run).await?;
        let failed =
            (0..).zip(&sweep.runs).filter(|(at, _)| sweep.trial_state(*at) == Some(TrialState::Failed));
        return Ok(failed.filter_map(|(_, trial)| *trial).collect());
    }
    let state = app.read(|core| core.state().fork()).await?;
    let has_failed = |id: &RunId| state.run(*id).is_some_and(|step| step.elements.counts().failed > 0);
    Ok(state.trees().children(run).filter(has_failed).collect())
}

async fn find_best_trial(app: &Services, run: &LiveRun) -> ReconcileResult<Option<BestTrial>> {
    if !run.settings.tree.has_steps {
        return Ok(None);
    }
    let plan = plan_of_run(app, run.id).await?;
    let Some((sweep, _)) = plan.sweep() else { return Ok(None) };
    let trials = SweepSnapshot::take(app, run.id).await?;
    let values = trials.load_values(app, sweep).await?;
    let Some(best) = trials.best(sweep, &values) else { return Ok(None) };
    let (Some(metric), Some(score)) = (&sweep.metric, values[best as usize].score) else { return Ok(None) };

    let name = trials.name(best);
    let mut text = format!("{name} with {metric} {}", short_number(score));
    if let Some(record) = trials.record(best) {
        let parameters: Map<String, Value> =
            serde_json::from_str(&hide_passwords(&record.values)).unwrap_or_default();
        for (key, value) in parameters {
            text +=
                &format!(", {key}={:.100}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
    }
    Ok(Some(BestTrial { name, text }))
}
