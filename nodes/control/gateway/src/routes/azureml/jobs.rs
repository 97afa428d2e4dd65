//! Azure ML's jobs, which map to runs. The mutable fields of a job are kept in the tags of its tracked run, as on Azure
//! ML.

use super::blob::view::resolve_content_uri;
use super::copies::apply_changes;
use super::{
    ARCHIVED, add_system_data, build_resource, is_listed, named, operations, references, remove, route,
};
use crate::history_view;
use crate::problem::{ApiResult, internal};
use crate::routes::arm::{ArmCall, escape, ok, optional, unsupported};
use crate::routes::runs::stored_job::load_as_template;
use crate::routes::table::Route;
use actix_web::http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_api::{JobCopy, Page, RunDetails, RunState, RunSummary, SubmitAnswer, SweepView};
use tidegate_history::tracking::{ItemKind, TrackingChange, ValueKind};
use tidegate_reconcile::runs::tracking::{run_key, track};
use tidegate_reconcile::stored_job::{PasswordPolicy, StoredJob};
use tidegate_scheduler::access::AccessRole::{Contributor, Reader};
use tidegate_scheduler::action::Hint;
use tidegate_spec::{CommandJob, PipelineDocument, RestKind, ignored};

pub(super) const DISPLAY_NAME: &str = "azureml.displayName";
pub(super) const DESCRIPTION: &str = "mlflow.note.content";
/// The key of the tag with the warnings of a submission. The SDK shows nothing of the response to a submission, so
/// `jobs.stream` prints the warnings instead.
pub(super) const WARNINGS: &str = "azureml.warnings";
/// The key of a property that responses add, with the workspace and name of the job. A request that has it was built
/// from such a response.
pub(super) const ORIGINAL: &str = "tidegate.job";
/// MLflow's maximum length of a tag value.
pub(super) const TAG_LENGTH: usize = 8000;
pub(super) const PAGE: usize = 50;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "~/jobs", Reader, list),
        route(Method::GET, "~/jobs/{name}", Reader, show),
        route(Method::PUT, "~/jobs/{name}", Contributor, put),
        route(Method::DELETE, "~/jobs/{name}", Contributor, delete),
        route(Method::POST, "~/jobs/{name}/cancel", Contributor, cancel),
    ]
}

/// A run, with the tags that hold the changes made since its submission.
pub(super) struct AzureJob {
    pub(super) run: RunDetails,
    pub(super) tracked_tags: BTreeMap<String, String>,
}

impl AzureJob {
    pub(super) async fn find(call: &ArmCall, name: &str) -> ApiResult<AzureJob> {
        let mut run: RunDetails = call.get(&format!("/runs/{}", escape(name))).await?;
        let key = run_key(&call.app, &call.workspace, name).await?;
        let workspace = call.workspace.clone();
        let tags = history_view::query(&call.app, move |history| {
            let found = history
                .with_values(history.find_tracked(&workspace, ItemKind::Run, &key)?.into_iter().collect())?;
            Ok(found.iter().flat_map(|(_, values)| values.texts(ValueKind::Tag)).cloned().collect())
        });
        let tracked_tags: BTreeMap<String, String> = tags.await?;
        let of_users = tracked_tags
            .iter()
            .filter(|(key, _)| !["mlflow.", "azureml.", "tidegate."].iter().any(|own| key.starts_with(own)));
        run.tags.extend(of_users.map(|(key, value)| (key.clone(), Some(value.clone()))));
        run.description = tracked_tags.get(DESCRIPTION).cloned().or(run.description);
        run.summary.display_name =
            tracked_tags.get(DISPLAY_NAME).cloned().or(run.summary.display_name).or(Some(name.to_owned()));
        Ok(AzureJob { run, tracked_tags })
    }

    pub(super) fn is_archived(&self) -> bool {
        self.tracked_tags.get(ARCHIVED).is_some_and(|value| value == "true")
    }

    /// Returns the fields that a job has in common with its run in Azure ML's run history.
    pub(super) fn labels(&self) -> Value {
        let run = &self.run;
        json!({
            "displayName": run.summary.display_name, "description": run.description, "tags": run.tags,
            "properties": run.properties, "status": status(run.summary.state),
        })
    }

