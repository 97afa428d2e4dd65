//! Environments that are registered once and named by jobs, and the files that jobs name.

use std::fs;

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::TestCluster;

use crate::runs::POOL;

/// The packages of a run's environment, as its job holds them.
fn packages(cluster: &TestCluster, run: &str) -> Result<Value> {
    let environment = cluster.run(run)?["job"]["environment"].take();
    Ok(environment["conda_file"]["dependencies"][2]["pip"].clone())
}

#[test]
fn a_registered_environment_is_immutable_and_usable_by_name() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    cluster.map_environments(&["train"])?;
    let list = cluster.home().write("requirements.txt", "numpy==2.1.0\n")?;
    let apply = || {
        cluster.tidegate([
            "environment".as_ref(),
            "apply".as_ref(),
            list.as_os_str(),
            "--name=train".as_ref(),
        ])
    };
    assert_eq!(apply()?.succeeded()?.stdout, "train:1\n");
    assert_eq!(apply()?.succeeded()?.stdout, "train:1\n", "the file is the same");

    let job = cluster.job("command: 'true'\ncompute: small\nenvironment: azureml:train\n")?;
    cluster.tidegate(["submit", &job, "--name", "first", "--wait"])?.succeeded()?;
    fs::write(&list, "numpy==2.2.0\n")?;
    assert_eq!(apply()?.succeeded()?.stdout, "train:2\n", "another file is another version");
    cluster.tidegate(["submit", &job, "--name", "second", "--wait"])?.succeeded()?;
    cluster.tidegate(["submit", &job, "--name", "first", "--wait"])?.succeeded()?;
    assert_eq!(packages(&cluster, "first")?, json!(["numpy==2.1.0"]));
    assert_eq!(packages(&cluster, "second")?, json!(["numpy==2.2.0"]));

    let refused = cluster.tidegate([
        "environment".as_ref(),
        "apply".as_ref(),
        list.as_os_str(),
        "--name=train".as_ref(),
        "--version=1".as_ref(),
    ])?;
    assert!(refused.ended_with(3)?.stderr.contains("a version never changes"));
    let shown = cluster.tidegate(["environment", "show", "train:1"])?.succeeded()?;
    assert!(shown.stdout.contains("numpy==2.1.0"), "{shown}");
    cluster.tidegate(["environment", "delete", "train:1"])?.succeeded()?;
    let listed = cluster.json(["environment", "list"])?;
    let versions: Vec<&Value> =
        listed["items"].as_array().into_iter().flatten().map(|one| &one["version"]).collect();
    assert_eq!(versions, ["2"]);
    Ok(())
}

#[test]
fn a_job_embeds_the_files_that_its_environment_references() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    cluster.map_environments(&["conda:sk"])?;
    let home = cluster.home();
    home.write("image/Dockerfile", "FROM scratch\n")?;
    home.write("conda.yml", "name: sk\ndependencies: [python=3.12, pip, {pip: [-r list.txt]}]\n")?;
    let list = home.write("list.txt", "rich\n")?;
    let text =
        "command: 'true'\ncompute: small\nenvironment: {build: {path: image}, conda_file: conda.yml}\n";
    let job = home.write("job.yml", text)?.display().to_string();
    for (name, package) in [("one", "rich"), ("two", "idna")] {
        fs::write(&list, format!("{package}\n"))?;
        cluster.tidegate(["submit", &job, "--name", name, "--wait"])?.succeeded()?;
        assert_eq!(packages(&cluster, name)?, json!([package]));
    }
    let build = cluster.run("one")?["job"]["environment"]["build"]["path"].take();
    assert!(build.as_str().is_some_and(|path| path.starts_with("tree:sha256-")), "{build}");
    Ok(())
}

#[test]
fn a_local_run_gets_its_packages_or_is_refused_with_a_remedy() -> Result<()> {
    let tools = tempfile::tempdir()?;
    let config = tools.path().join("server.toml");
    let uv = tools.path().join("uv");
    fs::write(
        &config,
        "workers.uv = './uv'\npreparation = {conda_program = './none', container_program = './none'}",
    )?;
    let cluster = TestCluster::options().argument("--config").argument(&config).up()?;
    let list = cluster.home().write("list.txt", "idna\n")?.display().to_string();
    let conda = cluster.home().write("conda.yml", "dependencies: [r-base]")?.display().to_string();
    let job = cluster.job("command: 'true'")?;
    let submit = |environment: &str| {
        cluster.tidegate(["submit", &job, "--name=typed", "--wait", "--environment", environment])
    };
    let refuses = |environment: &str, remedy: &str| {
        let refused = submit(environment)?.ended_with(3)?;
        anyhow::ensure!(refused.stderr.contains(remedy), "{refused}");
        Ok(())
    };
    let missing = cluster.job("command: python3 -c 'import not_installed'")?;
    let failed = cluster.tidegate(["submit", &missing, "--stream"])?.ended_with(1)?;
    assert!(failed.stderr.contains("--environment requirements.txt"), "{failed}");
    refuses(&conda, "needs micromamba, mamba or conda, which the server's machine lacks")?;
    refuses("library/python:3", "needs podman or docker")?;
    refuses("azureml:AzureML-sklearn-1.5@latest", "needs uv or micromamba")?;
    refuses("azureml:AzureML-sklearn-0.24@latest", "no environment")?;

    fs::write(&uv, "#!/bin/sh\necho the mock was asked; exit 1\n")?;
    fs::set_permissions(&uv, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let built = submit(&list)?.ended_with(1)?;
    assert!(built.to_string().contains("the mock was asked") && !built.stderr.contains("warning"), "{built}");
    assert_eq!(packages(&cluster, "typed")?, json!(["idna"]));

    cluster.tidegate(["config", "set", "preparation.conda", "false"])?.succeeded()?;
    let from_file = cluster.job(&format!("command: 'true'\nenvironment: file:{list}"))?;
    let refused = cluster.tidegate(["submit", &from_file])?.ended_with(3)?;
    assert!(refused.stderr.contains("tidegate config set preparation.conda true"), "{refused}");
    cluster.tidegate(["submit", &from_file, "--wait", "--environment", "host"])?.succeeded().map(drop)
}
