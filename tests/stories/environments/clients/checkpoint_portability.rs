//! One training in a virtual environment, in a container and on the host.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_tests::{Podman, TestCluster, python_tool, wait};

const IMAGE: &str = "localhost/python:3";

/// Submits the example's training. A run in stages trains 20 more epochs in each attempt, and then waits to be stopped.
fn submit(cluster: &TestCluster, name: &str, in_stages: bool) -> Result<()> {
    let command = if in_stages {
        "echo in ${VIRTUAL_ENV:+venv}$(cat /marker 2>/dev/null).; \
             python3 train.py --epochs $((20 * TIDEGATE_ATTEMPT)); [ $TIDEGATE_ATTEMPT = 3 ] || sleep 1000"
    } else {
        "python3 train.py --epochs 60"
    };
    let code = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/checkpoint");
    let job = json!({"command": command, "code": code, "environment": {"image": IMAGE}});
    cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name])?.succeeded().map(drop)
}

fn model(cluster: &TestCluster, name: &str) -> Result<String> {
    assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
    let to = cluster.home().path().join(name);
    cluster.tidegate(["run", "download", name, "--path", &to.display().to_string()])?.succeeded()?;
    Ok(fs::read_to_string(to.join("outputs/model.json"))?)
}

#[test]
fn training_resumes_from_its_checkpoint_in_another_kind_of_environment() -> Result<()> {
    let test = "training_resumes_from_its_checkpoint_in_another_kind_of_environment";
    let Some(podman) = Podman::new(test)? else { return Ok(()) };
    let Some(uv) = python_tool(test, "uv")? else { return Ok(()) };
    podman.make_python_image(IMAGE, &uv.with_file_name("python"))?;
    let kinds = [
        (format!("workers.uv = {uv:?}\nenvironments.{IMAGE:?}.packages = []\n"), "built by uv", "in venv."),
        (String::new(), "localhost/python:3@sha256:", "in python."),
        (format!("environments.{IMAGE:?}.venv = '/usr'\n"), ": /usr", "in venv."),
    ];
    let mut cluster = podman.server(&format!("outside = false\n{}", kinds[0].0))?.up()?;
    submit(&cluster, "stages", true)?;
    let mut models = Vec::new();
    for (stage, (config, shown, place)) in kinds.iter().enumerate() {
        if stage > 0 {
            // Nodes keep the settings with which they were created, so all nodes are removed before the settings
            // change.
            cluster.tidegate(["drain"])?.succeeded()?;
            cluster.wait_for_nodes("default", 1)?;
            let drill = [
                "drill",
                "evict",
                "--pool",
                "default",
                "--rate",
                "100%/s",
                "--max-time",
                "20s",
                "--at-most",
                "1",
            ];
            cluster.tidegate(drill)?.succeeded()?;
            cluster.wait_for_nodes("default", 0)?;
            cluster.stop()?;
            podman.server(&format!("outside = false\n{config}"))?;
            cluster.restart()?;
        }
        let log = wait::until("the epochs of this stage", || {
            let log = cluster.tidegate(["run", "logs", "stages", "--attempt", &(stage + 1).to_string()])?;
            Ok(log.stdout.ends_with("done\n").then_some(log.stdout))
        })?;
        let begin = if stage == 0 {
            "starting from the beginning".to_owned()
        } else {
            format!("resuming after epoch {}", 20 * stage)
        };
        ensure!(log.contains(&format!("{place}\n{begin}\n")), "{log}");
        let whole = format!("whole-{stage}");
        submit(&cluster, &whole, false)?;
        models.push(model(&cluster, &whole)?);
        let environment = cluster.run(&whole)?["attempts"][0]["environment"].to_string();
        ensure!(environment.contains(shown), "{environment}");
    }
    models.push(model(&cluster, "stages")?);
    ensure!(models.iter().all(|model| *model == models[0]), "{models:?}");
    Ok(())
}

#[test]
fn a_directory_of_the_project_is_the_checkpoint_directory_in_a_container() -> Result<()> {
    let test = "a_directory_of_the_project_is_the_checkpoint_directory_in_a_container";
    let Some(podman) = Podman::new(test)? else { return Ok(()) };
    podman.make_image("localhost/plain:1", "plain")?;
    let cluster = podman.server("outside = false\n")?.up()?;
    let command = "if [ -e saved/place ]; then [ $(cat saved/place) = $(pwd -P) ] && cat /marker; exit; fi; \
                   mkdir draft && pwd -P > draft/place && busybox rmdir saved && busybox mv draft saved; exit 1";
    let keys = json!({"checkpoint_dir": "saved", "retries": 1});
    let job = json!({"command": command, "environment": {"image": "localhost/plain:1"}, "tidegate": keys});
    let ran = cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--stream"])?.succeeded()?;
    assert_eq!(ran.stdout.lines().last(), Some("plain"));
    Ok(())
}
