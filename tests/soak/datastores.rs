//! Datastores on Azurite, and on the NFS server of a User-Mode Linux guest.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    CommandResult, TestCluster, TestHome, has_programs, reserve_port, stores::StoreServer, tidegate_binary,
    tool_in,
};

/// Any text in base64.
const KEY: &str = "a2V5IG9mIHRoZSB0ZXN0";

#[test]
fn an_azurite_container_supports_all_data_modes() -> Result<()> {
    const TEST: &str = "an_azurite_container_supports_all_data_modes";
    let Some(azurite) = tool_in("azurite", TEST, "azurite-blob")? else { return Ok(()) };
    let home = TestHome::new()?;
    let port = reserve_port()?;
    let mut command = Command::new(azurite);
    command.args([
        "--inMemoryPersistence",
        "--silent",
        "--disableTelemetry",
        "--skipApiVersionCheck",
        "--blobHost=127.0.0.1",
    ]);
    command.arg(format!("--blobPort={port}")).env("AZURITE_ACCOUNTS", format!("lab:{KEY}"));
    let _server = StoreServer::start(&mut command, port, tempfile::tempdir()?)?;
    let endpoint = format!("http://127.0.0.1:{port}/lab");
    let rclone = |args: &[&str]| {
        let mut command = Command::new("rclone");
        command.args([
            "--config=",
            "--azureblob-account=lab",
            "--azureblob-key",
            KEY,
            "--azureblob-endpoint",
            &endpoint,
        ]);
        Ok::<_, anyhow::Error>(CommandResult::run(command.args(args))?.succeeded()?.stdout)
    };
    rclone(&["copy", &home.write("a", "first\n")?.display().to_string(), ":azureblob:box/set"])?;
    let config = home.write("server.toml", "[[datastores.allow]]\nhosts = ['127.0.0.1']")?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    for (name, key) in [("blobs", KEY), ("wrong", "d3Jvbmc=")] {
        cluster.apply_datastore(&format!(
            "{{name: {name}, type: azure_blob, account_name: lab, container_name: box, endpoint: '{endpoint}', credentials: {{account_key: '{key}'}}}}"
        ))?;
    }
    let run = |name: &str, from: &str, modes: [&str; 2]| {
        let job = cluster.job(&format!(
            "command: cp ${{{{inputs.set}}}}/a ${{{{outputs.out}}}}\n\
             inputs: {{set: {{path: 'azureml://datastores/{from}', mode: {}}}}}\n\
             outputs: {{out: {{path: 'azureml://datastores/blobs/paths/{name}', mode: {}}}}}",
            modes[0], modes[1]
        ))?;
        cluster.tidegate(["submit", &job, "--name", name, "--stream"])
    };
    for (name, modes) in [("mounted", ["ro_mount", "rw_mount"]), ("copied", ["download", "upload"])] {
        run(name, "blobs/paths/set", modes)?.succeeded()?;
        assert_eq!(rclone(&["cat", &format!(":azureblob:box/{name}")])?, "first\n");
    }
    for (name, from, expected) in
        [("typo", "blobs/paths/sett", "nothing is there"), ("key", "wrong/paths/set", "refuses the key")]
    {
        let failed = run(name, from, ["ro_mount", "upload"])?.ended_with(1)?;
        ensure!(failed.stderr.contains(expected), "{failed}");
    }
    Ok(())
}

#[test]
fn nfs_supports_all_data_modes_and_a_dead_server_blocks_no_other_run() -> Result<()> {
    const TEST: &str = "nfs_supports_all_data_modes_and_a_dead_server_blocks_no_other_run";
    let Some(exportfs) = tool_in("nfs", TEST, "exportfs")? else { return Ok(()) };
    if !has_programs(TEST, &["linux.uml"], "user-mode-linux")? {
        return Ok(());
    }
    let home = TestHome::new()?;
    let init = home.write("init", include_str!("datastores/nfs.sh"))?;
    fs::set_permissions(&init, fs::Permissions::from_mode(0o755))?;
    let tools = exportfs.ancestors().nth(2).context("the tools have no directory")?;
    let program = tidegate_binary()?;
    let mut guest = Command::new("timeout");
    guest.args([
        "--signal=KILL",
        "600",
        "setsid",
        "--wait",
        "linux.uml",
        "mem=1G",
        "root=/dev/root",
        "rootfstype=hostfs",
        "rootflags=/",
        "ro",
    ]);
    guest.args(["con=null", "con0=null,fd:1", "quiet", "panic=1"]);
    for (name, path) in [("init", &*init), ("uml_dir", home.path()), ("TOOLS", tools), ("PROGRAM", &program)]
    {
        guest.arg(format!("{name}={}", path.display()));
    }
    let output = String::from_utf8_lossy(&guest.output()?.stdout).into_owned();
    ensure!(output.lines().any(|line| line.trim() == "all is well"), "{output}");
    Ok(())
}
