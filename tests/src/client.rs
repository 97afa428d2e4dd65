//! Runs the command line against a test's server, and reads common values.

use std::{ffi::OsString, fs, path::PathBuf, process::Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{CommandResult, TestCluster, wait};

impl TestCluster {
    /// A `tidegate` command that uses the test's server and settings, ready to be started. It is the program in
    /// `TIDEGATE_CLIENT_BIN` if that is set, and otherwise the server's.
    pub fn command(&self) -> std::process::Command {
        let client = std::env::var_os("TIDEGATE_CLIENT_BIN").map(PathBuf::from);
        let mut command = self.home.command(client.as_ref().unwrap_or(&self.program));
        command.env("TIDEGATE_SERVER", self.url()).stdin(Stdio::null());
        command
    }

    /// Runs `tidegate` until it ends, with any exit code.
    pub fn tidegate<I, S>(&self, arguments: I) -> Result<CommandResult>
    where
        I: IntoIterator<Item = S>,
        S: Into<OsString>,
    {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        let output = self.command().args(&arguments).output().context("cannot start tidegate")?;
        Ok(CommandResult::of(arguments, output))
    }

    /// Runs `tidegate ... -o json`, which must succeed, and parses its output.
    pub fn json<I, S>(&self, arguments: I) -> Result<Value>
    where
        I: IntoIterator<Item = S>,
        S: Into<OsString>,
    {
        let arguments = arguments.into_iter().map(Into::into).chain(["-o".into(), "json".into()]);
        self.tidegate(arguments)?.succeeded()?.json()
    }

    /// Writes a job file to a new folder and returns its path.
    pub fn job(&self, yaml: &str) -> Result<String> {
        let folder = self.new_folder("job")?;
        let file = folder.join("job.yml");
        fs::write(&file, yaml)?;
        file.into_os_string()
            .into_string()
            .ok()
            .context("the path of the temporary directory is not valid UTF-8")
    }

    /// Creates or changes a pool.
    pub fn apply(&self, yaml: &str) -> Result<()> {
        self.apply_as("pool", yaml)
    }

    /// Maps environments or images to an empty virtual environment, so that their runs have the programs of this machine.
    pub fn map_environments(&self, names: &[&str]) -> Result<()> {
        let venv = self.home().path().join(".empty-venv");
        fs::create_dir_all(venv.join("bin"))?;
        let value = format!("{{ venv = '{}' }}", venv.display());
        for name in names {
            self.tidegate(["config", "set", &format!("environments.{name}"), &value])?.succeeded()?;
        }
        Ok(())
    }

    /// Applies the file of a datastore.
    pub fn apply_datastore(&self, yaml: &str) -> Result<()> {
        self.apply_as("datastore", yaml)
    }

    fn apply_as(&self, kind: &str, yaml: &str) -> Result<()> {
        let file = self.new_folder(kind)?.join(format!("{kind}.yml"));
        fs::write(&file, yaml)?;
        self.tidegate([kind.into(), "apply".into(), file.into_os_string()])?.succeeded()?;
        Ok(())
    }

    /// The token from the context file that the server wrote for the user.
    pub fn token(&self) -> Result<String> {
        let contexts = self.home.path().join("config/tidegate/contexts");
        for entry in
            fs::read_dir(&contexts).with_context(|| format!("no contexts in {}", contexts.display()))?
        {
            let Ok(context) = serde_json::from_slice::<Value>(&fs::read(entry?.path())?) else { continue };
            if context["server"] == self.url().as_str() {
                return Ok(context["token"].as_str().context("a context has a token")?.to_owned());
            }
        }
        bail!("no context in {} belongs to {}", contexts.display(), self.url())
    }

    /// The JSON output of `run show`.
    pub fn run(&self, name: &str) -> Result<Value> {
        self.json(["run", "show", name])
    }

    /// A run's state, as in Azure ML.
    pub fn state(&self, name: &str) -> Result<String> {
        let run = self.run(name)?;
        let state = run["state"].as_str().with_context(|| format!("no state in {run}"))?;
        Ok(state.to_owned())
    }

    /// Waits until a run has the given state. If it takes too long, the error names the last state.
    pub fn wait_for_state(&self, name: &str, state: &str) -> Result<()> {
        let what = format!("run {name} to be {state}");
        wait::until_value(&what, || self.state(name), |seen| seen == state).map(drop)
    }

    /// Waits until a run has ended, and returns its final state.
    pub fn wait_for_end_of(&self, name: &str) -> Result<String> {
        let final_states = ["Completed", "Failed", "Canceled"];
        let what = format!("the end of run {name}");
        wait::until_value(&what, || self.state(name), |seen| final_states.contains(&seen.as_str()))
    }

    /// Names of the pool's nodes, optionally only of those in one state.
    pub fn nodes(&self, pool: &str, state: Option<&str>) -> Result<Vec<String>> {
        let list = self.json(["node", "list"])?;
        let nodes = items(&list).with_context(|| format!("no list of nodes: {list}"))?;
        let wanted = nodes
            .iter()
            .filter(|node| node["pool"] == pool && state.is_none_or(|state| node["state"] == state));
        Ok(wanted.filter_map(|node| Some(node["name"].as_str()?.to_owned())).collect())
    }

    /// Waits until a pool has this many nodes, in any state.
    pub fn wait_for_nodes(&self, pool: &str, count: usize) -> Result<()> {
        let what = format!("pool {pool} to have {count} nodes");
        wait::until_value(&what, || self.nodes(pool, None), |nodes| nodes.len() == count).map(drop)
    }

    fn new_folder(&self, kind: &str) -> Result<PathBuf> {
        let folder =
            tempfile::Builder::new().prefix(kind).disable_cleanup(true).tempdir_in(self.home.path())?;
        Ok(folder.path().to_owned())
    }
}

/// The items of a list, which is an array or a page with `items`.
fn items(list: &Value) -> Option<&Vec<Value>> {
    list.as_array().or_else(|| list["items"].as_array())
}
