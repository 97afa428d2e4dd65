//! Loads the job of a run as a [`StoredJob`], from which copies are made.

use crate::app::{App, run_blocking};
use crate::history_view;
use crate::live_view::{self, LiveRun};
use crate::problem::{ApiResult, bad_request, internal};
use serde_json::{Value, json};
use tidegate_reconcile::runs::restored_job::restore_command;
use tidegate_reconcile::stored_job::StoredJob;
use tidegate_scheduler::Refusal;
use tidegate_spec::{ArrayElements, CommandJob, PipelineDocument, ScheduledRun};

/// Loads the job of a run, to be submitted once more.
pub(super) async fn load_for_resubmission(app: &App, workspace: String, name: &str) -> ApiResult<StoredJob> {
    let run = live_view::run(app, workspace, name.to_owned()).await?;
    let (_, body) = history_view::run(app, run.id).await?;
    let (mut job, count) = if run.settings.tree.has_steps {
        (restore_pipeline(app, &run, &body).await?, None)
    } else {
        let mut job = restore_command(&run, &body)?;
        restore_priority(&run, &mut job);
        (json!(job), count_elements(&run))
    };
    // The copy is a run of its user, and not one of the schedule's.
    if let Some(tags) = job.get_mut("tags").and_then(Value::as_object_mut) {
        tags.shift_remove(ScheduledRun::TAG);
    }
    Ok(StoredJob::new(job, &run.owner).with_count(count))
}

/// Gives `job` the priority that was set after its submission. One that may come from a parent or a pool is left out,
/// because the copy may get another.
fn restore_priority(run: &LiveRun, job: &mut CommandJob) {
    let is_own = job.states_priority() || (run.parent.is_none() && run.rules.is_empty());
    if is_own && run.priority != job.priority() {
        job.tidegate.priority = Some(run.priority);
    }
}

/// Loads the job of a run as a template for other jobs, without the runs that it waited for.
pub(crate) async fn load_as_template(app: &App, workspace: &str, name: &str) -> ApiResult<StoredJob> {
    let workspace = workspace.to_owned();
    let name = name.chars().take(300).collect::<String>();
    let found = app.read(move |core| {
        let run = core.state().find_run(&workspace, &name).map(|(id, run)| LiveRun::of(core, id, run));
        run.ok_or(Refusal::UnknownRun(name))
    });
    let run = found.await??;
    let (_, body) = history_view::run(app, run.id).await?;
    let mut job = if run.settings.tree.has_steps {
        let shown: Value = serde_json::from_slice(&body).map_err(internal)?;
        let mut document = load_document(app, &shown).await?.unwrap_or(shown);
        // Each run of the template does its own work.
        PipelineDocument::take_continued_steps(&mut document);
        document
    } else {
        let mut job = restore_command(&run, &body)?;
        if let Some(count) = count_elements(&run) {
            job.tidegate.array.get_or_insert_with(|| ArrayElements::Indices(format!("0-{}", count - 1)));
        }
        // The caller may replace the code, and new code must not get the times of the old code.
        job.tidegate.code_times = None;
        json!(job)
    };
    if let Some(settings) = job.get_mut("tidegate").and_then(Value::as_object_mut) {
        settings.retain(|key, _| key != "after" && key != "hold" && key != "begin");
    }
    Ok(StoredJob::new(job, &run.owner))
}

/// Returns the number of elements, if the run is an array.
fn count_elements(run: &LiveRun) -> Option<u32> {
    (run.count > 1 && run.gang.is_none()).then_some(run.count)
}

/// Returns the document of a pipeline as it was submitted. Like the copy of a command job, it has no name, parent or
/// email addresses, and is neither held nor deferred.
async fn restore_pipeline(app: &App, run: &LiveRun, body: &[u8]) -> ApiResult<Value> {
    let shown: Value = serde_json::from_slice(body).map_err(internal)?;
    let Some(Value::Object(mut keys)) = load_document(app, &shown).await? else {
        let name = &run.name;
        return Err(bad_request(match &run.parent {
            Some(parent) => {
                format!("run {name} is a step without a job of its own; submit its pipeline {parent} again")
            }
            None => {
                format!("an earlier release has stored run {name} without its file; submit that file again")
            }
        }));
    };
    keys.retain(|key, _| key != "name" && key != "parent_job_name");
    if let Some(Value::Object(settings)) = keys.get_mut("tidegate") {
        settings.retain(|key, _| !["hold", "begin", "notify_email"].contains(&key.as_str()));
    }
    // The request may have named a different experiment than the pipeline document.
    if let Some(experiment) = shown.get("experiment_name") {
        keys.insert("experiment_name".to_owned(), experiment.clone());
    }
    Ok(keys.into())
}

/// Loads the document that the `body` of a pipeline or sweep refers to. Returns `None` for any other body.
async fn load_document(app: &App, body: &Value) -> ApiResult<Option<Value>> {
    let Some(address) = body["document"].as_str() else { return Ok(None) };
    let stored = app.controller.blobs().get(address.parse().map_err(internal)?).await?;
    let stored = stored.ok_or_else(|| internal(format!("the pipeline {address} is not stored")))?;
    run_blocking(move || serde_json::from_slice::<Value>(&stored).map(Some).map_err(internal)).await
}
