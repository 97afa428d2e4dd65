//! A Dockerfile gives here what it gives in podman, and its build can be cancelled.

mod soak;

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, Podman, TestCluster, TestRegistry, wait};

use super::{CONFIG, Setting, job};

const COMMAND: &str = "cat /made; echo $HOME $SAID";

/// A server for which `team/` on Docker Hub is in the registry.
fn server(setting: &Setting, more: &str) -> Result<TestCluster> {
    let address = setting.registry.address();
    let mirrors = format!("[mirrors]\n\"docker.io/team/\" = \"{address}/team/\"\n");
    let cluster = setting.node.server(&format!("{CONFIG}{more}{mirrors}"))?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    Ok(cluster)
}

/// Returns the file in which podman keeps its login.
fn log_in(podman: &Podman, registry: &TestRegistry) -> Result<String> {
    let file = podman.folder().join("logins.json").display().to_string();
    let (user, password) = TestRegistry::LOGIN.split_once(':').unwrap_or_default();
    podman.execute(&[
        "login",
        "--tls-verify=false",
        "--authfile",
        &file,
        "-u",
        user,
        "-p",
        password,
        registry.address(),
    ])?;
    Ok(file)
}

fn submit(cluster: &TestCluster, dockerfile: &str, options: &[&str]) -> Result<CommandResult> {
    cluster.home().write("image/Dockerfile", dockerfile)?;
    let file = cluster
        .home()
        .write("job.yml", format!("command: {COMMAND}\nenvironment: {{build: {{path: image}}}}\n"))?;
    cluster.tidegate([&["submit", &file.display().to_string()], options].concat())
}

#[test]
fn a_cancelled_build_leaves_no_running_step_or_container() -> Result<()> {
    let Some(setting) = Setting::new("a_cancelled_build_leaves_no_running_step_or_container")? else {
        return Ok(());
    };
    setting.publish("base")?;
    let cluster = server(&setting, "")?;
    let marker = format!("step-of-{}", setting.registry.address());
    submit(&cluster, &format!("FROM team/x:1\nRUN sleep 100; echo {marker}"), &["--name", "slow"])?
        .succeeded()?;
    let has_step = || -> Result<bool> {
        let mut lines = fs::read_dir("/proc")?
            .flatten()
            .filter_map(|process| fs::read(process.path().join("cmdline")).ok());
        Ok(lines.any(|line| String::from_utf8_lossy(&line).contains(&marker)))
    };
    wait::until("the step to start", || Ok(has_step()?.then_some(())))?;
    cluster.tidegate(["run", "cancel", "slow"])?.succeeded()?;
    wait::until("the step and its container to be gone", || {
        let containers = setting.node.execute(&["ps", "--all", "--external", "--quiet"])?;
        Ok((!has_step()? && containers.is_empty()).then_some(()))
    })
}

#[test]
fn a_failed_pull_is_retried_and_falls_back_to_the_nodes_credentials() -> Result<()> {
    let Some(setting) = Setting::new("a_failed_pull_is_retried_and_falls_back_to_the_nodes_credentials")?
    else {
        return Ok(());
    };
    let image = setting.publish("base")?;
    let folder = setting.node.folder();
    let logins = log_in(&setting.node, &setting.registry)?;
    let program = folder.join("flaky");
    let script = format!(
        "#!/bin/sh\nif [ $1 = pull ] && mkdir $0.failed 2>/dev/null; then echo 'Error: unexpected EOF' >&2; exit 125; fi\n\
         REGISTRY_AUTH_FILE=${{REGISTRY_AUTH_FILE:-{logins}}} exec podman \"$@\"\n"
    );
    fs::write(&program, script)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    let cluster = server(&setting, &format!("container_program = {program:?}\n"))?;

    // The registry password expires while the run is queued.
    cluster.tidegate(["drain"])?.succeeded()?;
    let file = cluster.job(&job(&image, "cat /marker", ""))?;
    cluster.tidegate(["submit", &file, "--name", "late"])?.succeeded()?;
    setting.registry.log_in(&cluster, "ada:expired")?;
    cluster.tidegate(["resume"])?.succeeded()?;
    let ran = cluster.tidegate(["submit", &file, "--name", "late", "--stream"])?.succeeded()?;
    ensure!(
        ["trying again", "trying the node's own", "]\nbase\n"].iter().all(|text| ran.stdout.contains(text)),
        "{ran}"
    );
    Ok(())
}
