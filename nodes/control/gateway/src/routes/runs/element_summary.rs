//! Summarises the elements of a run: ranges of equal state, and failures by their cause.

use crate::app::App;
use crate::history_view::{self, HistoryAttempt};
use crate::live_view::{self, LiveRun};
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use crate::vocabulary::ending_state;
use actix_web::{HttpResponse, get, web};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tidegate_api::{ElementRange, ElementSummary, FailureGroup, FailuresOnNode, RunState};
use tidegate_history::AttemptRow;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::elements::{ElementState, Elements};

const MAX_RANGES: u32 = 2000;
const MAX_FAILED: u32 = 10_000;
const MAX_GROUPS: usize = 100;
const MAX_NODES: usize = 10;
/// The states in increasing order of severity. A range of elements in different states is shown with the most severe
/// one.
const BY_SEVERITY: [RunState; 5] =
    [RunState::Completed, RunState::Canceled, RunState::Queued, RunState::Running, RunState::Failed];

/// Returns the states of all elements of a run as ranges, and its failed elements grouped by result.
#[utoipa::path(operation_id = "summarize_elements", tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery), responses(
    (status = 200, description = "The states of the run's elements, and its failed elements grouped by result.", body = ElementSummary),
))]
#[get("/api/v1/runs/{name}/elements:summary")]
pub(crate) async fn get_summary(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let run = live_view::run(&app, scope.name(), name.into_inner()).await?;
    let state = app.read(|core| core.state().fork()).await?;
    let made = history_view::query(&app, move |history| {
        let elements = &state.run(run.id).ok_or_else(|| Refusal::UnknownRun(run.name.clone()))?.elements;
        let step = elements.count().div_ceil(MAX_RANGES).max(1);
        let failures = group_failures(&run, history.list_failed_attempts(run.id, MAX_FAILED)?)?;
        let examined = failures.iter().map(|group| group.count).sum();
        let failed = elements.counts().failed;
        Ok(ElementSummary { ranges: ranges(elements, step), step, failures, failed, examined })
    });
    Ok(HttpResponse::Ok().json(made.await?))
}

fn ranges(elements: &Elements, step: u32) -> Vec<ElementRange> {
    let state = |element| match elements.state(element) {
        Some(ElementState::Ended(ending)) => ending_state(ending),
        Some(ElementState::Placed(_)) => RunState::Running,
        Some(ElementState::Waiting(_)) | None => RunState::Queued,
    };
    let mut ranges: Vec<ElementRange> = Vec::new();
    for from in (0..elements.count()).step_by(step as usize) {
        let to = from.saturating_add(step).min(elements.count());
        let worst =
            (from..to).map(state).max_by_key(|state| BY_SEVERITY.iter().position(|ranked| ranked == state));
        match (ranges.last_mut(), worst) {
            (Some(last), Some(state)) if last.state == state => last.to = to,
            (_, state) => ranges.extend(state.map(|state| ElementRange { from, to, state })),
        }
    }
    ranges
}

fn group_failures(run: &LiveRun, failed: Vec<AttemptRow>) -> Result<Vec<FailureGroup>, ApiError> {
    let mut found: BTreeMap<_, (Vec<u32>, BTreeMap<NodeId, u32>)> = BTreeMap::new();
    for row in failed {
        let element = row.slot.element;
        let attempt = HistoryAttempt::read(row)?;
        let result = attempt.result_by(|end| run.result(end)).unwrap_or_default();
        let (elements, nodes) = found.entry((result, attempt.exit_code())).or_default();
        elements.push(element);
        if attempt.node != NodeId::NONE {
            *nodes.entry(attempt.node).or_default() += 1;
        }
    }
    let mut groups = Vec::new();
    for ((result, exit_code), (elements, nodes)) in found {
        let on_node = |(node, count): (NodeId, u32)| FailuresOnNode { node: node.to_string(), count };
        let mut nodes: Vec<FailuresOnNode> = nodes.into_iter().map(on_node).collect();
        nodes.compact_sort_by_key(|node| Reverse(node.count));
        nodes.truncate(MAX_NODES);
        groups.push(FailureGroup { result, exit_code, count: elements.len() as u32, nodes, elements });
    }
    groups.compact_sort_by_key(|group| Reverse(group.count));
    groups.truncate(MAX_GROUPS);
    Ok(groups)
}
