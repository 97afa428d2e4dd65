//! The agent of a machine ends while a run lasts there.

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    hosts::{MachineProcess, TestMachine},
    lab::Lab,
    wait,
};

use crate::machines::one_cpu;

/// The agent is killed, and then upgraded: it starts again each time, and the run goes on in the same process.
pub(crate) fn a_run_outlives_its_agent(lab: &Lab) -> Result<()> {
    lab.submit("kept", &lab.journal().until_released("kept"), one_cpu())?;
    let machine = lab.wait_for_attempt("kept", 0, 1)?;
    let run = machine.processes("released-kept")?.into_iter().next().context("the run has no process")?;
    for agent in agents(machine)? {
        agent.kill()?;
    }
    wait_for_agent(lab, machine)?;

    // Replaces the binary while the old one is still running, as a package upgrade does.
    let files = "$(find /usr/bin /usr/libexec -name tidegate -type f)";
    machine
        .run(&format!("for file in {files}; do cp $file $file.new && mv $file.new $file || exit; done"))?;
    let old = agents(machine)?;
    machine.run("systemctl restart tidegate-worker")?;
    ensure!(old.iter().all(|agent| !agent.is_alive()), "an agent with the old program is left");
    wait_for_agent(lab, machine)?;
    ensure!(run.is_alive(), "the run ended with its agent");
    lab.journal().release("kept")?;
    lab.client()?.run("tidegate run wait kept")?;
    ensure!(lab.journal().attempts("kept", 0)?.len() == 1, "the run was started again");
    Ok(())
}

fn agents(machine: &TestMachine) -> Result<Vec<MachineProcess>> {
    machine.processes("tidegate worker run")
}

/// Waits until the agent runs and the controllers hear it.
fn wait_for_agent(lab: &Lab, machine: &TestMachine) -> Result<()> {
    wait::until("the agent to run again", || Ok((!agents(machine)?.is_empty()).then_some(())))?;
    lab.wait_for_node(machine.name(), &["running"])
}

/// The link to the controller outlives the change, so the agent does not attach again.
pub(crate) fn a_new_address_is_reported(lab: &Lab, name: &str) -> Result<()> {
    let machine = lab.machines().get(name)?;
    let old = machine.address();
    let [a, b, c, _] = machine.address().octets();
    let new = format!("{a}.{b}.{c}.250");
    machine.run(&format!(
        "set -- $(ip -o -4 address | grep ' {old}/'); ip address del $4 dev $2; ip address add {new}/${{4#*/}} dev $2"
    ))?;
    let address = || Ok(lab.node(name)?["address"].clone());
    wait::until_value("the new address", address, |address| *address == new).map(drop)
}
