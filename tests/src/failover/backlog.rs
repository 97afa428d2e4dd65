//! A backlog of many single runs, most of which wait for one of a few slots.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::start_records::StartRecords;
use crate::{Replicas, TestCaller};

const POOL: &str = "backlog";
/// Number of runs in one request.
const BATCH: usize = 1000;
/// What each command does after it has written its start record.
const BODY: &str = "sleep 0.2";
/// Maximum number of problems that an error lists.
const SHOWN: usize = 30;

/// Acknowledged runs, and the recorded starts of their commands.
#[derive(Debug)]
pub struct Backlog {
    runs: usize,
    pub stamps: StartRecords,
}

impl Backlog {
    /// Queues `runs` runs on a pool with `nodes` nodes of four slots each. Returns once all are acknowledged.
    pub fn queue(replicas: &Replicas, runs: usize, nodes: u32) -> Result<Backlog> {
        let leader = replicas.leader()?;
        let caller = replicas.caller(leader.at);
        let pool = json!({
            "type": "amlcompute", "size": "Standard_D4s_v3", "min_instances": nodes, "max_instances": nodes,
        });
        caller.apply_pool(POOL, &pool)?;
        let stamps = StartRecords::new(&replicas.home().path().join("stamps"))?;
        let job = json!({
            "command": stamps.command(BODY),
            "compute": format!("azureml:{POOL}"),
            "resources": {"cpus": 1},
        });
        for first in (0..runs).step_by(BATCH) {
            let batch = first..runs.min(first + BATCH);
            let batch: Vec<Value> = batch.map(|at| json!({"name": name(at), "job": job})).collect();
            let response = caller.post("/runs:batch", &json!({"runs": batch}))?;
            ensure!(response.status == 200, "a batch of runs was refused: {response:?}");
            let items: Value = response.json()?;
            let items = items["runs"].as_array().context("the response to a batch has no `runs`")?;
            if let Some(refused) = items.iter().find(|item| item.get("problem").is_some()) {
                bail!("a run was refused: {refused}");
            }
            ensure!(
                items.len() == batch.len(),
                "the response has {} results for {} runs",
                items.len(),
                batch.len()
            );
        }
        Ok(Backlog { runs, stamps })
    }

    /// Checks that all runs exist, that no attempt was executed twice, and that each completed run was executed once,
    /// in one attempt whose result counts. Reads the record of only every `one_in`-th completed run. Returns the number
    /// of completed runs.
    pub fn demand(&mut self, caller: &TestCaller, one_in: usize) -> Result<usize> {
        let listed = caller.list("/runs")?;
        // The start records are read after the list, so that every run that is listed as completed has written its
        // record.
        self.stamps.take()?;
        let ours = |run: &&Value| run["name"].as_str().is_some_and(|name| name.starts_with("backlog-"));
        let listed: Vec<&Value> = listed.iter().filter(ours).collect();
        let mut wrong = Vec::new();
        let known: BTreeSet<&str> = listed.iter().filter_map(|run| run["name"].as_str()).collect();
        let lost = (0..self.runs).map(name).filter(|name| !known.contains(name.as_str()));
        wrong.extend(lost.map(|name| format!("{name} was acknowledged but is lost")));
        if listed.len() != self.runs {
            wrong.push(format!("{} runs are listed, but {} were queued", listed.len(), self.runs));
        }
        let stamps = self.stamps.by_run();
        for (run, stamps) in &stamps {
            let attempts: BTreeSet<u32> = stamps.iter().map(|stamp| stamp.attempt).collect();
            if attempts.len() != stamps.len() {
                wrong.push(format!("an attempt of {run} was executed twice: {stamps:?}"));
            }
        }
        let mut complete = 0;
        for run in listed {
            let name = run["name"].as_str().unwrap_or_default();
            match run["state"].as_str() {
                Some("Completed") => {
                    complete += 1;
                    let executed = stamps.get(name).map_or(0, Vec::len);
                    if executed != 1 {
                        wrong.push(format!("{name} is completed but was executed {executed} times"));
                    }
                    if executed != 1 || complete % one_in == 0 {
                        wrong.extend(wrong_record(caller, name)?);
                    }
                }
                Some("Failed" | "Canceled") | None => wrong.push(format!("{name} is {}", run["state"])),
                Some(_) => {}
            }
        }
        if !wrong.is_empty() {
            let all = wrong.len();
            bail!("{all} problems:\n{}", wrong[..all.min(SHOWN)].join("\n"));
        }
        Ok(complete)
    }
}

fn name(at: usize) -> String {
    format!("backlog-{at}")
}

/// The problem with the recorded attempts of a completed run, if there is one.
fn wrong_record(caller: &TestCaller, name: &str) -> Result<Option<String>> {
    let attempts = caller.attempts(name, 0)?;
    let is_right = attempts.len() == 1 && attempts[0]["state"] == "Completed";
    Ok((!is_right).then(|| format!("{name} is completed but its attempts are {}", Value::from(attempts))))
}
