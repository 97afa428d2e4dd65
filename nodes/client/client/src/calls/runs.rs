//! Typed calls about runs.

use crate::client::Client;
use crate::error::ClientError;
use crate::request::{new_key, present, segment};
use serde_json::{Value, json};
use tidegate_api::{
    ChildView, ElementView, Explanation, JobCopy, JobNumbers, KeepAnswer, KeepRequest, OutputList,
    OutputView, Page, Preview, RunChange, RunCounts, RunDetails, RunState, RunSummary, SaveList,
    SubmitAnswer, SubmitRequest, SweepView, Touched, TrialsQuery,
};

/// A filter for listing runs. The fields are the query parameters of `GET /runs`.
#[derive(Debug, Clone, Default)]
pub struct RunSelection {
    /// The states of which a run must have one. Empty matches all states.
    pub states: Vec<String>,
    /// The start of the listed period: a duration such as `2d`, or a date.
    pub since: Option<String>,
    pub experiment: Option<String>,
    pub pool: Option<String>,
    /// Text that the name or the display name must contain.
    pub text: Option<String>,
    /// A tag that the run must have, as `KEY` or `KEY=VALUE`.
    pub tag: Option<String>,
    pub owner: Option<String>,
    pub mine: bool,
    /// Whether to also return each run's command and the reason why it waits.
    pub details: bool,
    /// Whether to also return the details of the reasons why runs wait.
    pub reasons: bool,
    /// Whether to also return when the runs at the front of their queues should start.
    pub starts: bool,
    /// Whether to also list steps and other child runs.
    pub children: bool,
}

impl RunSelection {
    fn filter(&self) -> Vec<(&'static str, String)> {
        let RunSelection {
            states,
            since,
            experiment,
            pool,
            text,
            tag,
            owner,
            mine,
            children,
            details: _,
            reasons: _,
            starts: _,
        } = self.clone();
        present([
            ("state", (!states.is_empty()).then(|| states.join(","))),
            ("since", since),
            ("experiment", experiment),
            ("pool", pool),
            ("text", text),
            ("tag", tag),
            ("owner", owner),
            ("children", children.then(|| "true".to_owned())),
            ("mine", mine.then(|| "true".to_owned())),
        ])
    }
}

fn of_element(element: Option<u32>) -> Vec<(&'static str, String)> {
    present([("element", element.map(|element| element.to_string()))])
}

impl Client {
    /// Queues a run. Its local files must be uploaded before: see [`Client::upload`].
    pub fn submit(&self, body: &SubmitRequest) -> Result<SubmitAnswer, ClientError> {
        self.post_run(&new_key(), "/runs", body, body)
    }

    /// Submits a run that outlives the session whose token this client has.
    pub fn submit_independent(&self, body: &SubmitRequest) -> Result<SubmitAnswer, ClientError> {
        self.post_run(&new_key(), "/runs:independent", body, body)
    }

    /// Reserves the IDs of a Slurm job with `count` array tasks.
    pub fn reserve_job_numbers(&self, count: u32) -> Result<JobNumbers, ClientError> {
        self.post_without_body("/job-numbers", &[("count", count.to_string())])
    }

    /// Returns what submitting `body` would do, without submitting it.
    pub fn dry_run(&self, body: &SubmitRequest) -> Result<Preview, ClientError> {
        self.post("/runs:dry-run", &[], body)
    }

    /// Returns the details of a run as the raw JSON of the server, including any keys of later releases.
    pub fn run_json(&self, name: &str) -> Result<Value, ClientError> {
        self.get(&format!("/runs/{}", segment(name)), &[])
    }

    /// Returns the job of a run in a form that can be submitted again.
    pub fn job_copy(&self, name: &str) -> Result<JobCopy, ClientError> {
        self.get(&format!("/runs/{}/job", segment(name)), &[])
    }

    /// Returns an explanation of why a run waits.
    pub fn explain_run(&self, name: &str) -> Result<Explanation, ClientError> {
        self.get(&format!("/runs/{}/explain", segment(name)), &[])
    }

    /// Returns why a run waits, without the estimate and the suggestions, for which the server would have to simulate
    /// the cluster.
    pub fn wait_reasons(&self, name: &str) -> Result<Explanation, ClientError> {
        self.get(&format!("/runs/{}/explain", segment(name)), &[("reasons_only", "true".to_owned())])
    }

