//! Submits runs to a lab, and compares what the client was told with what the machines did.

use std::{
    collections::BTreeMap,
    fs, panic,
    sync::{
        PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Lab, POOL};
use crate::{hosts::TestMachine, wait};

/// The pause between two short runs.
const PAUSE: Duration = Duration::from_millis(200);

impl Lab {
    /// Submits a command that writes to the journal, with more keys for its job, such as
    /// `json!({"resources": {"instance_count": 3}})`. Returns once the run is acknowledged.
    pub fn submit(&self, name: &str, body: &str, keys: Value) -> Result<()> {
        ensure!(self.try_submit(name, body, keys)?, "{name} was not acknowledged");
        Ok(())
    }

    /// As [`Lab::submit`], but a failure of the client is no error. Returns whether the run was acknowledged.
    fn try_submit(&self, name: &str, body: &str, keys: Value) -> Result<bool> {
        let mut job = json!({
            "command": self.journal.command(body),
            "compute": format!("azureml:{POOL}"),
        });
        for (key, value) in keys.as_object().into_iter().flatten() {
            job[key] = value.clone();
        }
        let client = self.client()?;
        let folder = client.disk().join("tmp").join(name);
        fs::create_dir(&folder)?;
        fs::write(folder.join("job.json"), job.to_string())?;
        let submitted = client.output(&format!("tidegate submit /tmp/{name}/job.json --name {name}"))?;
        if submitted.status.success() {
            let members = job["resources"]["instance_count"].as_u64().unwrap_or(1);
            let mut acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
            acknowledged.insert(name.to_owned(), u32::try_from(members)?);
        }
        Ok(submitted.status.success())
    }

    /// Submits short runs, one after another, while `work` runs. Returns its result.
    pub fn submit_during<T>(&self, prefix: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let stop = AtomicBool::new(false);
        let number = AtomicUsize::new(0);
        thread::scope(|scope| {
            let submitting = scope.spawn(|| -> Result<()> {
                while !stop.load(Ordering::Acquire) {
                    let name = format!("{prefix}-{}", number.fetch_add(1, Ordering::Relaxed));
                    self.try_submit(&name, "sleep 0.2", json!({"resources": {"cpus": 1}}))?;
                    thread::sleep(PAUSE);
                }
                Ok(())
            });
            // If `work` panics, the client must stop too, or the scope would wait for it for ever.
            let outcome = panic::catch_unwind(panic::AssertUnwindSafe(work));
            stop.store(true, Ordering::Release);
            let submitted = submitting.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            let outcome = outcome.unwrap_or_else(|panic| panic::resume_unwind(panic))?;
            submitted.map(|()| outcome)
        })
    }

    /// Waits until the attempt with this number has begun, and returns its machine.
    pub fn wait_for_attempt(&self, run: &str, element: u32, attempt: u32) -> Result<&TestMachine> {
        let what = format!("attempt {attempt} of {run}, element {element}");
        let journaled = wait::until_value(
            &what,
            || self.journal.attempts(run, element),
            |attempts| attempts.iter().any(|one| one.attempt == attempt),
        )?;
        let found = journaled.iter().rfind(|one| one.attempt == attempt).context(what)?;
        self.machines.get(&found.machine)
    }

    /// Waits until all acknowledged runs are completed. Each element must have exactly one result, of an attempt that
    /// reached its end, and no two attempts of an element may have overlapped.
    pub fn check_all_runs(&self) -> Result<()> {
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone();
        ensure!(!acknowledged.is_empty(), "no run was acknowledged");
        let unfinished = || {
            let states = self.states()?;
            let is_completed = |name: &&String| states.get(*name).is_some_and(|state| state == "Completed");
            let left = acknowledged.keys().filter(|name| !is_completed(name));
            Ok(left.map(|name| (name.clone(), states.get(name).cloned())).collect::<Vec<_>>())
        };
        wait::until_value("all acknowledged runs to be completed", unfinished, Vec::is_empty)?;
        let mut wrong = self.journal.problems()?;
        let mut repeated = 0;
        for (run, elements) in &acknowledged {
            for element in 0..*elements {
                let journaled = self.journal.attempts(run, element)?;
                let ended: Vec<u32> =
                    journaled.iter().filter(|one| one.ended.is_some()).map(|one| one.attempt).collect();
                // Only a run that was started again can have several results.
                let results = if journaled.len() == 1 { ended.clone() } else { self.results(run, element)? };
                repeated += usize::from(journaled.len() > 1);
                if results.len() != 1 || !ended.contains(&results[0]) {
                    wrong
                        .push(format!("{run}, element {element}: results of {results:?}, and {journaled:?}"));
                }
            }
        }
        ensure!(wrong.is_empty(), "{} problems:\n{}", wrong.len(), wrong.join("\n"));
        println!(
            "{} acknowledged runs, each with one result; {repeated} elements were started again",
            acknowledged.len()
        );
        Ok(())
    }

    /// The attempts of an element whose result was accepted.
    fn results(&self, run: &str, element: u32) -> Result<Vec<u32>> {
        let record: Value = self.client()?.tidegate(&format!("run show {run} --element {element}"))?;
        let attempts = record["attempts"].as_array().with_context(|| format!("no attempts in {record}"))?;
        let completed = attempts.iter().filter(|attempt| attempt["state"] == "Completed");
        let number = |attempt: &Value| attempt["attempt"].as_u64().context("an attempt without a number");
        completed.map(|attempt| Ok(u32::try_from(number(attempt)?)?)).collect()
    }

    fn states(&self) -> Result<BTreeMap<String, String>> {
        let runs: Value = self.client()?.tidegate("run list --limit 1000")?;
        let items = runs["items"].as_array().or(runs.as_array()).context("no list of runs")?;
        let state = |run: &Value| Some((run["name"].as_str()?.to_owned(), run["state"].as_str()?.to_owned()));
        Ok(items.iter().filter_map(state).collect())
    }
}
