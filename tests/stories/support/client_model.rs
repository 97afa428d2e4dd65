//! Tests the client model with a real server.

use std::time::Duration;

use anyhow::Result;
use tidegate_tests::{
    ExecutionTally, TestCluster,
    faults::{ClientModel, ExpectedExecutions},
    wait,
};

const POOL: &str =
    "{name: busy, type: amlcompute, size: Standard_D4s_v3, min_instances: 2, max_instances: 2}";

#[test]
fn a_crashing_server_passes_the_verdict_of_the_client_model() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let tally = ExecutionTally::new(&cluster.home().path().join("tally"))?;
    let caller = cluster.caller()?;
    let model = ClientModel::new(vec![caller.clone().timeout(Duration::from_secs(2))], tally, "it")
        .arrays_of(2)
        .pause(Duration::from_millis(20));
    model.submit_during(2, || {
        for _ in 0..2 {
            model.wait_for_more(5)?;
            cluster.kill_controller()?;
            cluster.restart()?;
        }
        model.wait_for_more(5)
    })?;
    model.wait_for_all(&caller, wait::DEADLINE)?;
    let verdict = model.verdict(&caller, ExpectedExecutions::Once)?;
    verdict.holds(wait::DEADLINE)?;
    assert!(verdict.acknowledged > 15 && verdict.executions == 2 * verdict.acknowledged, "{verdict:?}");
    Ok(())
}
