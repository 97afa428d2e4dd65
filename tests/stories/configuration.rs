//! One configuration for all controllers: `tidegate config`, and what becomes of the keys of their files.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use tidegate_tests::{Replicas, TestCluster, TestHome, wait};

/// A key as one controller has it: its value, its source and that controller.
fn key(cluster: &Replicas, at: usize, key: &str) -> Result<Value> {
    let all: Value = cluster.caller(at).get("/config")?.json()?;
    let found = all["items"].as_array().context("items")?.iter().find(|item| item["key"] == key);
    Ok(found.map_or(Value::Null, |item| json!([item["value"], item["source"], item["controller"]])))
}

fn restart_with(cluster: &mut Replicas, at: usize, edit: impl FnOnce(String) -> String) -> Result<()> {
    let file = cluster.home().path().join(format!("controller-{at}.toml"));
    fs::write(&file, edit(fs::read_to_string(&file)?))?;
    cluster.stop(at)?;
    cluster.start_all()
}

#[test]
fn a_controller_that_joined_has_the_configuration_of_the_cluster() -> Result<()> {
    let mut cluster = Replicas::create(1)?;
    cluster.configure(
        "workers.lost_after = 20\nretention.days = 90\nenvironments.py = { venv = '/nonexistent' }\n\
         sizes = [{ name = 'Big', family = 'own', vcpu = 64, memory_mib = 1024 }]\n",
    )?;
    cluster.start_all()?;
    let joined = cluster.add(0, None)?;
    cluster.start_all()?;
    cluster.wait_for_voters(&[0, joined])?;
    cluster.tidegate(0, &["controller", "lead", "2"])?.succeeded()?;
    wait::until_value("c2 to lead", || cluster.leader(), |leader| leader.at == joined)?;
    assert_eq!(key(&cluster, joined, "workers.lost_after")?, json!([20, "file", 1]));
    assert_eq!(cluster.status(joined)?["environments"], json!(["py"]));
    cluster.caller(joined).apply_pool("big", &json!({"size": "Big", "max_instances": 0}))?;
    assert_eq!(cluster.caller(joined).get("/config")?.json::<Value>()?["differences"], json!([]));

    let output = cluster.tidegate(0, &["config", "set", "retention.days", "7"])?.succeeded()?.stdout;
    let difference = "the file of c1 has retention.days = 90, but the cluster uses 7";
    ensure!(output.contains("config set") && output.contains(difference), "{output}");
    assert_eq!(key(&cluster, 0, "retention.days")?, json!([7, "set", null]));

    // After a configuration file is edited, only the edited keys take effect.
    restart_with(&mut cluster, 0, |file| {
        file.replace("lost_after = 20", "lost_after = 30") + "outside = false\n"
    })?;
    let differ = "the files differ in outside: none in c2; one value in c1";
    let log = wait::until_value("the log", || Ok(cluster.log(0)), |log| log.contains(differ))?;
    ensure!(
        log.contains("workers.lost_after for the whole cluster, from 20 to 30") && log.contains(difference),
        "{log}"
    );
    assert_eq!(key(&cluster, joined, "workers.lost_after")?, json!([30, "file", 1]));
    let doctor = cluster.tidegate(0, &["doctor"])?.stdout;
    ensure!(doctor.contains(differ) && doctor.contains(difference), "{doctor}");

    cluster.tidegate(0, &["config", "unset", "retention.days"])?.succeeded()?;
    assert_eq!(key(&cluster, joined, "retention.days")?, json!([null, "default", null]));
    let audit = cluster.tidegate(0, &["audit"])?.succeeded()?.stdout;
    ensure!(audit.contains("retention.days=7") && audit.contains("config.unset"), "{audit}");
    cluster.finish()
}

#[test]
fn a_config_change_reaches_existing_nodes_and_invalid_values_are_refused() -> Result<()> {
    let home = TestHome::new()?;
    let file = home.write("server.toml", "retention.days = 90\n")?;
    let mut cluster = TestCluster::options().argument("--config").argument(&file).up()?;
    cluster
        .apply("{name: one, type: amlcompute, size: Standard_D2s_v3, min_instances: 1, max_instances: 1}")?;
    cluster.wait_for_nodes("one", 1)?;
    let job =
        cluster.job("command: echo \"in [$VIRTUAL_ENV]\"\nenvironment: azureml:mine\ncompute: one\n")?;
    let submit = |cluster: &TestCluster| cluster.tidegate(["submit", &job, "--stream"]);
    home.write("venv/bin/python", "")?;
    let venv = home.path().join("venv").display().to_string();
    submit(&cluster)?.ended_with(3)?;
    cluster
        .tidegate(["config", "set", "environments.mine", &format!("{{ venv = '{venv}' }}")])?
        .succeeded()?;
    ensure!(submit(&cluster)?.succeeded()?.stdout.contains(&venv));
    cluster.tidegate(["config", "unset", "environments.mine"])?.succeeded()?;
    submit(&cluster)?.ended_with(3)?;

    for (key, value, expected) in [
        ("workers.lost_after", "1", "from 3 to"),
        ("retention.days", "-1", "whole number"),
        ("retention.outputs_days", "91", "after 90 days"),
        ("preparation.conda", "yes", "true or false"),
        ("environments.x", "{ venv = 'relative' }", "absolute"),
        ("sizes.x", "{ vcpu = 2 }", "family"),
        ("webhooks.allow", "['*.example']", "stand in each controller's file"),
    ] {
        let output = cluster.tidegate(["config", "set", key, value])?.ended_with(3)?.stderr;
        ensure!(output.contains(expected), "{key}: {output}");
    }

    // An edit of the configuration file is already visible to the first request after a restart.
    fs::write(&file, "retention.days = 10\n")?;
    cluster.kill_controller()?;
    cluster.restart()?;
    assert_eq!(cluster.json(["config", "show", "retention.days"])?["items"][0]["value"], 10);
    Ok(())
}
