//! Finds an earlier result that a step can reuse, or explains why there is none.

use super::freshness::{FreshnessCheck, explain_uncheckable};
use super::installed_packages::InstalledPackages;
use super::results::{find_output, load_reusable_result};
use crate::error::{ReconcileResult, internal};
use crate::runs::credentials::has_credentials;
use crate::runs::history;
use crate::services::Services;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{RunResult, StepRecord, TrialVerdict};
use tidegate_scheduler::ids::{ContentId, RunId};
use tidegate_scheduler::job::{Ending, JobSettings, Submit};
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, State};
use tidegate_spec::{CommandJob, DataKind, JOB_KEYS, KeyEffect, PipelinePlan, PlannedStep};
use tidegate_store::{ContentAddress, Digest, FolderTree};
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::note::NoteKinds;

/// The maximum number of earlier runs with the same content that are examined.
pub(super) const SEARCHED: usize = 1000;
/// The maximum number of completed earlier runs that are tried until one still has all its outputs.
pub(super) const TRIED: usize = 4;
/// The maximum number of differing keys that a reason names.
const NAMED_KEYS: usize = 8;
/// The maximum number of differing files of one folder that a reason names.
const NAMED_FILES: usize = 2;

/// A run that is a step of an earlier pipeline.
pub(super) struct EarlierStep {
    pub(super) id: RunId,
    name: String,
    /// The name of the run that computed this step's result.
    pub(super) original: String,
    pub(super) ending: Option<Ending>,
    cache_keys: Vec<ContentId>,
    pub(super) has_children: bool,
    pub(super) settings: JobSettings,
}

/// Looks for an earlier result of the step at `position`, whose admitted job is `job`. Returns the step's record, and
/// the result to reuse if there is one.
pub(super) async fn look_up(
    check: &FreshnessCheck<'_>,
    owner: &str,
    plan: &PipelinePlan,
    position: u32,
    job: &Submit,
    pinned: &CommandJob,
) -> ReconcileResult<(StepRecord, Option<RunResult>)> {
    let app = check.app;
    let step = &plan.steps[position as usize];
    let workspace = job.workspace.clone();
    let parts = flatten_content(&job.body, &job.settings)?;
    let secrets = pinned.secrets();
    let owner = owner.to_owned();
    let InstalledPackages { identity: provided, why_unknown } =
        InstalledPackages::inspect(app, job, pinned).await?;
    // Identify a pipeline by the names of its steps, which also works from another directory, or else by its
    // experiment.
    let names: Vec<&str> = plan.steps.iter().map(|step| step.name.as_str()).collect();
    let names = Digest::of(names.join(" ").as_bytes()).to_string();
    let experiment = &job.experiment;
    let of_step = [json!([names, experiment]), json!([names]), json!(experiment)];
    let of_step = of_step.map(|pipeline| cache_key(json!([workspace, step.name, pipeline])));
    let described = json!([workspace, parts, provided]);
    let search = move |core: &Core| {
        let state = core.state();
        let set: Vec<_> = secrets
            .iter()
            .map(|name| state.secrets().resolve(&owner, &workspace, name).map(|secret| secret.set))
            .collect();
        let same = cache_key(json!([described, set]));
        let once = cache_key(json!([described, set, "once"]));
        let earlier = |run| EarlierStep::of(state, run);
        let completed = state.trees().marked(same).take(SEARCHED);
        let completed =
            completed.filter(|run| state.run(*run).and_then(Run::ending) == Some(Ending::Completed));
        let last = [same, once].iter().chain(&of_step).find_map(|key| state.trees().marked(*key).next());
        ([same, once], completed.take(TRIED).filter_map(earlier).collect::<Vec<_>>(), last.and_then(earlier))
    };
    let ([same, once], completed, last) = app.read(search).await?;
    // Only the cache key `same` is searched for results, so a step that is stored under `once` is never reused.
    let step_key = if step.is_deterministic && step.explain_difference().is_none() { same } else { once };
    let record =
        StepRecord { position, marks: [&[step_key][..], &of_step].concat(), ..StepRecord::default() };
    if let Some((original, result)) = Box::pin(super::kept::find(check, step, job, pinned)).await? {
        return Ok((StepRecord { reused_from: Some(original), ..record }, Some(result)));
    }
    if !step.asks_for_reuse {
        return Ok((record, None));
    }
    let why = if plan.force_rerun {
        "the pipeline has `force_rerun`".to_owned()
    } else if let Some(why) = explain_never_reused(app, step, pinned).or(why_unknown) {
        why
    } else if let Some(earlier) = completed.iter().find(|earlier| earlier.has_children) {
        format!("run {} has submitted children, which a reused step would not", earlier.name)
    } else if let Some(verdict) = choose(check, job, pinned, completed).await? {
        match verdict {
            ReuseVerdict::Reused { original, result } => {
                return Ok((StepRecord { reused_from: Some(original), ..record }, Some(result)));
            }
            ReuseVerdict::Refused(why) => why,
        }
    } else if let Some(last) = last.as_ref().filter(|last| last.cache_keys.contains(&once)) {
        format!("run {} was not deterministic", last.name)
    } else {
        explain_difference(app, &parts, same, last, pinned).await?
    };
    Ok((StepRecord { why_run: Some(why), ..record }, None))
}

