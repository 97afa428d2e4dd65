//! AutoML with FLAML and its learners. The tests are in Python, since they load the models.

use std::{env, path::Path};

use anyhow::{Context, Result};
use tidegate_tests::{
    CommandResult, TestCluster, TestHome, find_shared_folder, python_tool, tidegate_binary, tool_in,
};

fn pytest(test: &str, home: &TestHome, server: Option<String>, selection: &str) -> Result<()> {
    let Some(python) = tool_in("automl", test, "python")? else { return Ok(()) };
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let program = tidegate_binary()?;
    let programs = program.parent().context("a program is in a directory")?;
    let mut pytest = home.command(&python);
    pytest
        .args(["-B", "-m", "pytest", "-q", "-s", "-p", "no:cacheprovider"])
        .arg(tests.join("soak/automl").join(selection));
    pytest
        .env("PATH", format!("{}:{}", programs.display(), env::var("PATH")?))
        .env("MLFLOW_DISABLE_TELEMETRY", "true");
    pytest.envs(server.map(|url| ("TIDEGATE_SERVER", url)));
    pytest.envs(find_shared_folder(test, "azureml").map(|folder| ("AZUREML_EXAMPLES", folder)));
    println!("{}", CommandResult::run(&mut pytest)?.succeeded()?.stdout);
    Ok(())
}

/// Its nodes install the packages from the index that this machine is set up for.
pub(crate) fn on_a_cluster(test: &str) -> Result<()> {
    let Some(uv) = python_tool(test, "uv")? else { return Ok(()) };
    let passed: Vec<String> = env::vars()
        .map(|(name, _)| name)
        .filter(|name| name.starts_with("PIP_") && name != "PIP_FIND_LINKS")
        .collect();
    let home = TestHome::new()?;
    let config =
        format!("[workers]\nuv = {uv:?}\npass_environment = {passed:?}\n[preparation]\nconda = true\n");
    let mut options =
        TestCluster::options().argument("--config").argument(home.write("server.toml", config)?);
    for name in passed {
        options = options.variable(&name, env::var(&name)?);
    }
    let cluster = options.up()?;
    cluster.apply("{name: cpu-cluster, type: amlcompute, size: Standard_D2s_v3}")?;
    pytest(test, cluster.home(), Some(cluster.url()), &format!("test_jobs.py::test_{test}"))
}

#[test]
fn automl_trials_read_data_train_and_save_models() -> Result<()> {
    pytest("automl_trials_read_data_train_and_save_models", &TestHome::new()?, None, "test_trials.py")
}

#[test]
fn public_automl_files_run_unchanged() -> Result<()> {
    on_a_cluster("public_automl_files_run_unchanged")
}

#[test]
fn the_manuals_automl_runs() -> Result<()> {
    on_a_cluster("the_manuals_automl_runs")
}
