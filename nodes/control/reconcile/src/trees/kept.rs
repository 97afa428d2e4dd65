//! Lets a step of a continued pipeline keep the result that it had in the earlier one.
//!
//! This holds whether or not reuse was asked for. Otherwise a later step would resume from its save with other inputs.

use super::freshness::FreshnessCheck;
use super::reuse::{EarlierStep, ReuseVerdict, choose, flatten_content};
use crate::error::ReconcileResult;
use crate::runs::history;
use tidegate_scheduler::Core;
use tidegate_scheduler::command::RunResult;
use tidegate_scheduler::job::{Ending, Submit};
use tidegate_spec::{CommandJob, PlannedStep};

/// Returns the name of the run that has computed the result of `step`, and that result. Returns `None` if the step has
/// changed since, or its result is gone.
pub(super) async fn find(
    check: &FreshnessCheck<'_>,
    step: &PlannedStep,
    job: &Submit,
    pinned: &CommandJob,
) -> ReconcileResult<Option<(String, RunResult)>> {
    let Some(name) = step.completed_run.clone() else { return Ok(None) };
    let workspace = job.workspace.clone();
    let look = move |core: &Core| EarlierStep::of(core.state(), core.state().find_run(&workspace, &name)?.0);
    let earlier = check.app.read(look).await?;
    let Some(earlier) = earlier.filter(|run| run.ending == Some(Ending::Completed)) else { return Ok(None) };

    let id = earlier.id;
    let Some(body) = history::query(check.app, move |history| Ok(history.load_body(id)?)).await? else {
        return Ok(None);
    };
    let mut previous = flatten_content(&body, &earlier.settings)?;
    // The earlier run may itself have continued one that failed.
    previous.remove("tidegate.checkpoints");
    if previous != flatten_content(&job.body, &job.settings)? {
        return Ok(None);
    }

    Ok(match choose(check, job, pinned, vec![earlier]).await? {
        Some(ReuseVerdict::Reused { original, result }) => Some((original, result)),
        Some(ReuseVerdict::Refused(_)) | None => None,
    })
}
