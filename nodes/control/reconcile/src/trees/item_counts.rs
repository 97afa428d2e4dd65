//! Builds the sentences for a pipeline's result that report how many items its parallel steps have read, scored and
//! failed, or why a shard has failed.

use super::partial_results::HAS_FAILED_ITEMS;
use super::pipeline::OpenPipeline;
use crate::error::ReconcileResult;
use crate::runs::credentials::FileAudience;
use crate::runs::history;
use serde_json::Value;
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::Slot;
use tidegate_scheduler::job::Ending;
use tidegate_spec::SHARDS;

/// The path of the summary file, which the step that merges the shards writes.
const SUMMARY: &str = "outputs/summary.json";
const SUMMARY_BYTES: u64 = 4096;
/// The maximum number of steps that are reported, which keeps the result short. Each step's log has its own numbers.
const MAX_STEPS: usize = 5;

pub(super) async fn of(pipeline: &OpenPipeline<'_>) -> ReconcileResult<Vec<String>> {
    let app = pipeline.app;
    let steps = &pipeline.plan.steps;
    let merging = (0..steps.len()).filter(|step| steps[*step].holes.contains_key(SHARDS)).take(MAX_STEPS);
    let mut messages = Vec::new();
    for step in merging.clone() {
        // In the plan, the step with the shards comes directly before the step that merges them.
        messages.extend(explain_failed_shard(pipeline, step.saturating_sub(1)).await?);
    }
    for step in merging {
        let stored = match pipeline.store_workdir(step, FileAudience::Job).await {
            // The step's log has the same numbers.
            Err(problem) if !problem.is_transient() => None,
            stored => stored?,
        };
        let Some(tree) = stored else { continue };
        let Some((tree, _memory)) = app.admission.read_tree(tree).await? else { continue };
        let found = tree.files().find(|(path, _, size)| *path == SUMMARY && *size <= SUMMARY_BYTES);
        let Some((_, digest, _)) = found else { continue };
        let summary = app.controller.blobs().get(digest).await?.unwrap_or_default();
        if let Some(text) = serde_json::from_slice::<Value>(&summary).unwrap_or_default()["text"].as_str() {
            messages.push(if steps.len() == 2 {
                text.to_owned()
            } else {
                format!("step {}: {text}", steps[step].name)
            });
        }
    }
    Ok(messages)
}

/// Returns the reason why the first failed shard of `step` has failed, or `None` if no shard has.
async fn explain_failed_shard(pipeline: &OpenPipeline<'_>, step: usize) -> ReconcileResult<Option<String>> {
    let app = pipeline.app;
    let id = pipeline.id;
    let find = move |core: &Core| {
        let shards = core.state().trees().step_at(id, step as u32)?;
        let run = core.state().run(shards).filter(|run| run.ending() == Some(Ending::Failed))?;
        Some((shards, run.elements.count()))
    };
    let Some((run, count)) = app.read(find).await? else { return Ok(None) };
    for element in 0..count {
        let last = history::load_attempts(app, Slot { run, element }).await?.pop();
        // The merge reports failed items.
        let has_crashed = |code: i32| code != 0 && code != HAS_FAILED_ITEMS;
        if let Some(last) = last.filter(|last| last.exit_code().is_some_and(has_crashed)) {
            return Ok(last
                .read_last_error(app)
                .await
                .or_else(|| last.result())
                .map(|why| format!("shard {element}: {why}")));
        }
    }
    Ok(None)
}
