//! What users are told before their run starts: what will not work as they expect, and why the run waits.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use anyhow::{Context, Result};
use serde_json::json;
use tidegate_tests::{CommandResult, TestCluster};

use crate::runs::{POOL, job};

const CONFIG: &str = "[environments]\nsklearn = { venv = \"/nonexistent\" }\n";

fn assert_stderr(result: &CommandResult, expected: &[&str]) {
    let missing: Vec<_> = expected.iter().filter(|part| !result.stderr.contains(**part)).collect();
    assert!(missing.is_empty(), "missing {missing:?} in {result}");
}

#[test]
fn submit_warns_about_surprising_job_settings() -> Result<()> {
    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(config.path(), CONFIG)?;
    let cluster = TestCluster::options().argument("--config").argument(config.path()).up()?;
    cluster.apply(POOL)?;

    // The job misspells the name of the environment by one letter.
    let misspelt = "command: echo ${{inputs.rate}}\ninputs: {rate: 1}\nenvironment: azureml:sklern@latest\ncompute: small\n";
    let file = cluster.job(misspelt)?;
    for how in ["--dry-run", "--wait", "--stream"] {
        let refused = cluster.tidegate(["submit", &file, how])?.ended_with(3)?;
        assert_stderr(&refused, &["no environment sklern", "did you mean `azureml:sklearn`"]);
    }
    let bare = cluster.job("command: echo bare\ntags: {lr: 0.2}\ncompute: small\n")?;
    let streamed = cluster.tidegate(["submit", &bare, "--stream", "--name", "bare"])?.succeeded()?;
    assert!(streamed.stdout == "bare\n" && !streamed.stderr.contains("environment"), "{streamed}");
    assert_eq!(cluster.run("bare")?["tags"]["lr"], "0.2");

    let typo = cluster.tidegate(["submit", &file, "--set", "inputs.rat=2"])?.ended_with(2)?;
    assert_stderr(&typo, &["inputs.rat", "existing inputs: rate"]);
    let script = cluster.home().write("train.py", "def main():\n    print({\"a\": 1})\nmain()\n")?;
    let refused = cluster.tidegate(["submit".into(), script.into_os_string()])?.ended_with(2)?;
    assert_stderr(&refused, &["this is a script, not a job file", "`command: python train.py`"]);
    let gpu = cluster.job("command: echo\ncompute: small\nresources: {gpus: 1}\n")?;
    let refused = cluster.tidegate(["submit", &gpu])?.ended_with(3)?;
    assert_stderr(&refused, &["the run needs 1 GPU; nodes of pool small have none"]);

    assert_eq!(cluster.caller()?.post("/drain", &json!({"force": false}))?.status, 202);
    assert_stderr(&cluster.tidegate(["submit", &bare])?.succeeded()?, &["draining"]);
    Ok(())
}

#[test]
fn a_waiting_client_prints_each_new_reason_for_the_wait() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let gang = cluster.job(&job("echo started", "resources: {instance_count: 3}\n"))?;
    let mut client = cluster
        .command()
        .args(["submit", &gang, "--stream", "--name", "gang"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(client.stderr.take().context("standard error is piped")?).lines();
    let mut next_reason = || -> Result<String> {
        let reason = lines.by_ref().map_while(Result::ok).find(|line| line.starts_with("gang waits: "));
        reason.context("the command has ended without a reason")
    };
    let first = next_reason()?;
    let family = cluster.json(["pool", "show", "small"])?["family"].as_str().unwrap_or_default().to_owned();
    cluster.tidegate(["quota", "set", &family, "2"])?.succeeded()?;
    cluster.tidegate(["pool", "apply", "--name", "small", "--set", "max_instances=3"])?.succeeded()?;
    let second = next_reason()?;
    assert!(first != second && second.contains("quota"), "{first}\n{second}");
    cluster.tidegate(["quota", "set", &family, "none"])?.succeeded()?;
    // Drains the rest of the output, so that the client can keep writing to its pipe.
    lines.by_ref().for_each(drop);
    let ended = client.wait_with_output()?;
    assert!(ended.status.success() && ended.stdout == b"started\n", "{ended:?}");
    Ok(())
}