impl EarlierStep {
    pub(super) fn of(state: &State, id: RunId) -> Option<EarlierStep> {
        let run = state.run(id)?;
        let step = state.trees().step(id)?;
        let name = run.name.to_string();
        let original = step.reused_from.clone().unwrap_or_else(|| name.clone());
        let has_children = state.trees().children(id).next().is_some();
        Some(EarlierStep {
            id,
            name,
            original,
            ending: run.ending(),
            cache_keys: step.marks.clone(),
            has_children,
            settings: state.settings(id).cloned().unwrap_or_default(),
        })
    }
}

/// Returns the reason why no result of this step or trial is ever reused, or `None` if one can be.
pub(super) fn explain_never_reused(
    app: &Services,
    step: &PlannedStep,
    pinned: &CommandJob,
) -> Option<String> {
    if !step.is_deterministic {
        return Some("it has `is_deterministic: false`".to_owned());
    }
    match step.explain_difference() {
        Some(why) => Some(why.to_owned()),
        None => explain_uncheckable(app, pinned),
    }
}

/// The decision on whether a step or a trial reuses an earlier run of the same job.
pub(super) enum ReuseVerdict {
    Reused {
        original: String,
        result: RunResult,
    },
    /// No run is reused. The text explains why the newest one is not.
    Refused(String),
}

/// Chooses the first of `runs`, which are of the same job, that is fresh and still has its outputs. Returns `None` if
/// `runs` is empty.
pub(super) async fn choose(
    check: &FreshnessCheck<'_>,
    job: &Submit,
    pinned: &CommandJob,
    runs: Vec<EarlierStep>,
) -> ReconcileResult<Option<ReuseVerdict>> {
    let Some(newest) = runs.first().map(|run| run.name.clone()) else { return Ok(None) };
    let ids = runs.iter().map(|run| run.id).collect();
    let stale = Box::pin(check.explain_stale(job, pinned, ids)).await?;
    let fresh: Vec<EarlierStep> =
        runs.into_iter().zip(&stale).filter_map(|(run, why)| why.is_none().then_some(run)).collect();
    let Some((earlier, artifacts)) = find_with_outputs(check.app, pinned, &fresh).await? else {
        let gone =
            || format!("the outputs of run {newest} are incomplete or no longer stored, or have credentials");
        return Ok(Some(ReuseVerdict::Refused(stale.into_iter().next().flatten().unwrap_or_else(gone))));
    };
    let ending = if earlier.ending == Some(Ending::Completed) { Ending::Completed } else { Ending::Canceled };
    let result = RunResult {
        artifacts: Artifacts { usage: None, note_kinds: NoteKinds::default(), ..artifacts }.encode(),
        reused: Some(earlier.id),
        ..RunResult::new(ending, format!("reused from run {}", earlier.original))
    };
    Ok(Some(ReuseVerdict::Reused { original: earlier.original.clone(), result }))
}

