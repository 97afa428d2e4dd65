//! `tidegate run open`: the services of a run at a port of the client's machine.

mod clients;

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{TestCaller, TestCluster, reserve_port, wait};

/// Starts `run open`. Returns its process, a client for the address that it prints, and the path of the first page.
fn open(cluster: &TestCluster, service: &str) -> Result<(Child, TestCaller, String)> {
    let mut command = cluster.command();
    command.args(["run", "open", "web", service]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.take().context("its output is no pipe")?).read_line(&mut line)?;
    let Some((address, path)) = line.trim().trim_start_matches("http://").split_once('/') else {
        anyhow::bail!("{}", String::from_utf8_lossy(&child.wait_with_output()?.stderr));
    };
    Ok((child, TestCaller::new(address.parse()?, ""), format!("/{path}")))
}

fn start(cluster: &TestCluster, job: &str) -> Result<()> {
    cluster.tidegate(["submit", &cluster.job(job)?, "--name", "web"])?.succeeded()?;
    cluster.wait_for_state("web", "Running")
}

#[test]
fn a_port_of_a_run_is_open_to_its_owner_until_the_run_ends() -> Result<()> {
    let cluster = TestCluster::up()?;
    let port = reserve_port()?;
    let job = format!(
        "command: seq 500000 > long; python3 -m http.server --bind 127.0.0.1 {port}\n\
         services: {{files: {{type: custom, port: {port}}}, Studio: {{type: Studio}}}}\n"
    );
    start(&cluster, &job)?;
    ensure!(cluster.tidegate(["show", "web"])?.succeeded()?.stdout.contains("files; `tidegate run open web"));
    let (child, local, _) = open(&cluster, "files")?;
    let response = wait::until("the run to listen", || Ok(local.send("GET /long", b"").ok()))?;
    ensure!(response.body == (1..=500_000).map(|number| format!("{number}\n")).collect::<String>());

    let refusal = |service: &str, token: Option<&str>| -> Result<String> {
        let mut command = cluster.command();
        let output = command
            .args(["run", "open", "web", service])
            .envs(token.map(|token| ("TIDEGATE_TOKEN", token)))
            .output()?;
        ensure!(!output.status.success() && output.stdout.is_empty(), "{service} was opened");
        Ok(String::from_utf8(output.stderr)?)
    };
    assert!(refusal("flies", None)?.contains("give one of files, jupyter"));
    assert!(refusal("vscode", None)?.contains("tidegate ssh-config"));
    let other = cluster.tidegate(["user", "create", "ann", "--role", "contributor"])?.succeeded()?.stdout;
    assert!(refusal("files", Some(other.trim()))?.contains("admin"));

    cluster.tidegate(["cancel", "web"])?.succeeded()?;
    let stderr = String::from_utf8(child.wait_with_output()?.stderr)?;
    assert!(stderr.contains("ended"), "{stderr}");
    Ok(())
}
