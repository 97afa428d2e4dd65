//! Determines whether the nodes of a job can build its environment, and what must change if they cannot.

use super::environment;
use crate::error::CliError;
use crate::global_options::has_run_token;
use crate::output::note;
use tidegate_api::{BuildTool, PoolView, PreparationView, Problem, StatusView};
use tidegate_client::Client;
use tidegate_spec::{CommandJob, EnvironmentRef, azure_environment};
use tidegate_types::ids::DEFAULT_WORKSPACE;
use tidegate_types::ids::{DEFAULT_POOL, SERVERLESS};

const INSTALL_UV: &str = "the server's machine needs `uv` in its PATH, as from `pip install uv`";
const INSTALL_CONDA: &str = "the server's machine needs `micromamba`, `mamba` or `conda` in its PATH";
const INSTALL_CONTAINERS: &str = "the server's machine needs `podman` or `docker` in its PATH";

/// The policy for a job whose Python packages no node can install.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum WithoutPackages {
    UseHostPython,
    Refuse,
}

/// Returns the kinds of environment that the job's nodes can build, and the definition of the job's environment.
/// Returns `None` if the nodes need not build it, or if that is unknown.
fn find_build(client: &Client, job: &CommandJob) -> Option<(PreparationView, EnvironmentRef)> {
    let status = status_for(client, job)?;
    let environment = environment::resolve_definition(client, &job.environment);
    let known = status.environments.unwrap_or_default();
    let is_mapped = environment.lookup_keys().iter().any(|key| known.contains(key));
    Some((status.preparation.filter(|_| !is_mapped)?, environment))
}

/// Returns the job's environment with permission to use `venv` and pip, if uv is the only thing missing on its nodes,
/// and prints a note about the fallback. Otherwise returns `None`.
pub(super) fn fall_back_to_venv(client: &Client, job: &CommandJob) -> Option<EnvironmentRef> {
    let (made, environment) = find_build(client, job)?;
    remedy(&made, &environment)?;
    let allowed = environment.with_venv_allowed().filter(|allowed| remedy(&made, allowed).is_none())?;
    // The server masks the passwords of a registered environment, so an inline copy could not log in to its package
    // index.
    if environment != job.environment && serde_json::json!(allowed).to_string().contains("****") {
        return None;
    }
    note(
        "the server's machine has no uv, so `venv` and pip install the packages; if its Python cannot do that, the run \
         starts without them",
    );
    Some(allowed)
}

/// Fails if the environment that was requested for `job` on the command line cannot be built. In a dry run, returns the
/// reason instead of failing.
pub(in crate::commands) fn require(
    client: &Client,
    job: &CommandJob,
    without_packages: WithoutPackages,
    is_dry_run: bool,
) -> Result<Option<String>, CliError> {
    let Some((preparation, environment)) = find_build(client, job) else { return Ok(None) };
    // With both conda and containers off, nodes start such a run on the host's Python, as they do for a job file.
    let starts_on_host = environment.needs_only_uv() && !preparation.conda && !preparation.containers;
    if starts_on_host && without_packages == WithoutPackages::UseHostPython {
        return Ok(None);
    }
    let allow = |key: &str| match client.pool(job.pool().unwrap_or(DEFAULT_POOL)) {
        // The pool's setting overrides the cluster's, so the advice must change the pool.
        Ok(pool) if pool.tidegate[key] == false => {
            format!(
                "an operator allows that with `tidegate pool apply --name {} --set tidegate.{key}=true`",
                pool.name
            )
        }
        _ => allow_in_cluster(key),
    };
    let Some(remedy) = remedy_with(&preparation, &environment, &allow) else { return Ok(None) };
    let detail = format!("the nodes cannot build the environment ({}): {remedy}", environment.title());
    if is_dry_run {
        return Ok(Some(detail));
    }
    Err(CliError::Refused(Box::new(Problem::new(
        422,
        "no-environment",
        "The environment cannot be built",
        detail,
    ))))
}

/// Returns the server's status, adjusted to what the nodes of the job's pool can build.
///
/// Returns `None` if the client uses a run's token, or if the request fails. A failure is not an error here, because it
/// is either reported elsewhere or the server has already accepted the run.
pub(super) fn status_for(client: &Client, job: &CommandJob) -> Option<StatusView> {
    // A run token is not allowed to read the status, and the request would add a refusal to the audit log.
    if has_run_token(client) {
        return None;
    }
    let client = client.clone().without_retries();
    let mut status = client.status().ok()?;
    let pool = if job.environment.is_host() { None } else { find_pool(&client, job) };
    let made = status.preparation.get_or_insert_default();
    made.local.take_if(|_| pool.as_ref().is_some_and(|pool| pool.provider == "static"));
    if let Some(local) = &mut made.local
        && pool.as_ref().map_or(!local.serverless, |pool| pool.rental.is_some())
    {
        // Assume all tools on rented VMs. They install packages like local nodes and fetch uv themselves, and their
        // image may have the rest.
        local.tools = vec![BuildTool::Uv, BuildTool::Conda, BuildTool::Containers];
    }
    if let Some(pool) = pool {
        let conda = pool.tidegate["conda"].as_bool();
        made.conda = conda.unwrap_or(made.conda);
        made.containers = pool.tidegate["containers"].as_bool().unwrap_or(made.containers);
        if let Some(local) = &mut made.local {
            local.packages = conda.unwrap_or(local.packages);
        }
    }
    Some(status)
}