/// Computes from `described` a cache key by which later steps find a run.
pub(super) fn cache_key(described: Value) -> ContentId {
    Digest::of(described.to_string().as_bytes()).into()
}

/// Returns the parts of a job that determine its result, by dotted key. Code, inputs and images are already digests at
/// this point.
pub(super) fn flatten_content(
    body: &[u8],
    settings: &JobSettings,
) -> ReconcileResult<BTreeMap<String, Value>> {
    let mut job: Value = serde_json::from_slice(body).map_err(internal)?;
    JOB_KEYS.remove_from(&mut job, |key| key.effect != KeyEffect::Result);
    let job: BTreeMap<String, Value> = serde_json::from_value(job).map_err(internal)?;
    let mut parts = BTreeMap::new();
    for (key, value) in job {
        match value {
            Value::Object(map) => {
                parts.extend(map.into_iter().map(|(name, part)| (format!("{key}.{name}"), part)))
            }
            value => {
                parts.insert(key, value);
            }
        }
    }
    // This setting is stored in the core instead of in the job body, so add it back.
    parts.extend(settings.attempts.keep_bytes.map(|bytes| ("tidegate.keep_files".to_owned(), bytes.into())));
    Ok(parts)
}

/// Returns the first of `runs` whose logs, outputs and checkpoints are all stored and hold no credentials, with those artifacts. They are protected from
/// deletion until the step refers to them.
pub(super) async fn find_with_outputs<'a>(
    app: &Services,
    job: &CommandJob,
    runs: &'a [EarlierStep],
) -> ReconcileResult<Option<(&'a EarlierStep, Artifacts)>> {
    for run in runs {
        let artifacts = match Box::pin(load_reusable_result(app, run.id)).await {
            // Skip a run if the results of one of its instances or elements are missing.
            Err(problem) if !problem.is_transient() => continue,
            result => result?,
        };
        let id = run.id;
        let checkpoints =
            history::query(app, move |history| Ok(history.list_checkpoints_by_element(id)?)).await?;
        let trees: Vec<Digest> =
            artifacts.trees().chain(checkpoints.into_iter().map(|(_, tree)| tree)).collect();
        let mut digests: Vec<Digest> = artifacts.digests().chain(trees.iter().copied()).collect();
        // A trial that was stopped early has only the outputs that it had written by then.
        let mut is_whole = run.ending != Some(Ending::Completed)
            || job.outputs.iter().all(|(name, output)| {
                let is_written = |tree: Digest| {
                    output.kind != Some(DataKind::UriFile) || tree != FolderTree::default().digest()
                };
                find_output(&artifacts, Some(name)).is_some_and(is_written)
            });
        for tree in trees {
            let Some((found, _memory)) = app.admission.read_tree(tree).await? else {
                is_whole = false;
                continue;
            };
            digests.extend(found.contents());
            // The new run may be another user's, who would own the credentials in it.
            if !artifacts.named.iter().any(|(_, named)| *named == tree) {
                is_whole &= !has_credentials(app, found).await?;
            }
        }
        if is_whole && app.controller.blobs().hold(digests).await?.is_empty() {
            return Ok(Some((run, artifacts)));
        }
    }
    Ok(None)
}