    async fn into_view(mut self, call: &ArmCall) -> ApiResult<Value> {
        let name = self.run.summary.name.clone();
        if PipelineDocument::is_sweep(&self.run.job) || self.run.job["type"] == "automl" {
            let sweep: SweepView = call.get(&format!("/runs/{}/trials?limit=1", escape(&name))).await?;
            self.run
                .properties
                .extend(sweep.best.map(|best| ("best_child_run_id".to_owned(), Some(best.name))));
        }
        // Show a copy with hidden passwords, because the SDK copies a job by sending this view back.
        let stored = StoredJob::new(self.run.job.take(), &self.run.summary.owner);
        self.run.job = stored.copy_for(call.caller.user(), PasswordPolicy::Hide).job;
        let inputs = self.run.job.get_mut("inputs").and_then(Value::as_object_mut);
        for input in inputs.into_iter().flat_map(|all| all.values_mut()) {
            if let Some(path) = input["path"].as_str() {
                // Fall back to the plain path, because the stored content may have been removed since the submission.
                let uri =
                    resolve_content_uri(call, path, (input["type"] != "uri_file").then_some("data")).await;
                input["path"] = uri.unwrap_or_else(|_| path.to_owned()).into();
            }
        }
        let summary = &self.run.summary;
        let mut job =
            build_resource(call, &format!("jobs/{name}"), RestKind::Job, &self.run.job, self.labels());
        remove(&mut job["properties"], "provisioningState");
        let page = format!("{}/runs/{}?workspace={}", call.origin(), escape(&name), call.workspace);
        job["properties"]["services"]["Studio"] = json!({"jobServiceType": "Studio", "endpoint": page});
        job["properties"]["experimentName"] = summary.experiment.as_str().into();
        job["properties"]["properties"][ORIGINAL] = format!("{}/{name}", call.workspace).into();
        job["properties"]["isArchived"] = self.is_archived().into();
        Ok(add_system_data(job, Some(&summary.owner), summary.submitted_at.as_ref()))
    }
}

/// Returns the state to report to the SDK. `NotResponding` becomes `Running`, because the SDK treats it as final,
/// although such a run continues or is retried.
pub(super) fn status(state: RunState) -> RunState {
    if state == RunState::NotResponding { RunState::Running } else { state }
}

pub(super) async fn set_tags(call: &ArmCall, tags: Vec<(String, String)>) -> ApiResult<()> {
    let key = run_key(&call.app, &call.workspace, call.part("name")).await?;
    let texts = tags.into_iter().map(|(key, value)| (ValueKind::Tag, key, value)).collect();
    let change = TrackingChange::Log { metrics: Vec::new(), texts };
    track(&call.app, &call.caller, &call.workspace, (ItemKind::Run, key), change).await?;
    Ok(())
}

/// Fetches the page of runs that the request's cursor selects. `filter` is appended to the query string.
pub(super) async fn list_runs(call: &ArmCall, filter: &str) -> ApiResult<Page<RunSummary>> {
    let cursor = call.cursor().map(|cursor| format!("&cursor={}", escape(cursor))).unwrap_or_default();
    call.get(&format!("/runs?limit={PAGE}{filter}{cursor}")).await
}

async fn list(call: ArmCall) -> ApiResult {
    if let Some(filter) =
        ["scheduled", "scheduleId", "properties"].into_iter().find(|name| call.query(name).is_some())
    {
        return Err(unsupported(format!("jobs cannot be listed by `{filter}`; list them by `tag`")));
    }
    let page =
        list_runs(&call, &call.query("tag").map(|tag| format!("&tag={}", escape(tag))).unwrap_or_default())
            .await?;
    let mut items = Vec::new();
    for run in page.items.iter().filter(|run| run.parent.is_none()) {
        let job = optional(AzureJob::find(&call, &run.name).await)?;
        if let Some(job) = job.filter(|job| is_listed(&call, job.is_archived())) {
            items.push(job.into_view(&call).await?);
        }
    }
    if let Some(wanted) = call.query("jobType") {
        items.retain(|job| {
            job["properties"]["jobType"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case(wanted))
        });
    }
    call.respond_with_page(items, page.next_cursor)
}

async fn show(call: ArmCall) -> ApiResult {
    ok(with_steps(&call, call.part("name")).await?)
}

/// Returns the view of the job `name`, including its steps if it is a pipeline. Lists leave the steps out, because they
/// may be large.
async fn with_steps(call: &ArmCall, name: &str) -> ApiResult<Value> {
    let mut job = AzureJob::find(call, name).await?;
    if job.run.job["type"] == "pipeline" {
        let mut written = copy_submitted_job(call, name).await?.job;
        for key in ["jobs", "component"] {
            job.run.job[key] = remove(&mut written, key);
        }
    }
    job.into_view(call).await
}

