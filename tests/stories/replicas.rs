//! Clusters with several controllers: managing them, and the effects of losing one.

mod durability;
mod lost_data;
mod members;
mod replacement;
mod soak;

use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use tidegate_tests::{
    ExecutionTally, Replicas,
    faults::{ClientModel, ExpectedExecutions},
    wait,
};

/// The clients' timeout, after which they ask another controller.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Starts controllers with a pool of two nodes, and clients that submit to it.
fn cluster(controllers: usize) -> Result<(Replicas, ClientModel)> {
    start_cluster(Replicas::create(controllers)?)
}

/// As [`cluster`], for controllers that were not started yet.
fn start_cluster(mut replicas: Replicas) -> Result<(Replicas, ClientModel)> {
    replicas.start_all()?;
    let model = clients(&replicas)?;
    Ok((replicas, model))
}

/// Creates the pool, and clients for all current controllers.
fn clients(replicas: &Replicas) -> Result<ClientModel> {
    let pool =
        json!({"type": "amlcompute", "size": "Standard_D4s_v3", "min_instances": 2, "max_instances": 2});
    replicas.caller(0).apply_pool("busy", &pool)?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let callers = replicas.callers().into_iter().map(|caller| caller.timeout(TIMEOUT));
    Ok(ClientModel::new(callers.collect(), tally, "it").body("sleep 0.1").pause(Duration::from_millis(50)))
}

/// Checks after all runs have ended that every acknowledged run was executed once.
fn demand_all(replicas: &Replicas, model: &ClientModel) -> Result<()> {
    let caller = replicas.caller(replicas.leader()?.at);
    model.wait_for_all(&caller, wait::DEADLINE)?;
    let verdict = model.verdict(&caller, ExpectedExecutions::Once)?;
    verdict.holds(wait::DEADLINE)?;
    println!(
        "{} acknowledged submissions; the slowest took {:.3?}, and the longest time without an acknowledgement was {:.3?}",
        verdict.acknowledged, verdict.longest_wait, verdict.longest_silence
    );
    Ok(())
}

#[test]
fn a_controller_hashes_its_binary_before_any_join_token_is_requested() -> Result<()> {
    let size = std::fs::metadata(tidegate_tests::tidegate_binary()?)?.len();
    let mut replicas = Replicas::create(1)?;
    replicas.start_all()?;
    let counters = format!("/proc/{}/io", replicas.pid(0)?);
    // An idle controller reads nothing else that is as large as its own binary.
    wait::until("the controller to read its whole program", || {
        let text = std::fs::read_to_string(&counters)?;
        let read = text.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse::<u64>().ok());
        Ok(read.filter(|read| *read >= size).map(drop))
    })
}
