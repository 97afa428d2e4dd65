//! A pipeline goes on under each new leader.

use super::step;
use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{ExecutionTally, Replicas, wait};

#[test]
fn each_step_runs_once_although_the_leader_is_killed() -> Result<()> {
    const WIDTH: usize = 4;
    const STEPS: usize = 24;
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    replicas
        .caller(0)
        .apply_pool("four", &json!({"type": "amlcompute", "size": "Standard_D4s_v3", "max_instances": 1}))?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let mut job = json!({"type": "pipeline"});
    for number in 0..STEPS {
        let need = number.checked_sub(WIDTH).map(|earlier| format!("s{earlier}"));
        // The number makes each command unique, so that no step reuses the result of another step.
        let mut one =
            step(&format!("{}: {number}", ExecutionTally::counted("true")), need.as_deref().as_slice());
        one["environment_variables"] = json!({"TALLY": tally.folder()});
        job["jobs"][format!("s{number}")] = one;
    }
    let response = replicas.caller(0).post("/runs", &json!({"name": "p", "job": job}))?;
    assert_eq!(response.status, 201, "{response:?}");
    for step in ["p-s0", "p-s8"] {
        wait::until("a step to begin", || Ok((!tally.of(step, 0)?.started.is_empty()).then_some(())))?;
        let leader = replicas.leader()?.at;
        replicas.kill(leader)?;
        replicas.start(leader)?;
        replicas.wait_for_all()?;
    }
    let caller = replicas.caller(replicas.leader()?.at);
    let state = || Ok(caller.get("/runs/p")?.json::<Value>()?["state"].take());
    wait::until_value("the pipeline to complete", state, |state| state == "Completed")?;
    for run in (0..STEPS).map(|number| format!("p-s{number}")) {
        assert_eq!((tally.of(&run, 0)?.ended, caller.attempts(&run, 0)?.len()), (vec![1], 1), "{run}");
    }
    assert_eq!(caller.list("/runs?children=true")?.len(), STEPS + 1);
    replicas.finish()
}
