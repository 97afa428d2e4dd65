//! Clients that submit runs continuously to several servers, and remember every response.

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{ExecutionTally, TestCaller, wait};

/// Pause before a submission is repeated after no response or a temporary refusal.
const RETRY: Duration = Duration::from_millis(20);

/// A group of clients. Their runs are named `PREFIX-NUMBER`, and a [`ExecutionTally`] counts the executions.
#[derive(Debug)]
pub struct ClientModel {
    servers: Vec<TestCaller>,
    tally: ExecutionTally,
    prefix: String,
    job: Value,
    elements: u32,
    pause: Duration,
    give_up: Duration,
    keys: u128,
    started_at: Instant,
    next: AtomicUsize,
    submissions: Mutex<Vec<ClientSubmission>>,
    wrong: Mutex<Vec<String>>,
}

/// A submitted run with all requests for it.
#[derive(Debug, Clone)]
pub struct ClientSubmission {
    pub name: String,
    /// Number of elements; 1 for a single run.
    pub elements: u32,
    /// All requests for this run, in order.
    pub tries: Vec<SubmitAttempt>,
}

/// One request and its response.
#[derive(Debug, Clone)]
pub struct SubmitAttempt {
    /// Index of the server.
    pub server: usize,
    /// When it was sent, since the model's start.
    pub at: Duration,
    /// When the response or the failure arrived, since the model's start.
    pub until: Duration,
    pub response: SubmitResponse,
}

/// A server's response to a submission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubmitResponse {
    /// The run is durable: status 201, or 200 if an earlier request had already created it.
    Acknowledged {
        /// An earlier request had already created the run.
        known: bool,
    },
    /// Temporary refusal: status 408, 429, 502, 503 or 504.
    Later(u16),
    /// No response, so it is unknown whether the run was accepted.
    Nothing(String),
    /// A permanent refusal, although the request is valid.
    Refused(String),
}

impl ClientSubmission {
    /// When the run was acknowledged, since the model's start.
    pub fn acknowledged(&self) -> Option<Duration> {
        let by = self.tries.iter().find(|one| matches!(one.response, SubmitResponse::Acknowledged { .. }))?;
        Some(by.until)
    }

    /// The time from the first request to the acknowledgement, or to the last request if there was none.
    pub fn waited(&self) -> Duration {
        let first = self.tries.first().map_or(Duration::ZERO, |first| first.at);
        let last = self.tries.last().map_or(Duration::ZERO, |last| last.until);
        self.acknowledged().unwrap_or(last).saturating_sub(first)
    }
}

impl ClientModel {
    /// Clients that use any of these servers. The callers' timeout decides how long a client waits before it
    /// asks another server.
    ///
    /// By default each run is a single one on the pool `busy`, needs one CPU, and only prints its name.
    pub fn new(servers: Vec<TestCaller>, tally: ExecutionTally, prefix: &str) -> ClientModel {
        let job = json!({
            "command": ExecutionTally::counted("echo $TIDEGATE_RUN"),
            "compute": "azureml:busy",
            "resources": {"cpus": 1},
            "environment_variables": {"TALLY": tally.folder()},
        });
        ClientModel {
            servers,
            tally,
            prefix: prefix.to_owned(),
            job,
            elements: 1,
            pause: Duration::ZERO,
            give_up: wait::DEADLINE,
            keys: rand::random(),
            started_at: Instant::now(),
            next: AtomicUsize::new(0),
            submissions: Mutex::default(),
            wrong: Mutex::default(),
        }
    }

    /// The shell command of each run, without the two lines that count its execution.
    pub fn body(mut self, body: &str) -> ClientModel {
        self.job["command"] = ExecutionTally::counted(body).into();
        self
    }

    /// Name of the pool.
    pub fn pool(mut self, pool: &str) -> ClientModel {
        self.job["compute"] = format!("azureml:{pool}").into();
        self
    }

    /// Submits arrays with this many elements instead of single runs.
    pub fn arrays_of(mut self, elements: u32) -> ClientModel {
        self.elements = elements;
        self
    }

    /// The pause of each client between two submissions.
    pub fn pause(mut self, pause: Duration) -> ClientModel {
        self.pause = pause;
        self
    }

    /// After how long a client gives up a submission, which counts as a problem; one minute by default.
    pub fn give_up(mut self, after: Duration) -> ClientModel {
        self.give_up = after;
        self
    }

    /// Submits with this many clients until `stop` is set; submissions in progress are then completed. To use it inside
    /// a host, see [`crate::faults::NetworkHost::inside`]. Responses of the servers never cause an error here: the
    /// verdict judges them.
    pub fn submit_until(&self, stop: &AtomicBool, clients: usize) -> Result<()> {
        ensure!(!self.servers.is_empty(), "there are no servers to submit to");
        thread::scope(|scope| {
            for _ in 0..clients {
                scope.spawn(|| {
                    while !stop.load(Ordering::Acquire) {
                        self.submit_next();
                        thread::sleep(self.pause);
                    }
                });
            }
        });
        Ok(())
    }

