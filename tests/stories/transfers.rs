//! Nodes fetch, mount and send the data of runs: with folders, SeaweedFS, an SFTP server and a web server.

mod clients;
mod folders;
mod reuse;

use std::fs;

use anyhow::{Result, ensure};
use tidegate_tests::{ServerOptions, TestCluster, TestHome, wait};

/// A cluster with two nodes that may reach loopback addresses, and the folder `allowed` of `home`.
struct DataLab {
    cluster: TestCluster,
    home: TestHome,
}

impl DataLab {
    /// `HOME` in `config` stands for the lab's folder.
    fn up(options: ServerOptions, config: &str) -> Result<Self> {
        let home = TestHome::new()?;
        fs::create_dir(home.path().join("allowed"))?;
        let config =
            format!("{config}\n[[datastores.allow]]\nhosts = ['127.0.0.1']\nfolders = ['HOME/allowed']\n");
        let file = home.write("server.toml", config.replace("HOME", &home.path().display().to_string()))?;
        let cluster = options.argument("--config").argument(file).up()?;
        cluster.apply(
            "{name: two, type: amlcompute, size: Standard_D2s_v3, min_instances: 2, max_instances: 2}",
        )?;
        Ok(Self { cluster, home })
    }

    /// In the command, `<in>` and `<out>` stand for the input and the output of these names.
    fn submit(&self, name: &str, command: &str, more: &str) -> Result<()> {
        let command = command.replace("<in>", "${{inputs.in}}").replace("<out>", "${{outputs.out}}");
        let command = serde_json::to_string(&format!(
            "set -e; {}",
            command.replace("HOME", &self.home.path().display().to_string())
        ))?;
        let pool = if more.contains("compute:") { "" } else { "compute: two" };
        let job = self.cluster.job(&format!("command: {command}\n{pool}\n{more}\n"))?;
        self.cluster.tidegate(["submit", &job, "--name", name])?.succeeded().map(drop)
    }

    /// The run's state and log.
    fn describe_run(&self, name: &str) -> Result<String> {
        Ok(format!("{}\n{}", self.cluster.run(name)?, self.cluster.tidegate(["run", "logs", name])?))
    }

    /// Waits for the run's end, and checks it and what the run tells.
    fn expect(&self, name: &str, end: &str, expected: &[&str]) -> Result<String> {
        let ended = self.cluster.wait_for_end_of(name)?;
        let output = self.describe_run(name)?;
        ensure!(
            ended == end && expected.iter().all(|part| output.contains(part)),
            "{name} is {ended}; expected {expected:?} in {output}"
        );
        Ok(output)
    }

    fn run(&self, name: &str, command: &str, more: &str, expected: &[&str]) -> Result<String> {
        self.submit(name, command, more)?;
        self.expect(name, "Completed", expected)
    }

    fn fails(&self, name: &str, more: &str, expected: &[&str]) -> Result<String> {
        self.submit(name, "touch HOME/started", more)?;
        let output = self.expect(name, "Failed", expected)?;
        ensure!(!self.home.path().join("started").exists(), "the command of {name} has started");
        Ok(output)
    }

    fn wait_for_output(&self, name: &str, part: &str) -> Result<()> {
        wait::until_value(
            &format!("{name} to tell `{part}`"),
            || self.describe_run(name),
            |output| output.contains(part),
        )
        .map(drop)
    }

    /// Waits for a line that a command writes to a file of the lab.
    fn line(&self, file: &str) -> Result<String> {
        let read =
            || Ok(fs::read_to_string(self.home.path().join(file)).ok().filter(|text| text.ends_with('\n')));
        Ok(wait::until(file, read)?.trim().to_owned())
    }
}

/// Waits in a command until the test makes this file.
fn gate(name: &str) -> String {
    format!("until [ -e HOME/{name} ]; do sleep 0.05; done")
}

fn input(path: &str, more: &str) -> String {
    format!("inputs: {{in: {{path: 'azureml://datastores/{path}', {more}}}}}\n")
}

fn output(path: &str, more: &str) -> String {
    format!("outputs: {{out: {{path: 'azureml://datastores/{path}', {more}}}}}\n")
}

fn wait_until_unmounted(point: &str) -> Result<()> {
    let is_gone = || Ok((!fs::read_to_string("/proc/self/mountinfo")?.contains(point)).then_some(()));
    wait::until(&format!("{point} to be detached"), is_gone)
}
