//! A Ray cluster for one run, on two machines.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidegate_tests::{
    lab::{Lab, LabPlan, POOL},
    python_tool,
};

/// Ray has a node on each instance, by its own start commands.
#[test]
fn a_ray_cluster_spans_two_machines() -> Result<()> {
    let test = "a_ray_cluster_spans_two_machines";
    let Some(ray) = python_tool(test, "ray")? else { return Ok(()) };
    let plan = LabPlan { controllers: &["c1"], workers: &["w1", "w2"], lost_after: 30, ..LabPlan::default() };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    install(&lab.machines().shared().join("ray"), &ray)?;
    let client = lab.client()?;
    let folder = client.disk().join("tmp/ray");
    fs::create_dir(&folder)?;
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/ray/nodes.py"), folder.join("nodes.py"))?;
    let job = json!({
        "command": "python3 nodes.py",
        "code": ".",
        "compute": format!("azureml:{POOL}"),
        "distribution": {"type": "ray"},
        "resources": {"instance_count": 2},
        "environment_variables": {
            "HOME": "/shared/ray", "PYTHONPATH": "/shared/ray/packages", "PATH": "/shared/ray/bin:/usr/bin:/bin",
        },
    });
    fs::write(folder.join("job.json"), job.to_string())?;
    client.run("tidegate submit /tmp/ray/job.json --name ray")?;
    client.run("tidegate run wait ray || { tidegate run show ray; tidegate run logs ray; false; }")?;
    let log = client.run("tidegate run logs ray")?;
    ensure!(log.contains("2 nodes, and a task on each\n"), "{log}");
    for machine in lab.machines().all() {
        let left = machine.processes("raylet")?;
        ensure!(left.is_empty(), "{} still runs {left:?}", machine.name());
    }
    lab.finish();
    Ok(())
}

/// Copies Ray to where all machines find it. They have Debian's own Python.
fn install(to: &Path, ray: &Path) -> Result<()> {
    let programs = to.join("bin");
    fs::create_dir_all(&programs)?;
    fs::write(programs.join("ray"), "#!/bin/sh\nexec /usr/bin/python3 -m ray.scripts.scripts \"$@\"\n")?;
    fs::set_permissions(programs.join("ray"), fs::Permissions::from_mode(0o755))?;
    // Without this file in its home directory, Ray queries the clouds' metadata services to detect where it is running.
    fs::write(to.join("ray_bootstrap_config.yaml"), "{}")?;
    let environment = ray.ancestors().nth(2).context("the program is in no environment")?;
    let line =
        format!("cp -r {}/lib/python3*/site-packages {}/packages", environment.display(), to.display());
    let copied = Command::new("sh").args(["-c", &line]).status()?;
    ensure!(copied.success(), "{line}: {copied}");
    Ok(())
}
