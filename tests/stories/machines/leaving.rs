//! Machines that a client takes out of the lab, for a while or for ever.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{lab::Lab, wait};

use crate::machines::one_cpu;

/// The run goes on, and the machine takes the next one only after it is resumed.
pub(crate) fn a_drained_machine_finishes_its_run_and_gets_no_other(lab: &Lab) -> Result<()> {
    lab.submit("drained", &lab.journal().until_released("drained"), one_cpu())?;
    let machine = lab.wait_for_attempt("drained", 0, 1)?.name();
    let node = lab.node_name(machine)?;
    let client = lab.client()?;
    client.run(&format!("tidegate node drain {node} --reason 'new disks'"))?;
    lab.wait_for_node(machine, &["drained"])?;
    lab.journal().release("drained")?;
    client.run("tidegate run wait drained")?;
    ensure!(lab.journal().attempts("drained", 0)?.len() == 1, "the drain has stopped the run");
    let runs = || Ok(lab.node(machine)?["runs"].clone());
    wait::until_value("the drained machine to have no run", runs, |runs: &Value| *runs == json!([]))?;
    client.run(&format!("tidegate node resume {node}"))?;
    lab.wait_until_ready(&[machine])
}

/// The run starts elsewhere. The machine comes back with a new token, as another node, and needs no installed program.
pub(crate) fn a_revoked_machine_loses_its_run_and_its_place(lab: &Lab) -> Result<()> {
    lab.submit("revoked", &lab.journal().until_released("revoked"), one_cpu())?;
    let machine = lab.wait_for_attempt("revoked", 0, 1)?;
    let node = lab.node_name(machine.name())?;
    lab.client()?.run(&format!("tidegate node revoke {node}"))?;
    let next = lab.wait_for_attempt("revoked", 0, 2)?;
    ensure!(next.name() != machine.name(), "the run started again on the revoked machine");
    lab.journal().release("revoked")?;
    wait::until("the revoked node to be gone", || {
        Ok(lab.nodes()?.iter().all(|known| known["name"] != node).then_some(()))
    })?;
    lab.client()?.run("tidegate run wait revoked")?;
    let shown = lab.client()?.run("tidegate run show revoked")?;
    ensure!(!shown.contains("silent") && !shown.contains("lease has ended"), "{shown}");

    machine.run("systemctl disable --now tidegate-worker")?;
    machine.run("rm /usr/bin/tidegate /usr/lib/systemd/system/tidegate*.service")?;
    machine.run(&lab.worker_install_command()?)?;
    lab.wait_until_ready(&[machine.name()])?;
    ensure!(lab.node_name(machine.name())? != node, "the revoked node is back");
    Ok(())
}
