//! Completes a command job with what the server knows, and submits it: in one request if possible, and otherwise in several.

use super::code_upload::JobFiles;
use super::source::JobSource;
use super::{
    CheckedJob, SubmitArgs, active_environment, command_warnings, dry_run, outside_inputs, run_warnings,
    sbatch, taken_name,
};
use anyhow::anyhow;
use std::path::Path;
use tidegate_api::{ShellCreate, SubmissionRequest, SubmitAnswer, SubmitRequest};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::has_run_token;
use tidegate_console::output::{OutputFormat, begin_draft, discard_draft, note, publish_draft};
use tidegate_console::upload::{send_files, send_missing};
use tidegate_spec::CommandJob;

/// The client with which `sbatch` has prepared a script.
pub(crate) struct ScriptConnection<'a> {
    pub(crate) client: &'a Client,
    /// The variables of the script's shell, if they are not stored yet.
    pub(crate) shell: Option<&'a ShellCreate>,
}

/// A job with everything that does not depend on the server's settings.
pub(crate) struct JobDraft<'a> {
    pub(crate) checked: CheckedJob,
    pub(crate) source: Option<JobSource<'a>>,
    pub(crate) count: Option<u32>,
    /// The variables of a batch script's shell, if they are not stored yet.
    pub(crate) shell: Option<&'a ShellCreate>,
    /// The name of a run that gets no other. It is chosen once, so that a job which is built twice is queued once.
    pub(crate) random_name: String,
}

/// Calls `submit` with a client that takes shortcuts. If it fails with cached settings, its messages are dropped, and it is
/// called again with those of the server.
pub(crate) fn try_with_cache(
    client: &Client,
    submit: &dyn Fn(&Client) -> Result<(), CliError>,
) -> Result<(), CliError> {
    // The server would refuse a run's token, and add that to the audit log.
    if has_run_token(client) {
        return submit(client);
    }
    let client = client.with_shortcuts();
    begin_draft();
    let result = submit(&client);
    if result.as_ref().is_err_and(|error| !error.is_transient()) && client.relies_on_cache() {
        discard_draft();
        client.forget_cache();
        return submit(&client);
    }
    publish_draft();
    result
}

impl SubmitArgs {
    pub(crate) fn send_job(
        &self,
        client: &Client,
        draft: &JobDraft<'_>,
        format: OutputFormat,
    ) -> Result<(), CliError> {
        let source = draft.source;
        let mut job = draft.checked.job.clone();
        outside_inputs::check(client, &job)?;
        if self.environment.is_some()
            && let Some(environment) = super::adapt_environment(client, &job)?
        {
            job.environment = environment;
        }
        // `sbatch` has no `file`. It passes on the shell's variables instead.
        let is_from_shell =
            self.file.is_some() || matches!(source, Some(JobSource::Args(_) | JobSource::File(_)));
        let unused_environment = if is_from_shell && self.environment.is_none() {
            active_environment::apply_default(client, &mut job)?
        } else {
            None
        };
        run_warnings::warn_about_keys(&draft.checked.without_effect);
        let folder = source.map_or(Path::new("."), JobSource::folder);
        let args = source.map_or(&[][..], JobSource::args);
        let is_array = draft.count.is_some() || job.tidegate.array.is_some();
        tidegate_console::command_faults::check_job(&job, is_array)?;
        for warning in command_warnings::command_warnings(&job, folder, args, is_array) {
            note(format_args!("warning: {warning}"));
        }
        // Reading the code may take long, so print what is already certain.
        if !client.relies_on_cache() {
            publish_draft();
        }
        let files = self.gather_code(client, &mut job, source, unused_environment)?;

        let is_one_run = sbatch::SplitArray::find(&job, &self.counterparts)?.is_none();
        if is_one_run
            && !self.dry_run
            && let Some(response) = self.send_at_once(client, draft, &job, &files)?
        {
            return self.finish_job(format, client, &response, &job);
        }
        if client.relies_on_cache() {
            return Err(anyhow!("the server has not confirmed its cached settings").into());
        }
        publish_draft();

        let client = &client.without_shortcuts();
        if let Some(shell) = draft.shell {
            sbatch::store_late(client, shell, &mut job)?;
        }
        send_files(&files.upload, client)?;
        if let Some(array) = sbatch::SplitArray::find(&job, &self.counterparts)? {
            return array.submit(self, format, client);
        }
        let name = self.reserve_name(client, &job)?.unwrap_or_else(|| draft.random_name.clone());
        let request = self.build_request(client, &job, draft.count, Some(name))?;
        if self.dry_run {
            dry_run::run(format, client, &request)?;
            run_warnings::warn(client, &job);
            return Ok(());
        }
        let response =
            taken_name::send_or_compare(client, &request, |request| self.send_once(client, request))
                .inspect_err(|error| sbatch::advise(error, &job))?;
        self.finish_job(format, client, &response, &job)
    }

    /// Submits `job` in one request, and in another after an upload if content is missing. Returns `None` if the server has
    /// declined.
    fn send_at_once(
        &self,
        client: &Client,
        draft: &JobDraft<'_>,
        job: &CommandJob,
        files: &JobFiles,
    ) -> Result<Option<SubmitAnswer>, CliError> {
        let mut name = self.find_name(job);
        let job_numbers = if name.is_none() { sbatch::count_job_numbers(job) } else { None };
        if job_numbers.is_none() {
            name.get_or_insert_with(|| draft.random_name.clone());
        }
        let request = SubmissionRequest {
            run: self.build_request(client, job, draft.count, name)?,
            content: Vec::new(),
            job_numbers,
            shell: draft.shell.cloned(),
            settings_version: None,
            // The warnings about an environment depend on the job's pool, and on the tools of the server's machine.
            with_settings: !job.environment.is_host(),
            find_tools: !job.environment.is_preinstalled(),
            with_quotas: sbatch::may_exceed_quota(job),
        };

        let checking = SubmissionRequest { content: files.upload.list_checked(), ..request.clone() };
        let Some(answer) = client.submit_at_once(checking)? else { return Ok(None) };
        publish_draft();
        if answer.run.is_some() {
            return Ok(answer.run);
        }
        send_missing(&files.upload, client, &answer.missing)?;
        Ok(client.submit_at_once(request)?.and_then(|answer| answer.run))
    }

    fn finish_job(
        &self,
        format: OutputFormat,
        client: &Client,
        response: &SubmitAnswer,
        job: &CommandJob,
    ) -> Result<(), CliError> {
        for warning in &response.warnings {
            note(format_args!("warning: {warning}"));
        }
        self.finish(format, client, response, job)
    }
}

pub(crate) fn send(client: &Client, request: &SubmitRequest) -> Result<SubmitAnswer, CliError> {
    taken_name::send_or_compare(client, request, |request| client.submit(request))
}
