//! Finds virtual and conda environments on this machine, and decides whether a run uses the one that is active in the
//! shell.

use super::destination::{fetch_status, find_pool};
use super::pipeline::compile;
use anyhow::Context as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::log::packages::find_package_list;
use tidegate_console::output::note;
use tidegate_console::this_machine::FOREIGN_SYSTEM;
use tidegate_os::env_vars::{CONDA_PREFIX, PATH, VIRTUAL_ENV};
use tidegate_os::url::is_loopback;
use tidegate_spec::shell_record::UnusedEnvironment;
use tidegate_spec::{CommandJob, EnvironmentRef, PipelineDocument, SHARDS};

/// The value of `--environment` that selects the environment that is active in the shell.
pub(crate) const ACTIVE: &str = "active";
/// The value of `--environment` that selects the programs of the run's machine, whatever is active in the shell.
pub(crate) const HOST: &str = "host";

/// Returns a reference to the virtual or conda environment in `directory`, or `None` if there is none.
pub(crate) fn find_at(directory: &Path) -> Result<Option<EnvironmentRef>, CliError> {
    is_environment(directory).then(|| refer_to(directory)).transpose()
}

/// Resolves `--environment active`. Fails if no environment is active in the shell, or if the run would not execute on
/// this machine.
pub(crate) fn require_active(client: &Client, job: &CommandJob) -> Result<EnvironmentRef, CliError> {
    let refuse = |why: String| CliError::Usage(format!("--environment {ACTIVE}: {why}"));
    if let Some(system) = FOREIGN_SYSTEM {
        return Err(reject_foreign(system, "the active environment"));
    }
    let Some(active) = find_active() else {
        let why = "no virtual or conda environment is active in this shell; activate one, or give its path";
        return Err(refuse(why.to_owned()));
    };
    if find_local_data(client, job).is_none() {
        return Err(refuse(format!(
            "the run would not execute on this machine; name its packages with `--environment {}`, or, if the nodes have \
             this environment too, write `--environment {}`",
            suggest_package_list(),
            tidegate_types::action::quoted_path(&active)
        )));
    }
    refer_to(&active)
}

/// Sets the shell's active environment on a job that has none, if its run executes under the user's own server on this
/// machine. Returns the active environment if the run will not use it.
pub(crate) fn apply_default(
    client: &Client,
    job: &mut CommandJob,
) -> Result<Option<UnusedEnvironment>, CliError> {
    let Some(active) = find_active().filter(|_| job.environment.is_unnamed()) else { return Ok(None) };
    let path = active.display().to_string();
    let suggestion = match find_local_data(client, job) {
        // The runs of another account's server may have no right to read the environment.
        Some(data) if data.read_dir().is_ok() => {
            note(format_args!("the run uses the active environment {path}"));
            job.environment = refer_to(&active)?;
            return Ok(None);
        }
        Some(_) => ACTIVE,
        None => suggest_package_list(),
    };
    let own_path = job.environment_variables.get(PATH).map(|value| value.to_text()).unwrap_or_default();
    let is_named = [&job.command, &own_path].iter().any(|text| text.contains(&format!("{path}/bin")));
    Ok((!is_named).then(|| UnusedEnvironment { path, suggestion: suggestion.to_owned() }))
}

/// Sets the shell's active environment on each step of a pipeline on which [`apply_default`] would set it.
pub(crate) fn apply_default_to_steps(
    connect: &dyn Fn() -> Result<Client, CliError>,
    document: &mut PipelineDocument,
) -> Result<(), CliError> {
    let Some(active) = find_active() else { return Ok(()) };
    let client = connect()?;
    let plan = compile(document, &client)?.plan;
    // The shards of a parallel step get their environment from the same keys as the step that merges them.
    let unnamed = plan
        .steps
        .iter()
        .filter(|step| step.job.environment.is_unnamed() && !step.job.outputs.contains_key(SHARDS));

    let mut destinations = BTreeMap::new();
    let mut is_used = false;
    let mut others = Vec::new();
    for step in unnamed {
        let job = &step.job;
        let destination = (job.pool(), job.serverless().is_some(), job.tidegate.partitions.first());
        let is_own_server = || find_local_data(&client, job).is_some_and(|data| data.read_dir().is_ok());
        let is_here = *destinations.entry(destination).or_insert_with(is_own_server);
        if is_here && let Some(keys) = find_step_keys(&mut document.json, &step.name) {
            keys["environment"] = json!(refer_to(&active)?);
            is_used = true;
        } else {
            others.push(step.name.as_str());
        }
    }

    let path = active.display();
    if is_used {
        note(format_args!("steps that name no environment use the active environment {path}"));
    }
    if !others.is_empty() {
        let names = others.join(", ");
        note(format_args!(
            "these steps do not get the active environment {path}, so give them an `environment` if they need its packages: {names:.200}"
        ));
    }
    Ok(())
}

