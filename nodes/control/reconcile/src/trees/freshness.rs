//! Compares what an earlier run was given with what a new run of the same job would get.
//!
//! A job names its data in datastores and its environment, and both can change under their names. So an equal job is not enough
//! for reuse: the datastore must still have what the run's nodes found there, and the environment must not have been rebuilt.

use crate::assets::data::source::{only_for_nodes, with_remote};
use crate::error::ReconcileResult;
use crate::runs::history::{self, HistoryAttempt};
use crate::services::Services;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_os::locked;
use tidegate_remote::{ListDepth, Remote};
use tidegate_scheduler::State;
use tidegate_scheduler::access::{Requester, SERVER_USER};
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::{CommandJob, EnvironmentRef, InputMode, RemotePath};
use tidegate_wire::artifacts::{InputCheck, ObservedInput};
use tokio::sync::OnceCell;

/// The timeout for listing an input. A shared directory that hangs has no timeout of its own.
const LISTING_LIMIT: Duration = Duration::from_secs(600);

/// A check of whether earlier results are still valid. The steps or trials that start together share one, so that each
/// input is listed once.
pub(super) struct FreshnessCheck<'a> {
    pub(super) app: &'a Services,
    listing_limit: Duration,
    listed: Mutex<BTreeMap<String, Arc<OnceCell<PresentFiles>>>>,
}

/// The current state of an input's files in a datastore.
#[derive(Clone)]
enum PresentFiles {
    Fingerprint(String),
    Unknown { why: String },
}

/// The state of the inputs that the nodes of a run have observed in datastores.
#[derive(Default)]
struct RunObservations {
    /// For each element, the inputs that its last attempt has observed.
    last: Vec<Vec<ObservedInput>>,
    /// The inputs observed by earlier attempts, which may have left a checkpoint.
    earlier: Vec<ObservedInput>,
}

/// Returns the reason why no run of this job can be checked for freshness, so that none is reused. Returns `None` if
/// its runs can be checked.
pub(super) fn explain_uncheckable(app: &Services, pinned: &CommandJob) -> Option<String> {
    uncheckable_data(pinned).or_else(|| {
        let image = app.admission.find_unpinned_image(pinned)?;
        Some(format!("the digest of the image {image} is not known, so it may have changed"))
    })
}

fn uncheckable_data(job: &CommandJob) -> Option<String> {
    let data = job.tidegate.data.as_ref()?;
    for (name, path) in &data.inputs {
        if path.listing.is_none() {
            return Some(format!("its input `{name}` is in a datastore, so it may have changed"));
        }
        if job.data_input(name).is_some_and(|input| input.mode == Some(InputMode::Direct)) {
            return Some(format!("its input `{name}` has `mode: direct`, so its node cannot check it"));
        }
    }
    if let Some(name) = data.outputs.keys().next() {
        return Some(format!("it writes its output `{name}` to a datastore"));
    }
    let name = data.mounts.keys().next()?;
    let holder = if job.tidegate.mounts.contains_key(name) { "it" } else { "its pool" };
    Some(format!("{holder} has the mount `{name}`, whose files may have changed"))
}

impl<'a> FreshnessCheck<'a> {
    pub(super) fn new(app: &'a Services) -> Self {
        Self { app, listing_limit: LISTING_LIMIT, listed: Mutex::default() }
    }

    /// Limits the timeout of a listing to at most `time`.
    pub(super) fn within(self, time: Duration) -> Self {
        Self { listing_limit: self.listing_limit.min(time), ..self }
    }

    /// Returns, for each of `runs` of the same job, the reason why its result is stale, or `None` if it is fresh.
    pub(super) async fn explain_stale(
        &self,
        job: &Submit,
        pinned: &CommandJob,
        runs: Vec<RunId>,
    ) -> ReconcileResult<Vec<Option<String>>> {
        let inputs =
            pinned.tidegate.data.as_ref().map(|data| &data.inputs).filter(|inputs| !inputs.is_empty());
        let has_data = inputs.is_some() || !pinned.data_inputs().is_empty();
        if runs.is_empty() || !has_data && pinned.environment.is_host() {
            return Ok(vec![None; runs.len()]);
        }
        let runs: Vec<CheckedRun> = self
            .app
            .read(move |core| runs.iter().map(|id| CheckedRun::of(core.state(), *id)).collect())
            .await?;
        let rebuilt = find_last_rebuild(self.app, &pinned.environment, &runs).await?;
        let outdated = |run: &CheckedRun| {
            (rebuilt >= Some(run.submitted))
                .then(|| format!("its environment was rebuilt after run {}", run.name))
        };
        let mut reasons: Vec<Option<String>> = runs.iter().map(outdated).collect();
        if !has_data {
            return Ok(reasons);
        }
        let observed = load_observations(self.app, &runs).await?;
        // Check stored inputs too, because a run may have shared their files with another run that modified them.
        for ((reason, run), observed) in reasons.iter_mut().zip(&runs).zip(&observed) {
            let changed = observed.all().find(|input| input.check == InputCheck::Changed);
            let changed =
                changed.map(|input| format!("its input `{}` changed during run {}", input.name, run.name));
            *reason = reason.take().or(changed);
        }
        for (name, path) in inputs.into_iter().flatten() {
            if reasons.contains(&None) {
                let present = self.present_files(job, path).await?;
                for ((reason, run), observed) in reasons.iter_mut().zip(&runs).zip(&observed) {
                    *reason = reason.take().or_else(|| observed.difference(&run.name, name, &present));
                }
            }
        }
        Ok(reasons)
    }