async fn copy_submitted_job(call: &ArmCall, name: &str) -> ApiResult<JobCopy> {
    let stored = load_as_template(&call.app, &call.workspace, name).await?;
    let mut copy = stored.copy_for(call.caller.user(), PasswordPolicy::Hide);
    remove(&mut copy.job, "name");
    Ok(copy)
}

/// If `sent` is a copy of a fetched job, restores the keys that the response could not show, such as `resources.gpus`.
/// Returns the warnings about the copy.
async fn complete_copy(call: &ArmCall, sent: &mut Value) -> ApiResult<Vec<String>> {
    let Some(Value::String(original)) = sent.get_mut("properties").map(|all| remove(all, ORIGINAL)) else {
        return Ok(Vec::new());
    };
    let Some(name) = original.strip_prefix(&format!("{}/", call.workspace)) else { return Ok(Vec::new()) };
    let Some(view) = optional(with_steps(call, name).await)? else { return Ok(Vec::new()) };
    let shown = references::read(call, RestKind::Job, &view).await?.keys;
    let JobCopy { job: mut keys, warnings, .. } = copy_submitted_job(call, name).await?;
    apply_changes(&mut keys, &shown, sent);
    // Always take these fields from the request, because they may have changed since the submission.
    for key in ["display_name", "description", "tags", "experiment_name"] {
        if let Some(value) = sent.get(key) {
            keys[key] = value.clone();
        }
    }
    *sent = keys;
    Ok(warnings)
}

/// Makes `job` serverless if it names no compute and its workspace has no pool. On Azure ML, every job without a
/// compute is serverless.
pub(super) async fn default_to_serverless(call: &ArmCall, job: &mut Value) -> ApiResult<()> {
    let workspace = call.workspace.clone();
    let has_pool = call.app.read(move |core| {
        let state = core.state();
        state.workspace(&workspace).and_then(|id| state.default_pool(id)).is_some()
    });
    let names_compute = !job["compute"].is_null() || !job["settings"]["default_compute"].is_null();
    if !has_pool.await? && !names_compute && job.is_object() {
        job["compute"] = "azureml:serverless".into();
    }
    Ok(())
}

async fn put(call: ArmCall) -> ApiResult {
    // If the run history API refuses to archive a job, the SDK hides the reason and sends the job here instead.
    if call.body["properties"]["isArchived"] == true {
        set_tags(&call, vec![(ARCHIVED.to_owned(), true.to_string())]).await?;
        return show(call).await;
    }
    let mut job = references::read(&call, RestKind::Job, &call.body).await?;
    let copy_warnings = complete_copy(&call, &mut job.keys).await?;
    default_to_serverless(&call, &mut job.keys).await?;
    let response =
        call.send(Method::POST, "/runs", &json!({"name": call.part("name"), "job": job.keys})).await;
    let response = match response {
        Err(problem) if problem.status == 409 && AzureJob::find(&call, call.part("name")).await.is_ok() => {
            return Err(problem.with_hint(Hint::plain(
                "only its owner or an operator changes a job, and only its tags and texts",
            )));
        }
        response => response?,
    };
    let SubmitAnswer { known, mut warnings, .. } = serde_json::from_value(response).map_err(internal)?;
    let without_effect = CommandJob::from_json(&job.keys).map(|job| ignored(&job)).unwrap_or_default();
    warnings.extend(job.warnings.iter().chain(&without_effect).map(ToString::to_string));
    warnings.extend(copy_warnings);
    if !known && !warnings.is_empty() {
        set_tags(&call, vec![(WARNINGS.to_owned(), format!("{:.TAG_LENGTH$}", warnings.join("\n")))]).await?;
    }
    call.app.catch_up().await?;
    show(call).await
}

async fn cancel(call: ArmCall) -> ApiResult {
    let sent = call.send(Method::POST, &format!("{}/cancel", named(&call, "runs")), &Value::Null).await;
    // Accept canceling a job that has already ended, because scripts written for Azure ML do not expect a job to end
    // within a second.
    if let Err(problem) = sent
        && (problem.status != 409
            || !call.get::<RunDetails>(&named(&call, "runs")).await?.summary.state.is_over())
    {
        return Err(problem);
    }
    Ok(operations::accepted_response(&call, "jobs", call.part("name")).finish())
}

async fn delete(call: ArmCall) -> ApiResult {
    call.respond(Method::DELETE, &named(&call, "runs"), &Value::Null).await
}
