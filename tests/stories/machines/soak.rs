//! Controllers that one command each has installed, and a laptop that was told only of the first.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_tests::{
    hosts::{TestMachine, TestMachines},
    wait,
};

/// Runs a command line that must end with this exit code and say all of `parts`. Returns what it has said.
fn expect_output(machine: &TestMachine, line: &str, code: i32, parts: &[&str]) -> Result<String> {
    let ended = machine.output(&format!("exec 2>&1; {line}"))?;
    let output = String::from_utf8(ended.stdout)?;
    let is_right = ended.status.code() == Some(code) && parts.iter().all(|part| output.contains(part));
    ensure!(is_right, "`{line}` on {}: {}, without {parts:?}?\n{output}", machine.name(), ended.status);
    Ok(output)
}

fn wait_for_voters(client: &TestMachine, wanted: &[u64]) -> Result<()> {
    let voters = || {
        let all: Value = client.tidegate("controller list")?;
        let all = all["items"].as_array().context("no list")?.iter();
        Ok(all
            .map(|member| member["id"].as_u64().filter(|_| member["role"] == "voter"))
            .collect::<Option<Vec<u64>>>())
    };
    wait::until_value("the voters", voters, |voters| voters.as_deref() == Some(wanted)).map(drop)
}

#[test]
fn controllers_are_installed_found_by_clients_and_replaced_by_one_command() -> Result<()> {
    let test = "controllers_are_installed_found_by_clients_and_replaced_by_one_command";
    let Some(machines) = TestMachines::start_installed(test, &["a", "b", "c", "laptop"])? else {
        return Ok(());
    };
    let [a, b, c, laptop] = machines.all() else { panic!("four machines") };
    let install = "tidegate controller install";
    a.run("userdel --remove tidegate; rm /usr/lib/systemd/system/tidegate*.service")?;
    expect_output(a, &format!("setpriv --reuid nobody {install}"), 2, &["`sudo`"])?;
    expect_output(
        laptop,
        &format!("rm -r /run/systemd; {install}"),
        2,
        &["systemd does not run", "tidegate up"],
    )?;
    a.run("ip address add 10.78.0.1/24 dev eth0")?;
    expect_output(a, install, 2, &["--listen 10.77.0.1:8771 or --listen 10.78.0.1:8771"])?;
    expect_output(a, &format!("{install} --listen 10.79.0.1:8771"), 2, &["cannot listen at 10.79.0.1"])?;
    let first: Value = a.tidegate("controller install --listen 10.77.0.1:8771")?;
    let process = a.run("cat /var/lib/tidegate/controller/lock")?;
    let lines: Value = a.tidegate("controller install")?;
    ensure!(lines["login"] == first["login"] && a.run("cat /var/lib/tidegate/controller/lock")? == process);
    expect_output(a, &format!("{install} --cluster other"), 2, &["belongs to cluster tidegate"])?;
    expect_output(a, "grep -c ^tidegate: /etc/subuid /etc/subgid", 0, &["subuid:1", "subgid:1"])?;

    let line = |name: &str| lines[name].as_str().context("a line is missing");
    laptop.run(line("login")?)?;
    expect_output(b, line("controller")?, 0, &["controller c2", "with two controllers"])?;
    expect_output(b, line("controller")?, 0, &["controller c2"])?;
    expect_output(laptop, "tidegate status", 0, &["with two controllers"])?;
    expect_output(c, line("controller")?, 0, &["controller c3"])?;
    wait_for_voters(laptop, &[1, 2, 3])?;

    machines.cut_off("a")?;
    a.lose_power()?;
    // `doctor` may exit with 0 or 1: the lost controller is a warning at first, and a failure once its connections have
    // timed out.
    expect_output(laptop, "tidegate doctor || [ $? = 1 ]", 0, &["c1 ", "at https://10.77.0.1:8770"])?;
    expect_output(
        laptop,
        "cat /root/.config/tidegate/contexts/*.servers",
        0,
        &[r#""answered":"https://10.77.0.2:8770""#],
    )?;
    b.run("systemctl stop tidegate-controller")?;
    expect_output(
        laptop,
        "tidegate status",
        4,
        &["no majority", "c1 (10.77.0.1:8771), c2 (10.77.0.2:8771)"],
    )?;
    b.run("systemctl start tidegate-controller")?;

    std::fs::write(a.disk().join("var/lib/tidegate/controller/member.toml"), "damaged")?;
    a.boot()?;
    wait::until("its unit to fail", || a.run("grep member.toml /var/log/tidegate-controller.log").map(Some))?;
    machines.reconnect("a")?;
    expect_output(laptop, "tidegate token create --for controller --replaces 9", 2, &["has no c9"])?;
    let replace = laptop.run("tidegate token create --for controller --replaces c1")?;
    expect_output(b, &replace.replace("--replaces 1", "--replaces 2"), 2, &["c2 runs here"])?;
    expect_output(a, &replace, 0, &["controller c4", "replaced-", "c1 is "])?;
    wait_for_voters(laptop, &[2, 3, 4])?;
    machines.finish();
    Ok(())
}