    /// Returns all runs and steps below the run `name`, each before its children.
    pub fn run_tree(&self, name: &str) -> Result<Vec<ChildView>, ClientError> {
        let mut all = Vec::new();
        let mut cursor = None;
        loop {
            let page: Page<ChildView> =
                self.get(&format!("/runs/{}/tree", segment(name)), &present([("cursor", cursor)]))?;
            all.extend(page.items);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns how a run has ended, and how to go on.
    pub fn outcome(&self, name: &str, element: Option<u32>) -> Result<tidegate_api::RunOutcome, ClientError> {
        let mut query = of_element(element);
        if self.workspace().is_some() {
            query.push(("name_workspace", "true".to_owned()));
        }
        self.get(&format!("/runs/{}/outcome", segment(name)), &query)
    }

    /// Returns a sweep with one page of its trials.
    pub fn trials(&self, name: &str, query: &TrialsQuery) -> Result<SweepView, ClientError> {
        let query = present([
            ("order", query.order.map(|order| format!("{order:?}").to_lowercase())),
            ("state", query.state.map(|state| state.to_string())),
            ("limit", query.limit.map(|limit| limit.to_string())),
            ("cursor", query.cursor.clone()),
        ]);
        self.get(&format!("/runs/{}/trials", segment(name)), &query)
    }

    pub fn keep_run(&self, name: &str, body: &KeepRequest) -> Result<KeepAnswer, ClientError> {
        self.post(&format!("/runs/{}/keep", segment(name)), &[], body)
    }

    pub fn hold_run(&self, name: &str) -> Result<(), ClientError> {
        self.command(&format!("/runs/{}/hold", segment(name)))
    }

    pub fn release_run(&self, name: &str) -> Result<(), ClientError> {
        self.command(&format!("/runs/{}/release", segment(name)))
    }

    pub fn change_run(&self, name: &str, body: &RunChange) -> Result<(), ClientError> {
        self.command_with(&format!("/runs/{}/set", segment(name)), &[], body)
    }

    pub fn delete_run(&self, name: &str) -> Result<(), ClientError> {
        self.delete(&format!("/runs/{}", segment(name)), &[])
    }

    /// Lists one page of runs, newest first. `cursor` is the `next_cursor` of the previous page.
    pub fn runs(
        &self,
        which: &RunSelection,
        limit: usize,
        cursor: Option<String>,
    ) -> Result<Page<RunSummary>, ClientError> {
        let mut query = which.filter();
        query.extend(present([
            ("limit", Some(limit.to_string())),
            ("details", which.details.then(|| "true".to_owned())),
            ("reasons", which.reasons.then(|| "true".to_owned())),
            ("starts", which.starts.then(|| "true".to_owned())),
            ("cursor", cursor),
        ]));
        self.get("/runs", &query)
    }

    /// Returns the job, settings, dependencies and attempts of each known run among `names`. The list ends early if the
    /// jobs are large.
    pub fn run_records(&self, names: &[&str]) -> Result<Vec<RunDetails>, ClientError> {
        Ok(self.get::<Page<RunDetails>>("/runs:records", &[("names", names.join(","))])?.items)
    }

    pub fn count_runs(&self, which: &RunSelection) -> Result<u64, ClientError> {
        Ok(self.get::<RunCounts>("/runs:counts", &which.filter())?.total)
    }

    /// Returns the details of a run, with the attempts of `element`, or of element 0 if it is `None`.
    pub fn run(&self, name: &str, element: Option<u32>) -> Result<RunDetails, ClientError> {
        if element.is_none()
            && let Some(details) = self.find_submitted(name).and_then(|facts| facts.details.clone())
        {
            return Ok(serde_json::from_value(details)?);
        }
        self.get(&format!("/runs/{}", segment(name)), &of_element(element))
    }

    /// Lists the elements of a run that may have a log or files.
    pub fn attempted_elements(&self, name: &str) -> Result<Vec<u32>, ClientError> {
        let path = format!("/runs/{}/elements", segment(name));
        let mut elements = Vec::new();
        let mut cursor = None;
        loop {
            let mut query = present([("cursor", cursor)]);
            query.extend([("attempted", "true".to_owned()), ("limit", "1000".to_owned())]);
            let page: Page<ElementView> = self.get(&path, &query)?;
            elements.extend(page.items.iter().map(|item| item.element));
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(elements);
            }
        }
    }

    pub fn elements(
        &self,
        name: &str,
        state: RunState,
        limit: usize,
        cursor: Option<String>,
    ) -> Result<Page<ElementView>, ClientError> {
        let query = present([
            ("state", Some(state.to_string())),
            ("limit", Some(limit.to_string())),
            ("cursor", cursor),
        ]);
        self.get(&format!("/runs/{}/elements", segment(name)), &query)
    }

    /// Lists one page of a run's elements, in any state.
    pub fn all_elements(&self, name: &str, cursor: Option<String>) -> Result<Page<ElementView>, ClientError> {
        let query = present([("limit", Some("1000".to_owned())), ("cursor", cursor)]);
        self.get(&format!("/runs/{}/elements", segment(name)), &query)
    }

    pub fn outputs(&self, name: &str, element: Option<u32>) -> Result<OutputList, ClientError> {
        self.outputs_of_attempt(name, element, None)
    }

    /// Lists the outputs of an array. Each output has a directory for every element that has ended.
    pub fn outputs_of_all_elements(&self, name: &str) -> Result<OutputList, ClientError> {
        self.get(&format!("/runs/{}/outputs", segment(name)), &[("all_elements", "true".to_owned())])
    }

    /// Lists the outputs of one attempt.
    pub fn outputs_of_attempt(
        &self,
        name: &str,
        element: Option<u32>,
        attempt: Option<u32>,
    ) -> Result<OutputList, ClientError> {
        let query = [of_element(element), present([("attempt", attempt.map(|attempt| attempt.to_string()))])]
            .concat();
        self.get(&format!("/runs/{}/outputs", segment(name)), &query)
    }

    /// Lists the outputs with the working directory and the checkpoint as they were at a `save`, or else the latest.
    pub fn outputs_at_save(
        &self,
        name: &str,
        element: Option<u32>,
        save: Option<u32>,
    ) -> Result<OutputList, ClientError> {
        let query = [of_element(element), present([("save", save.map(|save| save.to_string()))])].concat();
        self.get(&format!("/runs/{}/outputs", segment(name)), &query)
    }

    /// Lists the files and directories of one output, such as `workdir@3`.
    pub fn list_output_files(
        &self,
        name: &str,
        element: Option<u32>,
        output: &str,
    ) -> Result<tidegate_store::FolderTree, ClientError> {
        self.get(&format!("/runs/{}/outputs/{}/", segment(name), segment(output)), &of_element(element))
    }

    /// Lists the kept saves of a run, the newest first.
    pub fn list_saves(&self, name: &str, element: Option<u32>) -> Result<SaveList, ClientError> {
        self.get(&format!("/runs/{}/saves", segment(name)), &of_element(element))
    }

    /// Returns the tree of the save `number`.
    pub fn get_save(&self, name: &str, element: Option<u32>, number: u32) -> Result<OutputView, ClientError> {
        self.get(&format!("/runs/{}/saves/{number}", segment(name)), &of_element(element))
    }

    /// Returns the state from which a new run of the same job continues `element`: its latest, or that of a `save`.
    /// `checkpoint_dir` and `changed_code` are those of the new run.
    pub fn get_resume_point(
        &self,
        name: &str,
        element: u32,
        save: Option<u32>,
        checkpoint_dir: Option<&str>,
        changed_code: Option<&str>,
    ) -> Result<tidegate_api::ResumePoint, ClientError> {
        let query = present([
            ("element", Some(element.to_string())),
            ("save", save.map(|save| save.to_string())),
            ("checkpoint_dir", checkpoint_dir.map(str::to_owned)),
            ("code", changed_code.map(str::to_owned)),
        ]);
        self.get(&format!("/runs/{}/resume-point", segment(name)), &query)
    }

    /// Cancels one element, or the whole run.
    pub fn cancel_run(&self, name: &str, element: Option<u32>) -> Result<Touched, ClientError> {
        self.post(&format!("/runs/{}/cancel", segment(name)), &of_element(element), &json!({}))
    }

    /// Cancels like `cancel_run`, but without a grace period. Only operators may.
    pub fn kill_run(&self, name: &str, element: Option<u32>) -> Result<Touched, ClientError> {
        let mut query = of_element(element);
        query.push(("now", "true".to_owned()));
        self.post(&format!("/runs/{}/cancel", segment(name)), &query, &json!({}))
    }

    /// Queues one element again, or all that have failed or were cancelled.
    pub fn retry_run(&self, name: &str, element: Option<u32>) -> Result<Touched, ClientError> {
        self.retry_run_from(name, element, None)
    }

    /// Retries like `retry_run`, resuming from `checkpoint`, which is `latest`, `previous`, `none` or a save's number.
    pub fn retry_run_from(
        &self,
        name: &str,
        element: Option<u32>,
        checkpoint: Option<&str>,
    ) -> Result<Touched, ClientError> {
        let query = [of_element(element), present([("checkpoint", checkpoint.map(str::to_owned))])].concat();
        self.post(&format!("/runs/{}/retry", segment(name)), &query, &json!({}))
    }
}
