//! A folder of pools, environments and jobs is applied as a whole, or not at all.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::TestCluster;

use super::POOL;

#[test]
fn apply_validates_the_whole_folder_first_and_is_idempotent() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.map_environments(&["py"])?;
    let write = |name: &str, text: &str| cluster.home().write(&format!("lab/{name}"), text).map(drop);
    let folder = cluster.home().path().join("lab").display().to_string();
    let apply = || cluster.tidegate(["apply", "-R", &folder]);
    write("a.yml", "{name: test, command: 'true', compute: small, tidegate: {after: [train]}}")?;
    write(
        "b.yml",
        "{name: train, command: cat data, code: src, compute: small, environment: 'azureml:py:1'}",
    )?;
    write("src/data", "1")?;
    write("src/config.yml", "command: for the program")?;
    write("conda.yml", "dependencies: [python]")?;
    write("environment.yml", "{name: py, image: python, conda_file: conda.yml}")?;
    write("pool.yml", POOL)?;

    write("wrong.yml", "command: 'true'\ncomptue: small\n")?;
    assert!(apply()?.ended_with(2)?.stderr.contains("wrong.yml:2:1"));
    write("wrong.yml", "{command: 'true', compute: other}")?;
    assert!(apply()?.ended_with(3)?.stderr.contains("wrong.yml: "));
    write("wrong.yml", "{comand: 'true', compute: small}")?;
    assert!(apply()?.ended_with(2)?.stderr.contains("did you mean `command`"));
    write("wrong.yml", "rate: 0.1")?;
    let preview = cluster.json(["apply", &folder, "--dry-run"])?;
    assert_eq!(
        (&preview["items"][0]["result"], &preview["skipped"][0]["file"]),
        (&json!("created"), &json!(format!("{folder}/conda.yml")))
    );

    let first = apply()?.succeeded()?;
    assert_eq!(
        first.stdout,
        "pool small created\nenvironment py:1 created\nrun train submitted\nrun test submitted\n"
    );
    assert!(first.stderr.contains(&format!("skipped {folder}/conda.yml")), "{first}");
    cluster.tidegate(["run", "wait", "test"])?.succeeded()?;
    write("pool.yml", &POOL.replace("max_instances: 2", "max_instances: 1"))?;
    assert_eq!(
        apply()?.succeeded()?.stdout,
        "pool small changed\nenvironment py:1 unchanged\nrun train unchanged\nrun test unchanged\n"
    );

    write("pool.yml", POOL)?;
    write("src/data", "2")?;
    assert!(apply()?.ended_with(3)?.stderr.contains("b.yml: run train exists with another job"));
    assert_eq!(cluster.json(["pool", "show", "small"])?["max_instances"], 1, "nothing was changed");
    Ok(())
}

#[test]
fn apply_adds_versions_in_order_and_detects_a_job_whose_latest_version_moved() -> Result<()> {
    let cluster = TestCluster::up()?;
    let write = |name: &str, text: &str| cluster.home().write(&format!("lab/{name}"), text).map(drop);
    let folder = cluster.home().path().join("lab").display().to_string();
    cluster.map_environments(&["python"])?;
    let environment = |version: &str| format!("{{name: py, version: {version}, image: python}}");
    write("a.yml", &environment("1.10"))?;
    write("b.yml", &environment("1.9"))?;
    write("pool.yml", POOL)?;
    write("job.yml", "{name: train, command: 'true', compute: small, environment: 'azureml:py@latest'}")?;
    let preview = cluster.tidegate(["apply", &folder, "--dry-run"])?.succeeded()?;
    assert!(preview.stderr.contains("job.yml is checked only in part"), "{preview}");
    let applied = cluster.tidegate(["apply", &folder])?.succeeded()?;
    assert_eq!(
        applied.stdout,
        "pool small created\nenvironment py:1.9 created\nenvironment py:1.10 created\nrun train submitted\n"
    );
    write("c.yml", &environment("2"))?;
    let refused = cluster.tidegate(["apply", &folder])?.ended_with(3)?;
    assert!(refused.stderr.contains("an earlier version of its environment"), "{refused}");
    Ok(())
}

#[test]
fn apply_accepts_a_missing_asset_only_if_the_folder_defines_it() -> Result<()> {
    let cluster = TestCluster::up()?;
    let write = |name: &str, text: &str| cluster.home().write(&format!("lab/{name}"), text).map(drop);
    let folder = cluster.home().path().join("lab").display().to_string();
    write("rows.csv", "1")?;
    write("pool.yml", POOL)?;
    cluster.tidegate(["apply", &folder])?.succeeded()?;
    write("data.yml", "{name: a, type: uri_file, path: rows.csv}")?;
    write("component.yml", "{$schema: commandComponent.schema.json, name: a, command: ls}")?;
    write("endpoint.yml", "{$schema: managedOnlineEndpoint.schema.json, name: a}")?;
    let job = "{command: ls, inputs: {x: {type: uri_file, path: 'azureml:NAME:1'}}}";
    for file in [
        job,
        &format!("{{type: pipeline, jobs: {{a: {job}}}}}"),
        &format!("{{name: a, trigger: {{type: cron, expression: '0 0 29 2 *'}}, create_job: {job}}}"),
        "{type: pipeline, jobs: {a: {component: 'azureml:NAME:1'}}}",
        "{name: blue, endpoint_name: NAME, tidegate: {command: ls}}",
    ] {
        write("user.yml", &file.replace("NAME", "a"))?;
        cluster.tidegate(["apply", &folder, "--dry-run"])?.succeeded()?;
        write("user.yml", &file.replace("NAME", "absent"))?;
        let refused = cluster.tidegate(["apply", &folder])?.ended_with(3)?;
        assert!(refused.stderr.contains("nothing was changed"), "{refused}");
        assert_eq!(refused.stderr.matches("user.yml:").count(), 1, "{refused}");
    }
    Ok(())
}

#[test]
fn a_refused_apply_reports_that_batch_ai_secrets_were_already_stored() -> Result<()> {
    let cluster = TestCluster::up()?;
    let job = json!({"name": "train", "properties": {
        "nodeCount": 1,
        "stdOutErrPathPrefix": "$AZ_BATCHAI_MOUNT_ROOT/logs",
        "cluster": {"id": "absent"},
        "customToolkitSettings": {"commandLine": "true"},
        "secrets": [{"name": "KEY", "value": "open sesame"}],
    }});
    let file = cluster.home().write("job.json", job.to_string())?.display().to_string();
    let refused = cluster.tidegate(["apply", &file])?.ended_with(3)?;
    assert!(refused.stderr.contains("only the secrets and datastores above were stored"), "{refused}");
    assert!(!refused.stderr.contains("nothing was changed"), "{refused}");
    Ok(())
}
