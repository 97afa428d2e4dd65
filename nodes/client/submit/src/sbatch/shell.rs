//! Sends the variables and the exported functions of this shell to the server, which encrypts them.

use anyhow::Context;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidegate_api::ShellCreate;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::this_machine::{FOREIGN_SYSTEM, find_host_name};
use tidegate_os::env_vars::{
    LOCAL_RANK, MASTER_ADDR, MLFLOW_TRACKING_TOKEN, MLFLOW_TRACKING_URI, PATH, PREFIX, PYTHONPATH, RANK,
    TIDEGATE_RANKS_FOLDER, TIDEGATE_RUN, TIDEGATE_RUN_TOKEN, TIDEGATE_TOKEN, WORLD_SIZE,
};
use tidegate_spec::CommandJob;

/// The variables that every shell sets for itself.
const OF_ONE_SHELL: [&str; 4] = ["_", "PWD", "OLDPWD", "SHLVL"];
/// The space-separated prefixes of the variables that describe a job. They are not passed on, so that a job submitted
/// by another job is not mistaken for its submitter.
const OF_ONE_JOB: &str = "SLURM AZUREML_ AZURE_ML_ AZ_BATCH MLFLOW_RUN_ID MASTER_ OMPI_ PRTE_ PMIX_ PET_ BASH_FUNC_mpi \
    GLOO_SOCKET_IFNAME NCCL_SOCKET_IFNAME TP_SOCKET_IFNAME";

/// How a script gets the variables of this shell. By default, it does not.
#[derive(Default)]
pub(super) struct ScriptShell {
    /// The address by which the job refers to the variables. It is empty if they are not stored yet.
    pub(super) address: Option<String>,
    /// The variables, if the submission itself is to store them.
    pub(super) pending: Option<ShellCreate>,
}

/// Stores this shell's variables on the server, unless this is a dry run or they can go along with the submission.
pub(super) fn store(client: &Client, is_dry_run: bool) -> Result<ScriptShell, CliError> {
    if let Some(system) = FOREIGN_SYSTEM {
        note(format_args!(
            "the script runs on Linux, so it gets only those variables of this {system} shell that --export names"
        ));
        return Ok(ScriptShell::default());
    }
    let shell = ShellCreate { variables: collect_variables(client.token())? };
    if is_dry_run {
        return Ok(ScriptShell { address: Some(String::new()), pending: None });
    }
    // With cached settings, the submission is the only request.
    if client.relies_on_cache() {
        return Ok(ScriptShell { address: Some(String::new()), pending: Some(shell) });
    }
    Ok(ScriptShell { address: Some(send(client, &shell)?), pending: None })
}

/// Stores variables that could not go along with the submission of `job` after all.
pub(crate) fn store_late(client: &Client, shell: &ShellCreate, job: &mut CommandJob) -> Result<(), CliError> {
    job.shell_variables = Some(send(client, shell)?);
    Ok(())
}

/// Stores the variables, and returns their address.
fn send(client: &Client, shell: &ShellCreate) -> Result<String, CliError> {
    Ok(client.store_shell(shell)?.address.context("the server has not stored the variables of this shell")?)
}

/// Returns the variables of the job that tell its nodes about this process: its host, user, home, umask and limits.
pub(super) fn describe_submitter() -> impl Iterator<Item = (&'static str, String)> {
    let host = ("SLURM_SUBMIT_HOST", find_host_name());
    [host].into_iter().chain(describe_unix_user())
}

#[cfg(target_os = "linux")]
fn describe_unix_user() -> Vec<(&'static str, String)> {
    use rustix::process::{Resource, getrlimit, umask};
    use tidegate_os::env_vars::{
        HOME, SLURM_RLIMIT_NOFILE, SLURM_RLIMIT_STACK, SLURM_SUBMIT_HOME, SLURM_SUBMIT_USER, SLURM_UMASK,
    };
    let mask = umask(rustix::fs::Mode::empty());
    umask(mask);
    let format_limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX).to_string();
    let mut known = vec![
        (SLURM_SUBMIT_USER, tidegate_os::unix_user::find_own_user_name()),
        (SLURM_UMASK, format!("{:04o}", mask.as_raw_mode())),
        (SLURM_RLIMIT_STACK, format_limit(Resource::Stack)),
        (SLURM_RLIMIT_NOFILE, format_limit(Resource::Nofile)),
    ];
    known.extend(std::env::var(HOME).ok().map(|home| (SLURM_SUBMIT_HOME, home)));
    known
}

/// The account and limits of another system do not apply on the nodes.
#[cfg(not(target_os = "linux"))]
fn describe_unix_user() -> Vec<(&'static str, String)> {
    Vec::new()
}

fn collect_variables(token: Option<&str>) -> Result<BTreeMap<String, String>, CliError> {
    let mut all = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let Some((name, value)) = name.to_str().zip(value.to_str()) else {
            return Err(CliError::Usage(format!(
                "the script cannot get ${}, which is not UTF-8; unset it, or list the script's variables with --export",
                name.display()
            )));
        };
        all.insert(name.to_owned(), value.to_owned());
    }
    let mut tokens: Vec<String> =
        [TIDEGATE_TOKEN, TIDEGATE_RUN_TOKEN].iter().filter_map(|name| all.remove(*name)).collect();
    tokens.extend(token.map(str::to_owned));
    let has_token = |value: &str| tokens.iter().any(|token| !token.is_empty() && value.contains(token));
    // Drop the MLflow login for this server, because the run gets its own.
    if all.get(MLFLOW_TRACKING_TOKEN).is_some_and(|value| has_token(value)) {
        all.remove(MLFLOW_TRACKING_TOKEN);
        all.remove(MLFLOW_TRACKING_URI);
    }
    // Clean up these path lists. Each job adds to them, so they would grow with every job that submits another.
    let attempt = all.get(TIDEGATE_RANKS_FOLDER).cloned();
    for name in [PATH, PYTHONPATH] {
        if let Some((attempt, list)) = attempt.as_ref().zip(all.get_mut(name)) {
            let mut seen = BTreeSet::new();
            let kept =
                list.split(':').filter(|entry| !Path::new(entry).starts_with(attempt) && seen.insert(*entry));
            *list = kept.collect::<Vec<_>>().join(":");
        }
    }
    let is_in_job = all.contains_key(TIDEGATE_RUN) || all.contains_key("SLURM_JOB_ID");
    for name in [MASTER_ADDR, RANK, LOCAL_RANK, WORLD_SIZE]
        .iter()
        .filter(|name| !is_in_job && all.contains_key(**name))
    {
        note(format_args!("warning: the script does not get ${name} of this shell; export it in the script"));
    }
    all.retain(|name, _| {
        let is_of_job = is_in_job && OF_ONE_JOB.split(' ').any(|start| name.starts_with(start));
        !is_of_job && !name.starts_with(PREFIX) && !OF_ONE_SHELL.contains(&name.as_str())
    });
    for (name, _) in all.extract_if(.., |_, value| has_token(value)) {
        note(format_args!("warning: the script does not get ${name}, which contains your token"));
    }
    Ok(all)
}
