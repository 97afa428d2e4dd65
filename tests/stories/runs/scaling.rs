//! Pools grow while runs are queued, and shrink to no nodes.

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

use crate::runs::job;

const SOON_IDLE: &str = "{name: small, type: amlcompute, size: Standard_D2s_v3, min_instances: 0, max_instances: 3, \
                         idle_time_before_scale_down: 1}";

#[test]
fn a_pool_grows_from_zero_nodes_and_shrinks_back() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(SOON_IDLE)?;
    assert_eq!(cluster.nodes("small", None)?, Vec::<String>::new());
    let gate = cluster.home().path().join("gate");
    let file = cluster.job(&job(&format!("while [ ! -e {} ]; do sleep 0.05; done", gate.display()), ""))?;
    for run in ["a", "b", "c", "d"] {
        cluster.tidegate(["submit", &file, "--name", run])?.succeeded()?;
    }
    let working = || cluster.nodes("small", Some("running"));
    wait::until_value("three running nodes", working, |nodes| nodes.len() == 3)?;
    assert_eq!(cluster.nodes("small", None)?.len(), 3, "there must never be more nodes than max_instances");
    assert_eq!(cluster.agents()?.len(), 3);
    let waiting = cluster.json(["run", "explain", "d"])?;
    assert!(waiting["reasons"].as_array().is_some_and(|reasons| !reasons.is_empty()), "{waiting}");
    assert!(waiting.to_string().contains("max_instances"), "{waiting}");

    std::fs::write(gate, "")?;
    for run in ["a", "b", "c", "d"] {
        assert_eq!(cluster.wait_for_end_of(run)?, "Completed");
    }
    cluster.wait_for_nodes("small", 0)?;
    wait::until_value("all agents to end", || cluster.agents(), Vec::is_empty)?;
    wait::until_value("all keepers to end", || cluster.keepers(), Vec::is_empty)?;

    // The pool can grow again.
    cluster.tidegate(["submit", &file, "--wait"])?.succeeded()?;
    cluster.tidegate(["pool", "delete", "small"])?.succeeded()?;
    wait::until("the pool to be gone", || {
        Ok((cluster.tidegate(["pool", "show", "small"])?.code == Some(3)).then_some(()))
    })
}

#[test]
fn a_pool_keeps_min_instances_nodes() -> Result<()> {
    let cluster = TestCluster::up()?;
    let kept = SOON_IDLE.replace("min_instances: 0", "min_instances: 2");
    cluster.apply(&kept)?;
    let idle = || cluster.nodes("small", Some("idle"));
    wait::until_value("two idle nodes", idle, |nodes| nodes.len() == 2)?;
    cluster.apply(SOON_IDLE)?;
    cluster.wait_for_nodes("small", 0)
}

/// Applies the change that `run explain` suggests for a pool that may not grow.
#[test]
fn a_pool_can_be_changed_by_name_without_its_file() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(&SOON_IDLE.replace("max_instances: 3", "max_instances: 0"))?;
    let file = cluster.job(&job("tidegate progress 50% halfway; echo done", ""))?;
    cluster.tidegate(["submit", &file, "--name", "waits"])?.succeeded()?;
    let explained = cluster.json(["run", "explain", "waits"])?;
    let command = explained["suggestions"][0]["commands"][0].as_str().unwrap_or_default().to_owned();
    assert_eq!(command, "tidegate pool apply --name small --set max_instances=1", "{explained}");
    cluster.tidegate(command.split(' ').skip(1))?.succeeded()?;
    // The run calls `tidegate`, which must resolve to the program under test, whatever its file name and path.
    assert_eq!(cluster.wait_for_end_of("waits")?, "Completed");
    let pool = cluster.json(["pool", "show", "small"])?;
    assert_eq!(
        (&pool["size"], &pool["idle_time_before_scale_down"]),
        (&"Standard_D2s_v3".into(), &1.0.into())
    );
    Ok(())
}

#[test]
fn nodes_that_fail_to_boot_are_replaced_and_reported() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(
        "{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1, tidegate: {boot_failures: 2}}",
    )?;
    let file = cluster.job(&job("echo at last", ""))?;
    cluster.tidegate(["submit", &file, "--name", "late"])?.succeeded()?;
    let show = || cluster.json(["pool", "show", "small"]);
    let failing = wait::until_value("a failed boot", show, |pool| pool["last_failure"].is_string())?;
    assert!(failing["boot_failures"].as_u64() >= Some(1), "{failing}");
    assert_eq!(cluster.wait_for_end_of("late")?, "Completed");
    Ok(())
}
