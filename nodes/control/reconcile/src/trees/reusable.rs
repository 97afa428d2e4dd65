//! Counts the work that a pipeline or sweep would skip if it asked for reuse.

use super::freshness::FreshnessCheck;
use super::{preview, step, sweep};
use crate::error::{ReconcileResult, internal};
use crate::services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_admission::{Submissions, SubmitPurpose};
use tidegate_scheduler::command::Submit;
use tidegate_spec::PipelinePlan;
use tidegate_wire::artifacts::Artifacts;

/// The time for which a submission waits for the listing of an input. A step with a slower input is not counted.
const LISTING_LIMIT: Duration = Duration::from_secs(2);

/// The steps and trials that will run although an earlier result is stored.
#[derive(Clone, Copy, Default)]
pub struct ReusableWork {
    pub steps: u32,
    pub trials: u32,
}

/// Counts the reusable work of `plan`. Call this before `parent` is submitted, or it may find its own results.
pub async fn count_reusable(
    app: &Services,
    user: &str,
    parent: &Submit,
    plan: &PipelinePlan,
) -> ReconcileResult<ReusableWork> {
    let mut work = ReusableWork::default();
    if plan.force_rerun || plan.steps.iter().all(|step| step.asks_for_reuse || !step.is_deterministic) {
        return Ok(work);
    }
    let mut asking = plan.clone();
    for step in &mut asking.steps {
        step.asks_for_reuse = true;
    }

    let submissions = Submissions::new(&app.admission, user, SubmitPurpose::DryRun);
    let check = FreshnessCheck::new(app).within(LISTING_LIMIT);
    let read_whole: BTreeSet<usize> = plan.steps.iter().flat_map(step::list_read_workdirs).collect();
    let mut reused = BTreeMap::new();
    for (position, planned) in plan.steps.iter().enumerate() {
        if !planned.needs().iter().all(|need| reused.contains_key(need)) {
            continue;
        }
        // Yield, because there may be thousands of steps and this thread also serves other requests.
        tokio::task::yield_now().await;
        let would_run = !planned.asks_for_reuse && planned.completed_run.is_none();
        let job = step::fill(plan, planned, &reused)?.0;
        if planned.sweep.is_some() {
            if would_run {
                work.trials +=
                    sweep::count_reusable_trials(&check, &submissions, parent, planned, job).await?;
            }
            continue;
        }

        let name = step::free_name(app, parent, planned).await?;
        let (_, record, result) =
            step::admit(&check, &submissions, parent, &asking, position as u32, &name, job).await?;
        let Some(result) = result else { continue };
        let mut artifacts = Artifacts::decode(&result.artifacts).map_err(internal)?;
        if read_whole.contains(&position) {
            preview::add_checkpoint(app, parent, record.reused_from, &mut artifacts).await?;
        }
        reused.insert(position, artifacts);
        work.steps += u32::from(would_run);
    }
    Ok(work)
}