    async fn present_files(&self, job: &Submit, path: &RemotePath) -> ReconcileResult<PresentFiles> {
        let once = locked(&self.listed).entry(path.address.clone()).or_default().clone();
        once.get_or_try_init(|| Box::pin(list(self.app, job, path, self.listing_limit))).await.cloned()
    }
}

/// Lists an input with the rights of the job's owner, and returns the fingerprint of its files or the reason why that
/// is unknown.
async fn list(
    app: &Services,
    job: &Submit,
    path: &RemotePath,
    limit: Duration,
) -> ReconcileResult<PresentFiles> {
    let user = job.settings.owner.as_deref().unwrap_or(SERVER_USER).to_owned();
    let caller = Requester { user, from: format!("run {}", job.name) };
    let workspace = &job.workspace;
    let fingerprint =
        |remote: &Remote| remote.list(ListDepth::All)?.fingerprint().map_err(|fault| remote.error(fault));
    let listed = async {
        if let Some(why) = only_for_nodes(app, &caller, workspace, &path.store).await? {
            return ReconcileResult::Ok(Err(why.to_owned()));
        }
        let listed = with_remote(app, &caller, workspace, path.clone(), fingerprint).await?;
        Ok(listed.map_err(|error| error.fault.to_string()))
    };
    let why = match tokio::time::timeout(limit, listed).await {
        Ok(Ok(Ok(fingerprint))) => return Ok(PresentFiles::Fingerprint(fingerprint)),
        Ok(Ok(Err(why))) => why,
        Ok(Err(problem)) if problem.is_transient() => return Err(problem),
        Ok(Err(problem)) => problem.to_string(),
        Err(_) => format!("listing it takes more than {} s", limit.as_secs()),
    };
    Ok(PresentFiles::Unknown { why: tidegate_spec::hide_passwords(&why).into_owned() })
}

/// An ended run that is checked for freshness. A run that was deleted meanwhile has no name, and nothing to compare.
pub(super) struct CheckedRun {
    id: RunId,
    name: String,
    submitted: WallMicros,
    elements: u32,
}

impl CheckedRun {
    pub(super) fn of(state: &State, id: RunId) -> Self {
        let run = state.run(id);
        Self {
            id,
            name: run.map(|run| run.name.to_string()).unwrap_or_default(),
            submitted: run.map_or(WallMicros(0), |run| run.submitted),
            elements: run.map_or(1, |run| run.elements.count()),
        }
    }
}

impl RunObservations {
    fn all(&self) -> impl Iterator<Item = &ObservedInput> {
        self.last.iter().flatten().chain(&self.earlier)
    }

    /// Returns the reason why the result of `run` may not match the `present` files of its input `name`, or `None` if
    /// it does match.
    fn difference(&self, run: &str, name: &str, present: &PresentFiles) -> Option<String> {
        let fingerprint = match present {
            PresentFiles::Fingerprint(fingerprint) => fingerprint,
            PresentFiles::Unknown { why } => {
                return Some(format!("the server cannot check its input `{name}` for changes: {why:.300}"));
            }
        };
        let seen = || self.all().filter(|input| input.name == name);
        let is_confirmed = |input: &ObservedInput| input.name == name && input.check == InputCheck::Unchanged;
        if seen().any(|input| input.check == InputCheck::Changed) {
            Some(format!("its input `{name}` changed during run {run}"))
        } else if seen().any(|input| input.fingerprint.as_ref() != Some(fingerprint)) {
            Some(format!("the files of its input `{name}` have changed since run {run}"))
        } else if !self.last.iter().all(|inputs| inputs.iter().any(is_confirmed)) {
            Some(format!("run {run} did not check its input `{name}` for changes"))
        } else {
            None
        }
    }
}

