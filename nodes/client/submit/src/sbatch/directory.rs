//! Determines whether a script can run in the current directory itself, as under Slurm, instead of in a copy.

use anyhow::Context;
use serde_json::Value;
use std::path::{Path, PathBuf};
use tidegate_api::{PoolView, RoleName};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::global_options::find_calling_run;
use tidegate_console::output::note;
use tidegate_console::this_machine::FOREIGN_SYSTEM;
use tidegate_os::env_vars::USER;
use tidegate_wire::bulk::MARKER_PREFIX;

/// Under Slurm, a job whose output file lies in a missing directory fails without a word, so people may rely on its existence.
pub(super) fn warn_about_output(job: &Value, directory: &Path) {
    for key in ["output", "error"] {
        let parent = job["tidegate"]["slurm"][key].as_str().and_then(|file| Path::new(file).parent());
        if let Some(parent) = parent.filter(|parent| !parent.to_string_lossy().contains('%'))
            && !directory.join(parent).exists()
        {
            return note(format_args!(
                "warning: {} does not exist, so the job creates it for --{key}",
                parent.display()
            ));
        }
    }
}

/// Returns the absolute path of the directory in which the job's script starts, if every node of `pools` has that
/// directory. Returns `None` otherwise, and also if the script names an absolute path itself.
///
/// # Errors
/// The job `is_chained` to others, and would work in a copy that lacks their files.
pub(super) fn in_place(
    client: &Client,
    job: &Value,
    pools: &[&PoolView],
    is_chained: bool,
) -> Result<Option<String>, CliError> {
    let named = Path::new(job["tidegate"]["slurm"]["chdir"].as_str().unwrap_or("."));
    if named.has_root() || pools.is_empty() {
        return Ok(None);
    }
    let here = std::env::current_dir().context("cannot find the current directory")?;
    let directory: PathBuf = here.join(named).components().collect();
    let Some(why) = find_obstacle(client, &directory, pools)? else {
        return Ok(Some(directory.display().to_string()));
    };
    if is_chained {
        return Err(CliError::Usage(format!(
            "a job with --dependency would not find the files of the jobs before it, because {why}; give --chdir a \
             directory that all nodes have, or use `tidegate submit SCRIPT` if it needs none of those files"
        )));
    }
    note(format_args!("the script works in a copy, because {why}"));
    Ok(None)
}

/// Returns why the script cannot work in `directory` in one of `pools`, or `None` if it can in all.
fn find_obstacle(client: &Client, directory: &Path, pools: &[&PoolView]) -> Result<Option<String>, CliError> {
    let calling = find_calling_run(client).map(|run| client.run(&run, None)).transpose()?;
    // The copy in which a calling script works is deleted when that script ends.
    let is_lasting = calling.as_ref().is_none_or(|run| {
        run.job["tidegate"]["slurm"]["chdir"].as_str().is_some_and(|path| path.starts_with('/'))
    });
    let is_own_server = match &calling {
        Some(run) => is_lasting && client.pool(&run.summary.pool)?.provider == "local",
        None => is_own_server(client)?,
    };

    for pool in pools {
        if is_own_server && pool.provider == "local" || declares(pool, directory) {
            continue;
        }
        let undeclared =
            format!("{} is not among the `shared_directories` of pool {}", directory.display(), pool.name);
        // Only machines that have joined exist before the job does.
        if pool.provider != "static" || !is_lasting || FOREIGN_SYSTEM.is_some() {
            return Ok(Some(undeclared));
        }
        if let Some(why) = check_with_marker(client, directory, pool)? {
            return Ok(Some(format!("{undeclared}, and {why}")));
        }
    }
    Ok(None)
}

/// Has the machines of `pool` look for a new file in `directory`. Returns why that proves nothing, or `None` if the
/// script can work there. The same path alone is no proof, since each machine may have its own `/home`.
fn check_with_marker(client: &Client, directory: &Path, pool: &PoolView) -> Result<Option<String>, CliError> {
    let marker = match tempfile::Builder::new().prefix(MARKER_PREFIX).rand_bytes(16).tempfile_in(directory) {
        Ok(marker) => marker,
        Err(error) => return Ok(Some(format!("you cannot write to it: {}", error.kind()))),
    };
    match client.check_pool_directory(&pool.name, &marker.path().to_string_lossy()) {
        Err(ClientError::Refused(problem)) if problem.word() == "not-shared" => {
            Ok(Some(problem.detail.clone()))
        }
        answer => Ok(answer.map(|()| None)?),
    }
}

/// Returns `true` if the server's local nodes are on this machine and execute the caller's runs as the caller's Unix
/// user.
fn is_own_server(client: &Client) -> Result<bool, CliError> {
    if !client.data_folder()?.is_some_and(|data| data.exists()) {
        return Ok(false);
    }
    let caller = client.whoami()?;
    Ok(match caller.unix_user {
        Some(user) => std::env::var(USER).is_ok_and(|own| own == user),
        // The runs of other users are confined.
        None => caller.cluster == Some(RoleName::Owner),
    })
}

fn declares(pool: &PoolView, directory: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let shared = pool.tidegate["shared_directories"].as_array().into_iter().flatten();
    shared.filter_map(Value::as_str).any(|shared| real(directory).starts_with(real(Path::new(shared))))
}

/// Creates `outputs` and `logs` in `directory` if `script` uses them without `mkdir`. An uploaded copy of the directory
/// has both from the start, so a script that was written for a copy may rely on them.
pub(super) fn make_expected(script: &str, directory: &Path) -> Result<(), CliError> {
    for name in ["outputs", "logs"] {
        let names_it = |line: &str| {
            let mut tokens = line.split([' ', '\t', '>', '=', '"', '\'']);
            !line.starts_with('#')
                && tokens.any(|token| token.trim_start_matches("./").starts_with(&format!("{name}/")))
        };
        let makes_it = script.lines().any(|line| line.contains("mkdir") && line.contains(name));
        let path = directory.join(name);
        if !makes_it && !path.exists() && script.lines().any(names_it) {
            std::fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        }
    }
    Ok(())
}
