//! The steps of `tidegate submit FILE` one by one, so that `tidegate apply` can check all files before it submits any.

use super::git_commit::record_commit;
use super::taken_name::send_or_compare;
use super::{CheckedJob, JobSource, SubmitArgs, outside_inputs, run_warnings, send};
use crate::error::CliError;
use crate::output::note;
use crate::upload::{gather_files, send_files};
use std::path::Path;
use tidegate_api::{SubmitAnswer, SubmitRequest, friendly_name};
use tidegate_client::{Client, Upload};
use tidegate_spec::{CommandJob, SpecError};

/// A job whose paths are replaced by the addresses of content that is not sent yet.
pub(crate) struct JobFile {
    pub(crate) job: CommandJob,
    without_effect: Vec<SpecError>,
    upload: Upload,
    earlier_job: Option<CommandJob>,
}

impl JobFile {
    /// Reads the job and all that it names, without a server.
    pub(crate) fn read(file: &Path) -> Result<JobFile, CliError> {
        let source = JobSource::File(file);
        let CheckedJob { mut job, without_effect } = SubmitArgs::default().with_options(source.read()?)?;
        record_commit(&mut job, source.folder());
        let (upload, earlier_job) = gather_files(&mut job, source.folder())?;
        Ok(JobFile { job, without_effect, upload, earlier_job })
    }

    /// Asks the server whether it would accept the job. Returns whether the run exists already.
    pub(crate) fn dry_run(&self, client: &Client) -> Result<bool, CliError> {
        outside_inputs::check(client, &self.job)?;
        run_warnings::warn_about_keys(client, &self.job, self.without_effect.clone());
        Ok(send_or_compare(client, &self.request(client)?, None, |request| client.dry_run(request))?.known)
    }

    pub(crate) fn submit(&self, client: &Client) -> Result<SubmitAnswer, CliError> {
        send_files(&self.upload, client)?;
        let answer = send(client, self.request(client)?, self.earlier_job.clone())?;
        answer.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
        run_warnings::warn(client, &self.job);
        Ok(answer)
    }

    fn request(&self, client: &Client) -> Result<SubmitRequest, CliError> {
        Ok(SubmitRequest {
            name: Some(self.job.name.clone().unwrap_or_else(friendly_name)),
            job: serde_json::to_value(&self.job).map_err(anyhow::Error::from)?,
            count: None,
            experiment: None,
            workspace: client.workspace(),
        })
    }
}