async fn load_observations(app: &Services, runs: &[CheckedRun]) -> ReconcileResult<Vec<RunObservations>> {
    let runs: Vec<(RunId, u32)> = runs.iter().map(|run| (run.id, run.elements)).collect();
    history::query(app, move |history| {
        let mut all = Vec::new();
        for (run, elements) in runs {
            let mut observed = RunObservations::default();
            for element in 0..elements {
                let mut attempts = Vec::new();
                for row in history.list_attempts(Slot { run, element })? {
                    attempts.push(HistoryAttempt::read(row)?.artifacts.unwrap_or_default().inputs);
                }
                observed.last.push(attempts.pop().unwrap_or_default());
                observed.earlier.extend(attempts.into_iter().flatten());
            }
            all.push(observed);
        }
        Ok(all)
    })
    .await
}

/// Returns a sentence for the result of a parent if an input of one of `children` changed while it was in use.
pub(super) async fn find_changed_input(
    app: &Services,
    children: &[CheckedRun],
) -> ReconcileResult<Option<String>> {
    if children.is_empty() {
        return Ok(None);
    }
    let observed = load_observations(app, children).await?;
    Ok(children.iter().zip(&observed).find_map(|(run, observed)| {
        let input = observed.all().find(|input| input.check == InputCheck::Changed)?;
        Some(format!("the input `{}` changed during run {}", input.name, run.name))
    }))
}

/// Returns the time at which `environment` was last rebuilt, if that was after the first of `runs` was submitted.
///
/// Every rebuild counts, because all workspaces and pools of a machine share its builds, and a rebuild that failed may
/// have succeeded on some nodes.
async fn find_last_rebuild(
    app: &Services,
    environment: &EnvironmentRef,
    runs: &[CheckedRun],
) -> ReconcileResult<Option<WallMicros>> {
    let Some(first) = runs.iter().map(|run| run.submitted).min() else { return Ok(None) };
    let rebuilds = history::query(app, move |history| {
        let mut rebuilds = Vec::new();
        for (run, ended) in history.rebuilds_since(first)? {
            // A pipeline's body does not parse as a command job, and builds no environment.
            let job = history.load_body(run)?.and_then(|body| CommandJob::from_json_bytes(&body).ok());
            rebuilds.extend(job.map(|job| (job.environment, ended)));
        }
        Ok(rebuilds)
    });
    let mut rebuilds = rebuilds.await?.into_iter();
    Ok(rebuilds.find(|(built, _)| packages(app, built) == packages(app, environment)).map(|(_, ended)| ended))
}

/// Returns the value to which the server's configuration maps `environment`, or JSON null if there is none.
pub(super) fn resolve_environment(app: &Services, environment: &EnvironmentRef) -> Value {
    let mut table = app.controller.settings().environments();
    json!(environment.lookup_keys().iter().find_map(|key| table.remove(key)))
}

/// Returns a value that identifies the packages of `environment`. Environments with the same packages may share a
/// build, whatever their names and images are.
fn packages(app: &Services, environment: &EnvironmentRef) -> Value {
    match (resolve_environment(app, environment), environment.definition()) {
        (Value::Null, Some(inline)) if inline.conda_file.is_some() || inline.project.is_some() => {
            json!([json!(inline.conda_file).get("dependencies"), inline.project, inline.files])
        }
        (Value::Null, _) => json!(environment.lookup_keys().last()),
        (mapped, _) => mapped,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_fresh_only_if_all_instances_and_attempts_saw_the_current_files() {
        let seen = |files: &str, check| ObservedInput {
            name: "rows".to_owned(),
            fingerprint: Some(files.to_owned()),
            check,
        };
        let confirmed = || vec![seen("new", InputCheck::Unchanged)];
        let is_fresh = |second_instance, earlier| {
            let observed = RunObservations { last: vec![confirmed(), second_instance], earlier };
            observed.difference("run", "rows", &PresentFiles::Fingerprint("new".to_owned())).is_none()
        };
        assert!(is_fresh(confirmed(), vec![seen("new", InputCheck::Unchecked)]));
        assert!(!is_fresh(confirmed(), vec![seen("old", InputCheck::Unchecked)]));
        assert!(!is_fresh(confirmed(), vec![seen("new", InputCheck::Changed)]));
        assert!(!is_fresh(vec![seen("new", InputCheck::Unchecked)], Vec::new()));
        assert!(!is_fresh(Vec::new(), Vec::new()), "an agent of an earlier release reports nothing");
    }
}
