//! Exposes the steps of `tidegate submit FILE` separately, so that `tidegate apply` can check all files before it
//! submits any.

use super::git_commit::record_commit;
use super::pipeline::locate_error;
use super::taken_name::send_or_compare;
use super::{CheckedJob, JobSource, SourceJob, SubmitArgs, outside_inputs, run_warnings, send};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::{SubmitAnswer, SubmitRequest, friendly_name};
use tidegate_client::{Client, CodeOptions, Upload};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::upload::{gather_files, send_files};
use tidegate_spec::{CommandJob, Document, PipelineDocument, SpecError};

/// A job whose local paths have been replaced by content addresses, with the content that is still to be uploaded.
pub struct JobFile {
    /// The job. For a pipeline, it holds only the name, labels and settings.
    pub job: CommandJob,
    pub(crate) pipeline: Option<PipelineDocument>,
    without_effect: Vec<SpecError>,
    upload: Upload,
}

impl JobFile {
    /// Reads the job in `file` and all files that it refers to, without contacting a server.
    pub fn read(file: &Path) -> Result<JobFile, CliError> {
        let source = JobSource::File(file);
        JobFile::gather(source.read()?, source.folder())
    }

    /// Creates a `JobFile` from the job of a schedule, whose paths are relative to `folder`, without contacting a
    /// server.
    pub fn of(document: Document, folder: &Path) -> Result<JobFile, CliError> {
        match document {
            Document::Command(job) => JobFile::gather(SourceJob::Command(job), folder),
            Document::Pipeline(document) => JobFile::gather(SourceJob::Pipeline(document), folder),
            other => {
                Err(CliError::Usage(format!("`create_job` must be a job, but is of kind `{}`", other.kind())))
            }
        }
    }

    fn gather(job: SourceJob, folder: &Path) -> Result<JobFile, CliError> {
        let CheckedJob { mut job, without_effect } = match job {
            SourceJob::Command(job) => SubmitArgs::default().with_options(*job)?,
            SourceJob::Pipeline(mut document) => {
                let upload = super::pipeline::gather(&mut document, folder, CodeOptions::default())?.upload;
                let job = document.read_head()?;
                let without_effect = document.list_bare_durations();
                let pipeline = Some(*document);
                return Ok(JobFile { job, pipeline, without_effect, upload });
            }
        };
        record_commit(&mut job, folder);
        super::checkout::record_checkout(&mut job, folder);
        let upload = gather_files(&mut job, folder)?;
        Ok(JobFile { job, pipeline: None, without_effect, upload })
    }

    /// Returns the job as JSON for the REST API.
    pub fn json(&self) -> Value {
        self.pipeline.as_ref().map_or_else(|| json!(self.job), |document| document.json.clone())
    }

    /// Checks with a dry run that the server would accept the job. Returns `true` if the run already exists.
    pub fn dry_run(&self, client: &Client) -> Result<bool, CliError> {
        outside_inputs::check(client, &self.job)?;
        run_warnings::warn_about_keys(&self.without_effect);
        let preview = send_or_compare(client, &self.request(client), |request| client.dry_run(request));
        Ok(preview.map_err(|error| self.locate_error(error))?.known)
    }

    pub(crate) fn send_files(&self, client: &Client) -> Result<(), CliError> {
        send_files(&self.upload, client)
    }

    /// Uploads the job's files for a schedule, and prints the same warnings as a submission.
    pub fn send_for_schedule(&self, client: &Client) -> Result<(), CliError> {
        outside_inputs::check(client, &self.job)?;
        run_warnings::warn_about_keys(&self.without_effect);
        // Compile the pipeline locally, so that an error shows its line number, which the server does not know.
        if let Some(document) = &self.pipeline {
            super::pipeline::compile(document, client)?;
        }
        if self.job.name.is_some() {
            note(
                "warning: the job's `name` has no effect, since runs are named after the schedule and the time",
            );
        }
        self.send_files(client)
    }

    pub fn submit(&self, client: &Client) -> Result<SubmitAnswer, CliError> {
        self.send_files(client)?;
        let result = send(client, &self.request(client));
        let result = result.map_err(|error| self.locate_error(error))?;
        result.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
        run_warnings::warn(client, &self.job);
        Ok(result)
    }

    fn locate_error(&self, error: CliError) -> CliError {
        match &self.pipeline {
            Some(document) => locate_error(document, error),
            None => error,
        }
    }

    fn request(&self, client: &Client) -> SubmitRequest {
        SubmitRequest {
            name: Some(self.job.name.clone().unwrap_or_else(friendly_name)),
            job: self.json(),
            count: None,
            experiment: None,
            workspace: client.workspace(),
        }
    }
}
