//! Checks the results after all runs have ended.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::Value;
use tidegate_tests::{ExecutionTally, Executions, TestCaller, wait};

use crate::crash_recovery::load::LoadRun;

pub(crate) fn wait_for_all(caller: &TestCaller, runs: &[LoadRun]) -> Result<()> {
    let open = || {
        let ended = caller.list("/runs?state=Completed")?;
        let names: std::collections::BTreeSet<_> =
            ended.iter().filter_map(|run| run["name"].as_str()).collect();
        let open: Vec<String> = runs
            .iter()
            .filter(|run| !names.contains(run.name.as_str()))
            .map(|run| run.name.clone())
            .collect();
        Ok(open)
    };
    wait::until_value("all runs to complete", open, Vec::is_empty).map(drop)
}

/// Checks that every element was executed once, has one attempt that is its result, and has a complete log.
pub(crate) fn each_ran_once(caller: &TestCaller, tally: &ExecutionTally, runs: &[LoadRun]) -> Result<()> {
    let mut wrong = Vec::new();
    for run in runs {
        for element in 0..run.count {
            let attempts = caller.attempts(&run.name, element)?;
            let executions = tally.of(&run.name, element)?;
            let once = Executions { started: vec![1], ended: vec![1] };
            if executions != once || attempts.len() != 1 || completed(&attempts) != 1 {
                wrong.push(format!(
                    "{} element {element}: {executions:?}, recorded {}",
                    run.name,
                    Value::from(attempts)
                ));
            }
            wrong.extend(wrong_log(caller, run, element)?);
        }
    }
    assert!(wrong.is_empty(), "{} problems in {} runs:\n{}", wrong.len(), runs.len(), wrong.join("\n"));
    Ok(())
}

/// Checks that no run was executed again after it was seen as completed, and that no unknown run exists.
pub(crate) fn ensure_no_reruns(
    caller: &TestCaller,
    tally: &ExecutionTally,
    seen: &BTreeMap<String, Vec<Executions>>,
    runs: &[LoadRun],
) -> Result<()> {
    for (name, then) in seen {
        for (element, then) in then.iter().enumerate() {
            let now = tally.of(name, u32::try_from(element)?)?;
            assert_eq!(
                now, *then,
                "{name} element {element} was executed again after it was seen as completed"
            );
        }
    }
    assert_eq!(seen.len(), runs.len(), "every run must have been seen as completed");
    assert_eq!(caller.list("/runs")?.len(), runs.len(), "there must be no other runs");
    Ok(())
}

/// Number of attempts that are recorded as completed.
pub(crate) fn completed(attempts: &[Value]) -> usize {
    attempts.iter().filter(|attempt| attempt["state"] == "Completed").count()
}

fn wrong_log(caller: &TestCaller, run: &LoadRun, element: u32) -> Result<Option<String>> {
    let log = caller.get(&format!("/runs/{}/logs?stream=stdout&element={element}", run.name))?.body;
    let complete = match run.nap {
        Some(_) => log == run.printed(element),
        None => counts_up(&log),
    };
    Ok((!complete).then(|| format!("{} element {element}: unexpected log {log:?}", run.name)))
}

/// Whether the log has `line 1` to `line N`, then `done after N`.
fn counts_up(log: &str) -> bool {
    let Some((lines, last)) = log.trim_end().rsplit_once('\n') else { return false };
    let count = lines.lines().count();
    let in_order = lines.lines().enumerate().all(|(at, line)| line == format!("line {}", at + 1));
    in_order && last == format!("done after {count}") && log.ends_with('\n')
}
