//! A machine that has joined builds what it has the tools for, with no setting, and gets no other run.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::{Result, ensure};
use tidegate_tests::{FolderMachine, TestCluster};

#[test]
fn a_run_goes_only_to_a_machine_that_can_build_its_environment() -> Result<()> {
    if Command::new("uv").arg("--version").output().is_ok() {
        let test = "a_run_goes_only_to_a_machine_that_can_build_its_environment";
        tidegate_skip::report_skipped(test, "every machine would find the uv of this host");
        return Ok(());
    }
    let cluster = TestCluster::up()?;
    let project = "[project]\nname = 'p'\nversion = '1'\n[dependency-groups]\ndev = ['six']\n";
    cluster.home().write("pyproject.toml", project)?;
    let job = cluster.job("command: echo started")?;
    let submit =
        || cluster.tidegate(["submit", &job, "--pool=lab", "--name=built", "--environment=pyproject.toml"]);

    let _bare = FolderMachine::join(&cluster, "bare", (2, 0), &[])?;
    let refused = submit()?.ended_with(3)?;
    ensure!(refused.stderr.contains("needs uv, and no machine of pool lab"), "{refused}");

    let uv = cluster
        .home()
        .write("equipped-bin/uv", "#!/bin/sh\ncase $1 in sync) echo the mock was asked; exit 1;; esac\n")?;
    fs::set_permissions(uv, fs::Permissions::from_mode(0o755))?;
    let _equipped = FolderMachine::join(&cluster, "equipped", (2, 0), &[])?;
    cluster.tidegate(["node", "drain", "equipped"])?.succeeded()?;
    submit()?.succeeded()?;
    let explained = cluster.tidegate(["run", "explain", "built"])?.succeeded()?;
    ensure!(explained.stdout.contains("install uv on bare"), "{explained}");

    cluster.tidegate(["node", "resume", "equipped"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("built")?, "Failed");
    let log = cluster.tidegate(["run", "logs", "built"])?.succeeded()?.stdout;
    ensure!(log.contains("the mock was asked") && !log.contains("started"), "{log}");
    Ok(())
}