/// Returns the map that takes the `environment` of the planned step `name`, or `None` if it is inside a registered
/// component.
fn find_step_keys<'a>(pipeline: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let step = if PipelineDocument::is_parallel(pipeline) {
        pipeline
    } else {
        let top = if pipeline["jobs"].is_null() { "/component/jobs" } else { "/jobs" };
        pipeline.pointer_mut(&format!("{top}/{}", name.replace('-', "/component/jobs/")))?
    };
    let inner = if PipelineDocument::is_parallel(&step["component"]) {
        "/component/task"
    } else if PipelineDocument::is_parallel(step) {
        "/task"
    } else {
        ""
    };
    step.pointer_mut(inner).filter(|keys| keys.is_object())
}

fn suggest_package_list() -> &'static str {
    find_package_list().unwrap_or("requirements.txt")
}

fn is_environment(directory: &Path) -> bool {
    directory.join("pyvenv.cfg").is_file() || directory.join("conda-meta").is_dir()
}

/// Returns the directory of the virtual or conda environment that is active in the shell. If both kinds are active, as
/// with a virtual environment on top of conda's `base`, the one that comes first in `PATH` is returned.
fn find_active() -> Option<PathBuf> {
    let path = std::env::var_os(PATH).unwrap_or_default();
    let position = |directory: &PathBuf| {
        std::env::split_paths(&path).position(|entry| entry == directory.join("bin")).unwrap_or(usize::MAX)
    };
    let named = [VIRTUAL_ENV, CONDA_PREFIX].into_iter().filter_map(std::env::var_os).map(PathBuf::from);
    named.filter(|directory| directory.is_absolute() && is_environment(directory)).min_by_key(position)
}

fn reject_foreign(system: &str, environment: &str) -> CliError {
    CliError::Usage(format!(
        "{environment} would have programs for {system}, and runs execute on Linux; name its packages with `--environment {}`",
        suggest_package_list()
    ))
}

fn refer_to(directory: &Path) -> Result<EnvironmentRef, CliError> {
    let shown = directory.display();
    if let Some(system) = FOREIGN_SYSTEM {
        return Err(reject_foreign(system, &format!("the environment {shown}")));
    }
    // Resolve symlinks only if the path contains `..`, because their targets may differ between machines.
    let has_parent = directory.components().any(|part| part == Component::ParentDir);
    let absolute = if has_parent { directory.canonicalize() } else { std::path::absolute(directory) };
    let absolute: PathBuf =
        absolute.with_context(|| format!("cannot resolve {shown}"))?.components().collect();
    let text =
        absolute.to_str().with_context(|| format!("the path of the environment {shown} is not UTF-8"))?;
    Ok(EnvironmentRef::from_existing_path(text))
}

/// Returns the server's data directory, or `None` if the job would not run on this machine.
fn find_local_data(client: &Client, job: &CommandJob) -> Option<PathBuf> {
    let status = fetch_status(client)?;
    let local = status.preparation?.local?;
    // A server started from Python has no context, so accept loopback too. Loopback could be an SSH tunnel, so also
    // require the data folder to exist here.
    let has_context = client.data_folder().is_ok_and(|data| data.is_some());
    let is_here = (has_context || client.servers().iter().all(|url| is_loopback(url)))
        && Path::new(&status.data).exists();
    let has_local_nodes = || find_pool(client, job).map_or(local.serverless, |pool| pool.provider == "local");
    (is_here && has_local_nodes()).then(|| status.data.into())
}
