//! A keeper is killed: its exit statuses are lost, so its runs are stopped and queued again.

use anyhow::{Context, Result};
use tidegate_tests::{ExecutionTally, TestCluster, wait};

use crate::crash_recovery::{
    load,
    submitters::submit,
    verdict::{completed, wait_for_all},
};

#[test]
fn runs_of_a_killed_keeper_are_queued_again_and_complete() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(&load::pool(2))?;
    let tally = ExecutionTally::new(&cluster.home().path().join("tally"))?;
    let caller = cluster.caller()?;
    let runs = load::lasting();
    for run in &runs {
        submit(&caller, &tally, run)?;
    }
    for run in &runs {
        cluster.wait_for_state(&run.name, "Running")?;
    }
    let keepers = cluster.keepers()?;
    let victim = keepers.first().context("there is no keeper")?;
    let processes = cluster.run_processes()?;
    let (affected, others): (Vec<_>, Vec<_>) =
        processes.into_iter().partition(|process| process.folder == victim.folder);
    assert!(!affected.is_empty() && !others.is_empty(), "{affected:?} {others:?}");
    victim.kill()?;
    wait::until("the keeper's runs to end", || {
        Ok(affected.iter().all(|process| !process.is_alive()).then_some(()))
    })?;

    let again = || {
        let of = |run: &load::LoadRun| Ok(tally.of(&run.name, 0)?.started);
        runs.iter().map(of).collect::<Result<Vec<_>>>()
    };
    let any_restarted = |started: &Vec<Vec<u32>>| started.iter().any(|run| run.len() == 2);
    wait::until_value("runs of the killed keeper to run again", again, any_restarted)?;
    tally.release()?;
    wait_for_all(&caller, &runs)?;
    let mut twice = 0;
    for run in &runs {
        let executions = tally.of(&run.name, 0)?;
        let recorded = caller.attempts(&run.name, 0)?;
        assert_eq!(completed(&recorded), 1, "{}: {recorded:?}", run.name);
        assert_eq!(executions.started.len(), recorded.len(), "{}: {executions:?} {recorded:?}", run.name);
        assert_eq!(executions.ended.len(), 1, "{}: {executions:?}", run.name);
        match recorded.len() {
            1 => {}
            2 => {
                twice += 1;
                let attempt = recorded[0].to_string();
                assert_eq!(recorded[0]["state"], "Failed", "{attempt}");
                assert!(attempt.contains("keeper"), "the reason must name the keeper: {attempt}");
            }
            more => panic!("{} has {more} attempts: {recorded:?}", run.name),
        }
    }
    assert!(twice >= 1 && twice < runs.len(), "{twice} of {} runs were repeated", runs.len());
    Ok(())
}
