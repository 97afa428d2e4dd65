//! Lists the metrics that a message has about a run.

use crate::error::{ReconcileResult, internal};
use crate::runs::history;
use crate::services::Services;
use tidegate_history::tracking::ItemKind;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::RunId;
use tidegate_spec::ArrayIndices;
use tidegate_store::tracking::job_run_id;

const METRICS: usize = 20;

/// Returns the indices by which users name the elements of a run.
async fn load_indices(app: &Services, id: RunId) -> ReconcileResult<ArrayIndices> {
    let (_, body) = history::run(app, id).await?;
    Ok(ArrayIndices::of_job(&serde_json::from_slice(&body).map_err(internal)?))
}

/// Returns a line with the last value of each metric of a run, or of its steps.
pub(super) async fn list_metrics(app: &Services, state: &State, id: RunId) -> ReconcileResult<Vec<String>> {
    let Some(run) = state.run(id) else { return Ok(Vec::new()) };
    let workspace = state.workspace_name(run.workspace).to_owned();
    let is_array = run.elements.count() > 1 && run.gang().is_none();
    let mut sources = vec![(job_run_id(id, 0), String::new())];
    if is_array {
        let indices = load_indices(app, id).await?;
        sources = (0..run.elements.count())
            .take(100)
            .map(|at| (job_run_id(id, at), format!("element {}: ", indices.index(at))))
            .collect();
    } else if state.has_steps(id) {
        let steps = state.trees().children(id).take(100);
        sources.extend(
            steps.filter_map(|step| Some((job_run_id(step, 0), format!("{}: ", state.run(step)?.name)))),
        );
    }
    history::query(app, move |history| {
        let mut lines = Vec::new();
        for (key, prefix) in sources {
            let item = history.find_tracked(&workspace, ItemKind::Run, &key)?;
            for (name, points) in
                history.with_values(Vec::from_iter(item))?.into_iter().flat_map(|(_, values)| values.metrics)
            {
                if lines.len() == METRICS {
                    lines.push("(and more)".to_owned());
                    return Ok(lines);
                }
                lines.push(format!("{prefix}{name} = {}", points.last.value));
            }
        }
        Ok(lines)
    })
    .await
}
