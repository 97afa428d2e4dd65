//! Tells whether a run got its packages, and which file of the project lists them.

use crate::output::note;
use std::path::Path;
use tidegate_api::RunDetails;
use tidegate_client::Client;
use tidegate_spec::CommandJob;
use tidegate_wire::run_text::HOST_PROGRAMS;

/// Returns the file in the current directory that most likely lists the project's packages, if any.
pub(crate) fn find_package_list() -> Option<&'static str> {
    let files = [
        "uv.lock",
        "requirements.txt",
        "pyproject.toml",
        "environment.yml",
        "environment.yaml",
        "conda.yaml",
    ];
    files.into_iter().find(|file| Path::new(file).is_file())
}

/// Warns if the packages of an ended run were to be installed with `venv`, and its node could not do that.
pub(crate) fn warn_about_packages(client: &Client, name: &str) {
    let show = format!("tidegate run show {name}{}", client.workspace_option());
    match client.clone().without_retries().run(name, None) {
        Ok(run) if is_on_host(&run) => note(format_args!(
            "warning: no packages were installed, so the run used {HOST_PROGRAMS}; `{show}` says why"
        )),
        Ok(_) => {}
        Err(error) => {
            note(format_args!("cannot tell whether packages were installed ({error}); try `{show}`"))
        }
    }
}

fn is_on_host(run: &RunDetails) -> bool {
    run.attempts.last().is_some_and(|attempt| attempt.environment.as_deref() == Some(HOST_PROGRAMS))
}

/// Returns `true` if the run's node was allowed to install its packages with `venv` and pip.
pub(crate) fn allows_venv(run: &RunDetails) -> bool {
    CommandJob::from_json(&run.job).is_ok_and(|job| job.environment.allows_venv())
}