/// Returns the pool in which `job` would run. Returns `None` for a serverless job, or if the server does not have the
/// pool.
pub(super) fn find_pool(client: &Client, job: &CommandJob) -> Option<PoolView> {
    let oldest_pool = || {
        let workspace = client.workspace().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
        let mut pools = client.pools().ok()?.items.into_iter();
        pools.find(|pool| pool.workspace == workspace && !pool.deleting && !pool.name.starts_with(SERVERLESS))
    };
    let find_owning_pool = |partition: &str| {
        client
            .pools()
            .ok()?
            .items
            .into_iter()
            .find(|pool| pool.tidegate["partitions"].get(partition).is_some())
    };
    match job.pool() {
        _ if job.serverless().is_some() => None,
        Some(name) => client.pool(name).ok().or_else(|| find_owning_pool(name)),
        None if !job.tidegate.partitions.is_empty() => find_owning_pool(&job.tidegate.partitions[0]),
        None => client.pool(DEFAULT_POOL).ok().or_else(oldest_pool),
    }
}

/// Returns `true` if the contents of `environment` are known, because it is defined inline or is a known environment of
/// Azure ML.
pub(super) fn has_content(environment: &EnvironmentRef) -> bool {
    matches!(environment, EnvironmentRef::Inline(_)) || azure_environment(environment).is_some()
}

/// Returns the steps that are needed before the nodes can build `environment`, or `None` if nothing is known to be
/// missing.
pub(super) fn remedy(made: &PreparationView, environment: &EnvironmentRef) -> Option<String> {
    remedy_with(made, environment, &allow_in_cluster)
}

fn allow_in_cluster(key: &str) -> String {
    format!("the cluster's owner allows that with `tidegate config set preparation.{key} true`")
}

/// Returns the steps that are needed before the nodes can build `environment`, like `remedy`. `allow` returns the
/// instructions for turning on the setting `conda` or `containers`.
fn remedy_with(
    preparation: &PreparationView,
    environment: &EnvironmentRef,
    allow: &dyn Fn(&str) -> String,
) -> Option<String> {
    if environment.allows_venv()
        && (preparation.conda || preparation.local.as_ref().is_some_and(|local| local.packages))
    {
        return None;
    }
    // Only the tools of local nodes are known, so never report a tool as missing on other machines.
    let is_missing = |tool| preparation.local.as_ref().is_some_and(|local| !local.tools.contains(&tool));
    let has_image = matches!(environment, EnvironmentRef::Inline(inline) if inline.image.is_some() || inline.build.is_some());
    let has_packages = match environment {
        EnvironmentRef::Inline(inline) if inline.conda_file.is_some() || inline.project.is_some() => true,
        // Without containers, an Azure ML image is replaced by its package list.
        _ => {
            azure_environment(environment).is_some()
                && (!has_image || (preparation.conda && !preparation.containers))
        }
    };
    let mut steps = Vec::new();
    if has_image && (preparation.containers || !has_packages) {
        steps.extend((!preparation.containers).then(|| allow("containers")));
        steps.extend(is_missing(BuildTool::Containers).then(|| INSTALL_CONTAINERS.to_owned()));
    }
    if !preparation.conda
        && environment.needs_only_uv()
        && preparation.local.as_ref().is_some_and(|local| local.packages)
    {
        let by_conda = if is_missing(BuildTool::Conda) {
            String::new()
        } else {
            format!(". Its conda can do it too: {}", allow("conda"))
        };
        return is_missing(BuildTool::Uv).then(|| format!("{INSTALL_UV}{by_conda}"));
    }
    if has_packages {
        steps.extend((!preparation.conda).then(|| allow("conda")));
        if environment.needs_conda() {
            steps.extend(is_missing(BuildTool::Conda).then(|| INSTALL_CONDA.to_owned()));
        } else {
            steps.extend(
                (is_missing(BuildTool::Uv) && is_missing(BuildTool::Conda)).then(|| INSTALL_UV.to_owned()),
            );
        }
    }
    (!steps.is_empty()).then(|| steps.join(", and "))
}
