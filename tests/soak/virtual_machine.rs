//! A worker with a kernel of its own loses its power in the middle of a run.

use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_tests::lab::{Lab, LabPlan};

#[test]
fn a_vm_rejoins_as_the_same_node_after_a_power_loss() -> Result<()> {
    let test = "a_vm_rejoins_as_the_same_node_after_a_power_loss";
    let plan = LabPlan {
        controllers: &["c1"],
        workers: &["w1"],
        spare: &["vm"],
        node: "cpus: 1, memory: 512Mi",
        lost_after: 10,
    };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    let Some(guest) = lab.machines().boot_kernel(test, "vm")? else { return Ok(()) };
    guest.run(&lab.worker_join_commands(1)?)?;
    lab.wait_until_ready(&["vm"])?;
    let node = lab.node_name("vm")?;

    let client = lab.client()?;
    client.run("tidegate node drain w1 --reason 'the run is to start on the other machine'")?;
    // What the guest has not written to its disk would be lost with its power.
    let body = format!("sync; {}", lab.journal().until_released("train"));
    lab.submit("train", &body, json!({"resources": {"cpus": 1}}))?;
    ensure!(lab.wait_for_attempt("train", 0, 1)?.name() == "vm");
    client.run("tidegate node resume w1")?;

    guest.lose_power()?;
    ensure!(lab.wait_for_attempt("train", 0, 2)?.name() == "w1");
    lab.machines().get("vm")?.boot()?;
    let Some(_guest) = lab.machines().boot_kernel(test, "vm")? else { return Ok(()) };
    lab.wait_until_ready(&["vm"])?;
    ensure!(lab.node_name("vm")? == node, "the machine is another node after its boot");
    lab.journal().release("train")?;
    lab.check_all_runs()?;
    lab.finish();
    Ok(())
}
