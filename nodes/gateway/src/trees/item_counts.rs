//! Lets the end of a pipeline say how many items its parallel steps have read, scored and failed.

use super::pipeline::OpenPipeline;
use crate::problem::ApiResult;
use serde_json::Value;
use tidegate_spec::SHARDS;

/// The step that merges the shards writes it.
const SUMMARY: &str = "outputs/summary.json";
const SUMMARY_BYTES: u64 = 4096;
/// The sentence stays short, and each step's log has its own numbers.
const MOST_STEPS: usize = 5;

pub(super) async fn of(pipeline: &OpenPipeline<'_>) -> ApiResult<Vec<String>> {
    let (app, steps) = (pipeline.app, &pipeline.plan.steps);
    let merging = (0..steps.len()).filter(|step| steps[*step].holes.contains_key(SHARDS)).take(MOST_STEPS);
    let mut said = Vec::new();
    for (step, result) in pipeline.results(merging.collect()).await? {
        let Some(tree) = result.default else { continue };
        let Some((tree, _memory)) = app.admission.read_tree(tree).await? else { continue };
        let found = tree.files().find(|(path, _, size)| *path == SUMMARY && *size <= SUMMARY_BYTES);
        let Some((_, digest, _)) = found else { continue };
        let summary = app.controller.blobs().get(digest).await?.unwrap_or_default();
        if let Some(text) = serde_json::from_slice::<Value>(&summary).unwrap_or_default()["text"].as_str() {
            said.push(if steps.len() == 2 {
                text.to_owned()
            } else {
                format!("step {}: {text}", steps[step].name)
            });
        }
    }
    Ok(said)
}
