//! Compares what the clients were told with the final state of the servers and with what was executed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::client_model::{ClientModel, ClientSubmission};
use crate::{Executions, TestCaller, wait};

const COMPLETED: &str = "Completed";

/// How often an element may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedExecutions {
    /// Exactly once: no node was lost, so no retry was needed.
    Once,
    /// Once for each attempt, and exactly one attempt is the result: nodes were lost or not reachable.
    OneResult,
}

/// The result of the comparison.
#[derive(Debug, Clone)]
pub struct ClientVerdict {
    /// Number of submitted runs.
    pub submitted: usize,
    /// Number of acknowledged runs.
    pub acknowledged: usize,
    /// Number of started commands, counted by the commands themselves.
    pub executions: usize,
    /// The longest time from the first request for a run to its acknowledgement, or until the client gave up.
    pub longest_wait: Duration,
    /// The longest time in which clients were waiting and no run was acknowledged.
    pub longest_silence: Duration,
    /// All problems that were found.
    pub wrong: Vec<String>,
}

impl ClientVerdict {
    /// Fails if there are problems, if no run was acknowledged, or if a submission waited longer than `longest_wait`.
    pub fn holds(&self, longest_wait: Duration) -> Result<()> {
        let mut wrong = self.wrong.clone();
        if self.acknowledged == 0 {
            wrong.push("no run was acknowledged".to_owned());
        }
        if self.longest_wait > longest_wait {
            wrong.push(format!("a submission waited {:?}, longer than {longest_wait:?}", self.longest_wait));
        }
        if !wrong.is_empty() {
            let shown = wrong.len().min(50);
            let all = wrong.len();
            bail!("{all} problems in {} submissions:\n{}", self.submitted, wrong[..shown].join("\n"));
        }
        Ok(())
    }
}

impl ClientModel {
    /// Waits until every acknowledged run has ended in any state. If it takes too long, the error lists the open runs.
    pub fn wait_for_all(&self, caller: &TestCaller, within: Duration) -> Result<()> {
        let names: Vec<String> = self.acknowledged_runs().into_iter().map(|run| run.name).collect();
        let mut open = Vec::new();
        let ended = wait::until_within(within, "all acknowledged runs to end", || {
            let states = states(caller)?;
            let over = |name: &&String| states.get(*name).is_some_and(|state| is_over(state));
            open = names.iter().filter(|name| !over(name)).cloned().collect();
            Ok(open.is_empty().then_some(()))
        });
        ended
            .with_context(|| format!("{} runs have not ended: {:?}", open.len(), &open[..open.len().min(20)]))
    }

    /// Compares the clients' memory with this server's records and with the executions. Call it when all faults are
    /// healed and all runs have ended; see [`ClientModel::wait_for_all`]. Problems are part of the verdict, not errors.
    pub fn verdict(&self, caller: &TestCaller, demand: ExpectedExecutions) -> Result<ClientVerdict> {
        let submissions = self.submissions();
        let states = states(caller)?;
        let mut wrong = self.found_wrong();
        let submitted: BTreeSet<&str> = submissions.iter().map(|one| one.name.as_str()).collect();
        let ours = format!("{}-", self.prefix());
        let unknown =
            states.keys().filter(|name| name.starts_with(&ours) && !submitted.contains(name.as_str()));
        wrong.extend(unknown.map(|name| format!("{name} exists, but no client has submitted it")));
        let mut executions = 0;
        for submission in &submissions {
            let name = &submission.name;
            let state = states.get(name).map(String::as_str);
            wrong.extend(wrong_state(submission, state));
            for element in 0..submission.elements {
                let executed = self.tally().of(name, element)?;
                let recorded = match state {
                    Some(_) => caller.attempts(name, element).unwrap_or_else(|error| {
                        wrong.push(format!("{name} element {element} cannot be read: {error:#}"));
                        Vec::new()
                    }),
                    None => Vec::new(),
                };
                let found = wrong_element(&executed, &recorded, state, demand);
                wrong.extend(found.into_iter().map(|what| {
                    let recorded = Value::from(recorded.clone());
                    format!("{name} element {element} {what}: executed {executed:?}, recorded {recorded}")
                }));
                executions += executed.started.len();
            }
        }
        Ok(ClientVerdict {
            submitted: submissions.len(),
            acknowledged: self.acknowledged(),
            executions,
            longest_wait: submissions.iter().map(ClientSubmission::waited).max().unwrap_or_default(),
            longest_silence: longest_silence(&submissions),
            wrong,
        })
    }