/// Returns the reason why `last`, the step's last run, is not reused.
async fn explain_difference(
    app: &Services,
    parts: &BTreeMap<String, Value>,
    same: ContentId,
    last: Option<EarlierStep>,
    pinned: &CommandJob,
) -> ReconcileResult<String> {
    let Some(EarlierStep { id, name, ending, cache_keys, settings, .. }) = last else {
        return Ok("no earlier run of this step is known".to_owned());
    };
    if cache_keys.contains(&same) {
        return Ok(format!(
            "run {name} has {}",
            if ending.is_some() { "not completed" } else { "not ended yet" }
        ));
    }
    let Some(body) = history::query(app, move |history| Ok(history.load_body(id)?)).await? else {
        return Ok(format!("it differs from run {name}, which is deleted"));
    };
    let previous = flatten_content(&body, &settings)?;
    let keys: BTreeSet<&String> = parts.keys().chain(previous.keys()).collect();
    let differing: Vec<&String> =
        keys.into_iter().filter(|key| parts.get(*key) != previous.get(*key)).collect();
    let mut keys = Vec::new();
    for key in differing.iter().copied().take(NAMED_KEYS) {
        let how = match (previous.get(key), parts.get(key)) {
            (Some(was), Some(is)) => change(app, was, is).await?,
            _ => None,
        };
        keys.push(format!("`{key}`{}", how.map(|how| format!(" ({how})")).unwrap_or_default()));
    }
    if differing.len() > NAMED_KEYS {
        keys.push(format!("and {} more", differing.len() - NAMED_KEYS));
    }
    Ok(if keys.is_empty() && pinned.environment.existing_path().is_some() {
        format!(
            "an installed package, a file of an editable project, or a secret has changed since run {name}"
        )
    } else if keys.is_empty() {
        format!("a secret, or the server's definition of its environment, has changed since run {name}")
    } else {
        format!("it differs from run {name} in {}", keys.join(", "))
    })
}

/// Describes how `is` differs from `was`: as two numbers or booleans, or as the first files in which two folders
/// differ. Returns `None` for other values.
async fn change(app: &Services, was: &Value, is: &Value) -> ReconcileResult<Option<String>> {
    if was.is_number() || was.is_boolean() {
        return Ok((is.is_number() || is.is_boolean()).then(|| format!("{was}, now {is}")));
    }
    let mut trees = Vec::new();
    for value in [was, is] {
        let address = value.as_str().or(value["path"].as_str());
        let Some(digest) = address.and_then(ContentAddress::parse_tree) else {
            return Ok(None);
        };
        let Some((tree, _)) = app.admission.read_tree(digest).await? else { return Ok(None) };
        trees.push(tree);
    }
    let paths = trees.iter().flat_map(|tree| tree.entries()).map(|entry| entry.path.as_str());
    let changed: BTreeSet<&str> = paths.filter(|path| trees[0].get(path) != trees[1].get(path)).collect();
    let more = (changed.len() > NAMED_FILES).then(|| format!(" and {} more", changed.len() - NAMED_FILES));
    let named: Vec<String> = changed.iter().take(NAMED_FILES).map(|path| format!("{path:.80}")).collect();
    Ok(Some(named.join(", ") + &more.unwrap_or_default()))
}

/// Returns how long the step took when it last completed, or `None` if that is not known.
pub(super) async fn find_last_duration(
    app: &Services,
    record: &StepRecord,
) -> ReconcileResult<Option<Millis>> {
    let cache_keys = record.marks.clone();
    let search = move |core: &Core| {
        let has_worked = |run: &Run| run.has_pool() && run.ending() == Some(Ending::Completed);
        let mut runs = cache_keys.iter().flat_map(|key| core.state().trees().marked(*key).take(SEARCHED));
        runs.find(|run| core.state().run(*run).is_some_and(has_worked))
    };
    let Some(run) = app.read(search).await? else { return Ok(None) };
    let row = history::query(app, move |history| Ok(history.run(run)?)).await?;
    let span =
        row.and_then(|row| row.report.map(|last| (last.started, last.ended)).or(row.started.zip(row.ended)));
    Ok(span.map(|(started, ended)| Millis(ended.0.saturating_sub(started.0).div_ceil(1000).max(1))))
}

/// Returns a note that explains why a trial was stopped, from which run a step was reused, or why it was not reused.
pub fn note(step: &StepRecord) -> Option<String> {
    match step.trial.as_ref().and_then(|trial| trial.verdict.as_ref()) {
        Some(TrialVerdict::Poor(why) | TrialVerdict::OverLimit(why)) => return Some(why.clone()),
        Some(TrialVerdict::Again) => {
            return Some("its sweep was retried, and resumes it when there is room".to_owned());
        }
        None => {}
    }
    let reused = step.reused_from.as_ref().map(|run| format!("reused from run {run}"));
    reused.or_else(|| step.why_run.as_ref().map(|why| format!("not reused: {why}")))
}