    /// Submits with this many clients while `work` runs, and returns its result.
    pub fn submit_during<T>(&self, clients: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            let submitting = scope.spawn(|| self.submit_until(&stop, clients));
            // If `work` panics, the clients must stop too, or the scope would wait for them for ever.
            let outcome = panic::catch_unwind(AssertUnwindSafe(work));
            stop.store(true, Ordering::Release);
            let submitted = submitting.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            let outcome = outcome.unwrap_or_else(|panic| panic::resume_unwind(panic))?;
            submitted.map(|()| outcome)
        })
    }

    /// Waits until `count` more runs are acknowledged than now.
    pub fn wait_for_more(&self, count: usize) -> Result<()> {
        let wanted = self.acknowledged() + count;
        let acknowledged = || Ok(self.acknowledged());
        wait::until_value("more runs to be acknowledged", acknowledged, |now| *now >= wanted).map(drop)
    }

    /// Submits `runs` runs with this many clients. Returns when all are acknowledged or given up.
    pub fn submit(&self, runs: usize, clients: usize) -> Result<()> {
        ensure!(!self.servers.is_empty(), "there are no servers to submit to");
        let left = AtomicUsize::new(runs);
        let more =
            || left.try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok();
        thread::scope(|scope| {
            for _ in 0..clients {
                scope.spawn(|| {
                    while more() {
                        self.submit_next();
                        thread::sleep(self.pause);
                    }
                });
            }
        });
        Ok(())
    }

    /// All submissions that are no longer in progress.
    pub fn submissions(&self) -> Vec<ClientSubmission> {
        self.memory().clone()
    }

    /// Number of acknowledged runs.
    pub fn acknowledged(&self) -> usize {
        self.memory().iter().filter(|one| one.acknowledged().is_some()).count()
    }

    /// Counts the executions.
    pub fn tally(&self) -> &ExecutionTally {
        &self.tally
    }

    /// The start time to which all times in [`SubmitAttempt`] refer.
    pub fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Problems that the clients have found.
    pub(super) fn found_wrong(&self) -> Vec<String> {
        self.wrong.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    fn memory(&self) -> MutexGuard<'_, Vec<ClientSubmission>> {
        self.submissions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_problem(&self, what: String) {
        self.wrong.lock().unwrap_or_else(PoisonError::into_inner).push(what);
    }

    /// Submits one run, with the same name and key in every request, until there is a final response.
    fn submit_next(&self) {
        let number = self.next.fetch_add(1, Ordering::AcqRel);
        let name = format!("{}-{number}", self.prefix);
        let mut body = json!({"name": name, "job": self.job});
        if self.elements > 1 {
            body["count"] = self.elements.into();
        }
        let body = body.to_string();
        let key = format!("{:032x}", self.keys.wrapping_add(number as u128));
        let mut submission = ClientSubmission { name, elements: self.elements, tries: Vec::new() };
        let started = Instant::now();
        for server in (number..).map(|at| at % self.servers.len()) {
            let response = self.try_submit(&mut submission, server, &body, &key);
            match response {
                SubmitResponse::Acknowledged { .. } => {
                    self.check_is_known(&submission, (server + 1) % self.servers.len());
                    break;
                }
                SubmitResponse::Refused(why) => {
                    self.add_problem(format!("{} was refused: {why}", submission.name));
                    break;
                }
                SubmitResponse::Later(_) | SubmitResponse::Nothing(_) if started.elapsed() > self.give_up => {
                    self.add_problem(format!(
                        "{} was neither acknowledged nor refused: {:?}",
                        submission.name, submission.tries
                    ));
                    break;
                }
                SubmitResponse::Later(_) | SubmitResponse::Nothing(_) => thread::sleep(RETRY),
            }
        }
        self.memory().push(submission);
    }

    fn try_submit(
        &self,
        submission: &mut ClientSubmission,
        server: usize,
        body: &str,
        key: &str,
    ) -> SubmitResponse {
        let at = self.started_at.elapsed();
        let headers = [("Idempotency-Key", key), ("Content-Type", "application/json")];
        let response = match self.servers[server].send_with("POST /api/v1/runs", &headers, body.as_bytes()) {
            Ok(response) => match response.status {
                201 => SubmitResponse::Acknowledged { known: false },
                200 => SubmitResponse::Acknowledged { known: true },
                408 | 429 | 502..=504 => SubmitResponse::Later(response.status),
                status => SubmitResponse::Refused(format!("{status} {}", response.body)),
            },
            Err(error) => SubmitResponse::Nothing(format!("{error:#}")),
        };
        submission.tries.push(SubmitAttempt {
            server,
            at,
            until: self.started_at.elapsed(),
            response: response.clone(),
        });
        response
    }

    /// Checks that another server knows a run as soon as it is acknowledged.
    fn check_is_known(&self, submission: &ClientSubmission, server: usize) {
        match self.servers[server].send(&format!("GET /api/v1/runs/{}", submission.name), b"") {
            Ok(response) if response.status == 404 => {
                self.add_problem(format!(
                    "{} was acknowledged, but server {server} does not know it: {}",
                    submission.name, response.body
                ));
            }
            Ok(response) if matches!(response.status, 200 | 408 | 429 | 502..=504) => {}
            Ok(response) => {
                self.add_problem(format!(
                    "{} cannot be read from server {server}: {response:?}",
                    submission.name
                ));
            }
            // A failed request is not a violation, because the server may be cut off.
            Err(_) => {}
        }
    }
}
