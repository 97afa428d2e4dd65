//! The machine reboots: its runs are queued again, and none counts as failed.

use anyhow::Result;
use tidegate_tests::{ExecutionTally, TestCluster, faults::OtherBoot, wait};

use crate::crash_recovery::{
    load,
    submitters::submit,
    verdict::{completed, wait_for_all},
};

#[test]
fn runs_are_queued_again_after_a_reboot() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let test = "runs_are_queued_again_after_a_reboot";
    let Some(boot) = OtherBoot::new(test, cluster.home().path())? else { return Ok(()) };
    cluster.apply(&load::pool(2))?;
    let tally = ExecutionTally::new(&cluster.home().path().join("tally"))?;
    let caller = cluster.caller()?;
    let runs = load::lasting();
    for run in &runs {
        submit(&caller, &tally, run)?;
    }
    let started = || {
        let times = |run: &load::LoadRun| Ok(tally.of(&run.name, 0)?.started.len());
        runs.iter().map(times).collect::<Result<Vec<_>>>()
    };
    let all = |times: usize| move |started: &Vec<usize>| started.iter().all(|started| *started == times);
    wait::until_value("all runs to have started", started, all(1))?;
    for run in &runs {
        cluster.wait_for_state(&run.name, "Running")?;
    }

    cluster.reboot(&boot)?;
    wait::until_value("all runs to have started again", started, all(2))?;
    tally.release()?;
    wait_for_all(&caller, &runs)?;
    for run in &runs {
        let executions = tally.of(&run.name, 0)?;
        let recorded = caller.attempts(&run.name, 0)?;
        assert_eq!((recorded.len(), completed(&recorded)), (2, 1), "{}: {recorded:?}", run.name);
        assert_eq!(executions.ended.len(), 1, "{}: {executions:?}", run.name);
    }
    Ok(())
}
