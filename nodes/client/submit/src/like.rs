//! Copies the job of an earlier run for `tidegate submit --like`.

use super::source::SourceJob;
use super::{SubmitArgs, warn_about_changed_code};
use tidegate_api::{JobCopy, RunState};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_spec::{CommandJob, PipelineDocument};

impl SubmitArgs {
    /// Fetches the job of the run `name`, and its number of elements if the run is an array.
    pub(crate) fn fetch_run_job(
        &self,
        name: &str,
        client: &Client,
    ) -> Result<(SourceJob, Option<u32>), CliError> {
        let mut name = name.to_owned();
        resolve_name(client, &mut name, NameUse::Read)?;
        let mut copy = client.job_copy(&name)?;
        if self.from_checkpoint.is_none() {
            copy.forget_saves();
        }
        let JobCopy { job, count, warnings } = copy;
        for warning in &warnings {
            note(format_args!("warning: {warning}"));
        }
        if !self.set.iter().any(|change| change.starts_with("code=") || change.starts_with("trial.code=")) {
            warn_about_changed_code(client, &name, &job);
        }
        let job = if PipelineDocument::is_pipeline(&job) {
            SourceJob::Pipeline(Box::new(PipelineDocument::from_json(job)))
        } else {
            if self.from_checkpoint.is_none() {
                note_unused_checkpoint(client, &name);
            }
            SourceJob::Command(Box::new(CommandJob::from_json(&job)?))
        };
        Ok((job, count))
    }
}

/// Tells the user if the copy of a run that did not complete will repeat work that is saved.
fn note_unused_checkpoint(client: &Client, name: &str) {
    // A failure to fetch this hint must not fail the submission.
    let Ok(run) = client.clone().without_retries().run(name, None) else { return };
    if matches!(run.summary.state, RunState::Failed | RunState::Canceled)
        && run.save_count.is_some_and(|saves| saves > 0)
    {
        note(format_args!(
            "the new run does not get the checkpoint of run {name}; `tidegate run continue {name}{}` resumes from it, and \
             takes changes too",
            client.workspace_option()
        ));
    }
}