    fn acknowledged_runs(&self) -> Vec<ClientSubmission> {
        self.submissions().into_iter().filter(|one| one.acknowledged().is_some()).collect()
    }
}

/// The problem with a run's final state, if there is one.
fn wrong_state(submission: &ClientSubmission, state: Option<&str>) -> Option<String> {
    let name = &submission.name;
    match (state, submission.acknowledged()) {
        (Some(COMPLETED), _) => None,
        (None, Some(_)) => Some(format!("{name} was acknowledged but is lost")),
        (Some(state), Some(_)) => Some(format!("{name} was acknowledged but is {state}")),
        (Some(state), None) if is_over(state) => Some(format!("{name} is {state}")),
        // The run was never acknowledged, so it may or may not exist.
        (_, None) => None,
    }
}

/// Problems with an element's executions and with the record of them.
fn wrong_element(
    executed: &Executions,
    recorded: &[Value],
    state: Option<&str>,
    demand: ExpectedExecutions,
) -> Vec<String> {
    let number = |attempt: &Value| attempt["attempt"].as_u64();
    let known: BTreeSet<u64> = recorded.iter().filter_map(number).collect();
    let completed = recorded.iter().filter(|attempt| attempt["state"] == COMPLETED);
    let results: Vec<u64> = completed.filter_map(number).collect();
    let mut wrong = Vec::new();
    let mut started = BTreeSet::new();
    for attempt in executed.started.iter().map(|attempt| u64::from(*attempt)) {
        if !started.insert(attempt) {
            wrong.push(format!("executed attempt {attempt} more than once"));
        }
        if !known.contains(&attempt) {
            wrong.push(format!("executed attempt {attempt}, which is not recorded"));
        }
    }
    for result in &results {
        if executed.ended.iter().filter(|ended| u64::from(**ended) == *result).count() != 1 {
            wrong.push(format!("has the result of attempt {result}, which did not end exactly once"));
        }
    }
    if state == Some(COMPLETED) {
        if results.len() != 1 {
            wrong.push(format!("has {} results", results.len()));
        }
        if demand == ExpectedExecutions::Once
            && (executed.started != [1] || executed.ended != [1] || known.len() != 1)
        {
            wrong.push("was not executed exactly once".to_owned());
        }
    }
    wrong
}

/// The state of every run that a server knows.
fn states(caller: &TestCaller) -> Result<BTreeMap<String, String>> {
    let runs = caller.list("/runs")?;
    let name_and_state =
        |run: &Value| Some((run["name"].as_str()?.to_owned(), run["state"].as_str()?.to_owned()));
    runs.iter()
        .map(|run| name_and_state(run).with_context(|| format!("a run without name or state: {run}")))
        .collect()
}

fn is_over(state: &str) -> bool {
    [COMPLETED, "Failed", "Canceled"].contains(&state)
}

/// The longest time in which at least one client was waiting and no run was acknowledged.
fn longest_silence(submissions: &[ClientSubmission]) -> Duration {
    let mut requests: Vec<(Duration, Duration, bool)> = submissions
        .iter()
        .filter_map(|one| {
            Some((one.tries.last()?.until, one.tries.first()?.at, one.acknowledged().is_some()))
        })
        .collect();
    requests.sort();
    // Replaces each submission's start with the earliest start of all submissions that ended at the same time or later.
    let mut first = Duration::MAX;
    for (_, from, _) in requests.iter_mut().rev() {
        first = first.min(*from);
        *from = first;
    }
    let mut longest = Duration::ZERO;
    let mut last = Duration::ZERO;
    // Start and end of the period in which clients waited and then gave up.
    let mut given_up: Option<(Duration, Duration)> = None;
    for (until, from, acknowledged) in requests {
        let since = match given_up {
            Some((since, gave_up)) if from <= gave_up => since,
            _ => last.max(from),
        };
        longest = longest.max(until.saturating_sub(since));
        if acknowledged {
            last = until;
        }
        given_up = (!acknowledged).then_some((since, until));
    }
    longest
}

#[cfg(test)]
#[path = "verdict_tests.rs"]
mod tests;
