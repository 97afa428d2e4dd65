//! Checks a job against the bounds of its pool, and warns of the budgets that will affect it.

use crate::error::AdmissionError;
use crate::once_cache::OnceCache;
use crate::submissions::Submissions;
use crate::target_pool::target_pool;
use std::sync::Arc;
use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, State};
use tidegate_spec::CommandJob;

/// The state and the time at which a request first read them, or `None` if the cluster has no limits.
pub(crate) type KnownLimits = OnceCache<(), Option<(Arc<State>, Now)>>;

pub(crate) async fn load_limits(
    controller: &Controller,
    known: &KnownLimits,
) -> Result<Option<(Arc<State>, Now)>, Stopping> {
    let read = |core: &Core| {
        let now = Now { time: core.cluster_now(), wall: tidegate_controller::wall() };
        core.state().has_run_limits().then(|| (Arc::new(core.state().fork()), now))
    };
    known.get((), || controller.read(read)).await
}

/// Returns the warnings about `job`, unless its pool cannot give it the times that it states.
pub(crate) async fn check_limits(
    submissions: &Submissions<'_>,
    known: &KnownLimits,
    job: &Submit,
    pinned: &CommandJob,
) -> Result<Vec<String>, AdmissionError> {
    let controller = &submissions.admission.controller;
    let Some((state, now)) = load_limits(controller, known).await? else { return Ok(Vec::new()) };
    if job.pool.is_none() && job.scheduling.serverless.is_some() {
        return Ok(Vec::new());
    }
    let pool = target_pool(&state, &job.workspace, job.pool.as_deref());
    let Some((pool, _)) = pool else { return Ok(Vec::new()) };
    let mut job = job.clone();
    job.settings.owner = Some(submissions.user.to_owned());
    if pinned.tidegate.grace_period.is_none() {
        // The user has not asked for the default, so the pool may shorten it.
        job.grace = Millis(0);
    }
    let stated = pinned.tidegate.prepare.as_ref().and(pinned.tidegate.prepare_timeout);
    let preparation =
        stated.map(|seconds| if seconds == 0 { Millis::NEVER } else { Millis::seconds(seconds) });
    let exceeded = state.find_exceeded_bound(pool, &job, preparation);
    let mut warnings = Vec::from_iter(submissions.refuse_if_new("job.tidegate", exceeded)?);
    warnings.extend(state.list_limit_warnings(pool, job, now));
    Ok(warnings)
}
