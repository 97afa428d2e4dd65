//! Open MPI 5 and MPICH from conda-forge. The stories use the Open MPI of the system.

use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{
    has_programs,
    lab::{Lab, LabPlan, POOL},
};

/// Installs a package for all machines, and returns the variables with which a job uses it.
fn install(lab: &Lab, name: &str, version: &str) -> Result<Value> {
    let prefix = format!("/shared/{name}");
    let made = Command::new("micromamba")
        .args([
            "create",
            "--yes",
            "--quiet",
            "--channel",
            "conda-forge",
            "--relocate-prefix",
            &prefix,
            "--prefix",
        ])
        .arg(lab.machines().shared().join(name))
        .arg(format!("{name}{version}"))
        .output()?;
    ensure!(made.status.success(), "{name}: {}", String::from_utf8_lossy(&made.stderr));
    Ok(json!({"PATH": format!("{prefix}/bin:/usr/bin:/bin"), "LD_LIBRARY_PATH": format!("{prefix}/lib")}))
}

#[test]
fn ranks_of_open_mpi_5_exchange_messages_and_mpich_is_refused_with_advice() -> Result<()> {
    let test = "ranks_of_open_mpi_5_exchange_messages_and_mpich_is_refused_with_advice";
    if !has_programs(test, &["micromamba"], "and micromamba")? {
        return Ok(());
    }
    let plan = LabPlan { controllers: &["c1"], workers: &["w1", "w2"], lost_after: 30, ..LabPlan::default() };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    let version = lab.check_mpi(&install(&lab, "openmpi", "=5")?)?;
    ensure!(version == "5", "the ranks have used Open MPI {version}");

    let job = json!({
        "command": "true", "compute": format!("azureml:{POOL}"), "distribution": {"type": "mpi"},
        "resources": {"instance_count": 2}, "environment_variables": install(&lab, "mpich", "")?,
    });
    let output = lab.client()?.run(&format!(
        "echo '{job}' > /tmp/mpich.json
         ! tidegate submit /tmp/mpich.json --name mpich --wait && tidegate run logs mpich 2>&1"
    ))?;
    ensure!(output.contains("/shared/mpich/bin/mpirun is not that of Open MPI"), "{output}");
    lab.finish();
    Ok(())
}
