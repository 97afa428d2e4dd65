//! A machine that joins a cluster, and is only a folder on this host.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{CommandResult, TestCluster, wait};

/// A machine with running agents. It leaves the cluster when it is dropped.
#[derive(Debug)]
pub struct FolderMachine {
    agents: Child,
    leave: Command,
}

impl FolderMachine {
    /// Joins the pool `lab`, and waits until runs can start.
    pub fn join(
        cluster: &TestCluster,
        name: &str,
        (cpus, gpus): (u32, u32),
        options: &[&str],
    ) -> Result<FolderMachine> {
        FolderMachine::join_with_models(cluster, name, cpus, &vec!["Test"; gpus as usize], options)
    }

    /// Joins like [`FolderMachine::join`], with one GPU for each of these models.
    pub fn join_with_models(
        cluster: &TestCluster,
        name: &str,
        cpus: u32,
        models: &[&str],
        options: &[&str],
    ) -> Result<FolderMachine> {
        let lines = models.iter().enumerate().map(|(index, model)| format!("echo 'GPU {index}: {model}'\n"));
        let listing = format!("#!/bin/sh\n[ \"$1\" = -L ] || exit 1\n{}", lines.collect::<String>());
        FolderMachine::join_with_driver(cluster, name, cpus, &listing, options)
    }

    /// Joins like [`FolderMachine::join`], with eight mock H100s. Files in the folder `NAME-bin` of the cluster's home
    /// break them, as the script describes.
    pub fn join_with_eight_gpus(cluster: &TestCluster, name: &str) -> Result<FolderMachine> {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../nodes/worker/src/gpus/mock_nvidia_smi.sh");
        let script = format!("#!/bin/sh\n{}", fs::read_to_string(file)?);
        FolderMachine::join_with_driver(cluster, name, 8, &script, &[])
    }

    fn join_with_driver(
        cluster: &TestCluster,
        name: &str,
        cpus: u32,
        script: &str,
        options: &[&str],
    ) -> Result<FolderMachine> {
        let program = cluster.home().write(&format!("{name}-bin/nvidia-smi"), script)?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        let path = format!("{}:{}", program.with_file_name("").display(), std::env::var("PATH")?);
        let worker = |action: &str| {
            let mut command = cluster.command();
            command
                .args(["worker", action, "--data", name])
                .env("PATH", &path)
                .env("MARKS", cluster.home().path());
            command
        };
        let token = cluster.json(["token", "create", "--for", "worker", "--pool", "lab"])?;
        let token = token["token"].as_str().context("no token")?;
        let size = ["--cpus", &cpus.to_string(), "--memory", &format!("{cpus}Gi")];
        CommandResult::run(worker("join").args([token, "--name", name]).args(size).args(options))?
            .succeeded()?;
        let machine =
            FolderMachine { agents: worker("run").stdout(Stdio::null()).spawn()?, leave: worker("leave") };
        wait_for_machine(cluster, name, "idle")?;
        Ok(machine)
    }
}

impl Drop for FolderMachine {
    fn drop(&mut self) {
        let left = CommandResult::run(&mut self.leave).and_then(CommandResult::succeeded);
        let ended = self.agents.kill().and_then(|()| self.agents.wait());
        assert!(std::thread::panicking() || (left.is_ok() && ended.is_ok()), "{left:?}, {ended:?}");
    }
}

/// Waits until the node of a machine is in this state, and returns it.
pub fn wait_for_machine(cluster: &TestCluster, name: &str, state: &str) -> Result<Value> {
    let node = || Ok(cluster.json(["node", "show", name])?["items"][0].clone());
    wait::until_value(&format!("{name} to be {state}"), node, |node| node["state"] == state)
}
