//! Names both versions when a server refuses something that only a later release knows.

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::note;
use tidegate_api::Problem;
use tidegate_client::Client;
use tidegate_os::env_vars::SLURM_NO_REQUEUE;
use tidegate_spec::CommandJob;

/// The words with which released servers refuse a path, method, key, parameter or value that they do not know.
const UNKNOWN: [&str; 9] = [
    "there is no path ",
    " does not support ",
    " has no query parameter ",
    "unknown ",
    "not supported",
    "there is no event ",
    "the units are ",
    " has no such setting",
    "`checkpoint` is one of ",
];

/// Adds the versions to `failure` if an older server may be its cause.
pub(crate) fn explain(mut failure: CliError, global: &GlobalOptions) -> CliError {
    let is_suspect = failure.refusal().is_some_and(is_about_unknown);
    // The original error is the one to report, so a failure to ask for the version only leaves it as it is.
    if is_suspect && let Ok(Some(versions)) = fetch_versions(global) {
        failure = CliError::Explained(Box::new(failure), versions);
    }
    failure
}

/// Warns of the options that the server predates. They are passed as variables, which no server refuses.
pub(crate) fn warn_about_ignored(client: &Client, job: &CommandJob) {
    let options = [
        job.environment_variables.contains_key(SLURM_NO_REQUEUE).then_some("--no-requeue has no effect"),
        job.follows_slurm_strictly().then_some("level 2 of Slurm's defaults has no effect inside the job"),
    ];
    // The job is accepted, so a failed request must not fail the command.
    if options.iter().any(Option::is_some)
        && let Ok(Some(version)) = fetch_version_before(&client.clone().without_retries(), "0.5.0")
    {
        for option in options.into_iter().flatten() {
            note(format_args!("warning: {option}, because the server has version {version}"));
        }
    }
}

/// Returns the server's version if it is older than `release`.
pub(crate) fn fetch_version_before(client: &Client, release: &str) -> Result<Option<String>, CliError> {
    let version = client.status()?.version;
    Ok(compare_versions(&version, release).map(|_| version))
}

fn is_about_unknown(problem: &Problem) -> bool {
    let text = problem.to_string();
    [400, 404, 405, 422].contains(&problem.status) && UNKNOWN.iter().any(|words| text.contains(words))
}

fn fetch_versions(global: &GlobalOptions) -> Result<Option<String>, CliError> {
    let status = global.client()?.without_retries().status()?;
    Ok(compare_versions(&status.version, env!("CARGO_PKG_VERSION")))
}

/// Returns a sentence with both versions if `server` is older than `own`.
fn compare_versions(server: &str, own: &str) -> Option<String> {
    let parse = |version: &str| {
        version.split(['.', '-', ' ']).take(3).map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()
    };
    (parse(server)? < parse(own)?).then(|| {
        format!(
            "the server is older than this program, and may lack this feature: it has version {server}, and this program has \
             {own}. Ask the cluster's operator for an upgrade"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_server_is_blamed() {
        let sentence = compare_versions("0.9.1", "0.10.0").unwrap();
        assert!(sentence.contains("version 0.9.1, and this program has 0.10.0"), "{sentence}");
        for server in ["0.10.0", "0.11.0", "1.0.0", "unknown"] {
            assert_eq!(compare_versions(server, "0.10.0"), None, "{server}");
        }
    }

    #[test]
    fn a_missing_run_is_not_taken_for_a_missing_feature() {
        let check = |status, detail| is_about_unknown(&Problem::new(status, "any", "Any", detail));
        assert!(check(404, "there is no path /api/v1/gpus; /openapi.json lists all paths"));
        assert!(check(400, "tidegate.begin: unknown key"));
        assert!(check(400, "POST /api/v1/runs/a/cancel has no query parameter `now`; it has element"));
        assert!(!check(404, "there is no run train"));
    }
}
