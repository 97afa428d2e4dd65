//! Machines of tests share only their network and one folder, and keep their disk when they lose power.

use anyhow::Result;
use tidegate_tests::{
    hosts::{MachineProcess, TestMachine, TestMachines},
    wait,
};

/// The process `sleep 1000`, and not a shell that is about to start it.
fn asleep(machine: &TestMachine) -> Result<Option<MachineProcess>> {
    Ok(machine.processes("sleep 1000")?.into_iter().find(|process| process.command == "sleep 1000"))
}

#[test]
fn machines_see_only_their_own_files_and_processes() -> Result<()> {
    let test = "machines_see_only_their_own_files_and_processes";
    let Some(machines) = TestMachines::empty(test, &["a", "b"])? else { return Ok(()) };
    let a = machines.get("a")?;
    let b = machines.get("b")?;
    assert_eq!(a.run("hostname; cat /etc/hostname")?, "a\na\n");
    assert_ne!(a.run("cat /etc/machine-id")?, b.run("cat /etc/machine-id")?);

    a.run("for folder in /root /tmp /var/lib /usr/lib /etc /dev/shm /run; do touch $folder/from-a; done")?;
    let found = b.run("find /root /tmp /var/lib /usr/lib /etc /dev/shm /run -maxdepth 1 -name from-a")?;
    assert_eq!(found, "");
    assert_eq!(
        b.run("ls /home /root /tmp")?,
        "/home:\n\n/root:\n\n/tmp:\n",
        "this machine's data is not there"
    );
    a.run("echo both > /shared/note")?;
    assert_eq!(b.run("cat /shared/note")?, "both\n");

    a.spawn("exec -a mine sleep 1000")?;
    wait::until("the process to start", || Ok((!a.processes("mine")?.is_empty()).then_some(())))?;
    assert_eq!(b.output("pgrep --full '^mine'")?.stdout, b"");
    // The machine must see the cgroup hierarchy, because agents need it.
    assert!(!a.run("ls /sys/fs/cgroup")?.is_empty());
    machines.finish();
    Ok(())
}

#[test]
fn a_machine_that_loses_power_keeps_its_disk_and_nothing_else() -> Result<()> {
    let test = "a_machine_that_loses_power_keeps_its_disk_and_nothing_else";
    let Some(machines) = TestMachines::empty(test, &["a"])? else { return Ok(()) };
    let machine = machines.get("a")?;
    let boot = "cat /proc/sys/kernel/random/boot_id";
    let first = machine.run(boot)?;
    machine.run(
        "echo kept | tee /root/note /etc/note /usr/note /run/note; (setsid sleep 1000 >/dev/null 2>&1 &)",
    )?;
    let sleeping = wait::until("a process", || asleep(machine))?;

    machine.lose_power()?;
    assert!(!sleeping.is_alive());
    assert!(machine.run("true").is_err(), "the machine is off");
    machine.boot()?;
    assert_eq!(machine.run("cat /root/note /etc/note /usr/note")?, "kept\nkept\nkept\n");
    assert!(machine.run("cat /run/note").is_err());
    assert_ne!(machine.run(boot)?, first);
    machines.finish();
    Ok(())
}

#[test]
fn service_units_restart_on_failure_and_stop_on_request() -> Result<()> {
    let test = "service_units_restart_on_failure_and_stop_on_request";
    let Some(machines) = TestMachines::empty(test, &["a"])? else { return Ok(()) };
    let machine = machines.get("a")?;
    let unit = "[Service]\nUser=nobody\nExecStart=/bin/sh -c 'id -un; exec sleep 1000'\nRestart=on-failure\n";
    machine.run(&format!(
        "mkdir -p /etc/systemd/system; printf '%s' \"{unit}\" > /etc/systemd/system/nap.service"
    ))?;
    machine.run("systemctl enable --now nap")?;
    let first = wait::until("the unit's command", || asleep(machine))?;
    first.kill()?;
    wait::until("the unit's command to start again", || asleep(machine))?;
    machine.lose_power()?;
    machine.boot()?;
    wait::until("the unit's command after a boot", || asleep(machine))?;
    machine.run("systemctl stop nap && ! systemctl is-active nap")?;
    assert!(asleep(machine)?.is_none());
    assert_eq!(machine.run("cat /var/log/nap.log")?.matches("nobody\n").count(), 3);
    machines.finish();
    Ok(())
}

#[test]
fn a_disconnected_machine_is_reachable_after_reconnecting() -> Result<()> {
    let test = "a_disconnected_machine_is_reachable_after_reconnecting";
    let Some(machines) = TestMachines::empty(test, &["a", "b"])? else { return Ok(()) };
    let a = machines.get("a")?;
    let b = machines.get("b")?;
    b.spawn("python3 -m http.server 8080")?;
    let reach = format!("bash -c 'exec 3<>/dev/tcp/{}/8080'", b.address());
    wait::until("the server", || a.run(&reach).map(Some))?;
    machines.cut_off("b")?;
    assert!(a.run(&format!("timeout 0.2 {reach}")).is_err());
    machines.reconnect("b")?;
    wait::until("the server after the cut", || a.run(&reach).map(Some))?;
    machines.finish();
    Ok(())
}
