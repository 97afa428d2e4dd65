//! Agents are killed while their runs continue.

mod soak;

use anyhow::{Context, Result};
use tidegate_tests::{ExecutionTally, TestCluster, wait};

use crate::crash_recovery::{load, submitters::submit, verdict};

#[test]
fn killing_all_agents_and_the_controller_does_not_affect_runs() -> Result<()> {
    let mut cluster = TestCluster::up()?;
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
    let processes = cluster.run_processes()?;
    for round in 0..3 {
        let agents = cluster.agents()?;
        cluster.kill_controller()?;
        agents.iter().try_for_each(|agent| agent.kill())?;
        if round == 2 {
            // The commands end while neither agent nor controller runs.
            tally.release()?;
            wait::until("all commands to end", || {
                let ended = runs.iter().map(|run| tally.of(&run.name, 0)).collect::<Result<Vec<_>>>()?;
                Ok(ended.iter().all(|run| run.ended == [1]).then_some(()))
            })?;
        } else {
            let running = processes.iter().filter(|process| process.is_alive()).count();
            assert!(running >= runs.len(), "only {running} of {} runs are still running", runs.len());
        }
        cluster.restart().with_context(|| format!("round {round}"))?;
    }
    verdict::wait_for_all(&caller, &runs)?;
    verdict::each_ran_once(&caller, &tally, &runs)
}
