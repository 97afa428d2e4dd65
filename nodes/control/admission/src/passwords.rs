//! Checks the passwords in the URLs of jobs.

use crate::error::{AdmissionError, AdmissionFault};
use serde_json::{Value, json};
use tidegate_spec::CommandJob;

/// Refuses a copy of a job or an environment whose password was masked in an API response. Such a copy would fail much
/// later.
pub(crate) fn check_passwords(value: &Value, key: &str) -> Result<(), AdmissionError> {
    if tidegate_spec::has_hidden_password(value) {
        Err(AdmissionError::new(AdmissionFault::HiddenPassword, key))
    } else {
        Ok(())
    }
}

/// Refuses a `job` with a masked password, like `check_passwords`. `body` is its stored form, and serves as a quick
/// filter: a masked password is a row of asterisks, which few jobs have.
pub(crate) fn check_job_passwords(job: &CommandJob, body: &[u8]) -> Result<(), AdmissionError> {
    if body.contains(&b'*') { check_passwords(&json!(job), "job") } else { Ok(()) }
}

/// Finds a password in a URL of the environment. The API masks it, but the uploaded code may still show it.
pub(crate) fn find_exposed_password(job: &CommandJob) -> Option<String> {
    job.code.as_ref()?;
    let environment = json!(job.environment);
    let mut hidden = environment.clone();
    tidegate_spec::hide_passwords_in(&mut hidden);
    (hidden != environment).then(|| {
        "a URL of the environment has a password, which every reader of the workspace could download with the code; store it \
         with `tidegate secret set NAME`, and write `${{secrets.NAME}}` in its place"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_index_password_is_found_if_the_job_uploads_code() {
        let job = |password| {
            let environment = json!({"conda_file": format!("https://ann:{password}@index/")});
            CommandJob::from_json(&json!({"command": "x", "code": "c", "environment": environment})).unwrap()
        };
        assert!(find_exposed_password(&job("plain")).is_some());
        assert_eq!(find_exposed_password(&job("${{secrets.index}}")), None);
    }
}
