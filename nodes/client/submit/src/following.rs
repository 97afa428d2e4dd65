//! Announces a run that was submitted, warns about it, and follows it to its end if the user has asked for that.

use super::{SubmitArgs, run_warnings, sbatch};
use std::io::IsTerminal;
use tidegate_api::{ChildView, RunState, SubmitAnswer};
use tidegate_client::{Client, LogAttempts, RunOutputStream};
use tidegate_console::error::CliError;
use tidegate_console::log::{self, LogTarget};
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::reader_watch::exit_with_reader;
use tidegate_console::warnings::{ClusterNames, is_known_team};
use tidegate_console::{follow, interrupt, wait_reason};
use tidegate_os::env_vars::SLURM_JOB_ID;
use tidegate_spec::CommandJob;

impl SubmitArgs {
    /// Programs and batch scripts that call `sbatch` expect nothing but the job's ID.
    pub(crate) fn shows_hints(&self) -> bool {
        !self.repeats_exit_code
            || (!self.is_quiet && !self.before_name.is_empty() && std::io::stderr().is_terminal())
    }

    fn warn(&self, client: &Client, response: &SubmitAnswer, job: &CommandJob) {
        run_warnings::warn(client, &run_warnings::with_chosen_pool(client, response, job));
        let may_have_notes = match client.find_submitted(&response.name) {
            Some(facts) => facts.details.is_some(),
            None => {
                !self.has_pool_without_rules || job.max_instance_count() > 1 || job.tidegate.begin.is_some()
            }
        };
        if may_have_notes && let Ok(run) = client.clone().without_retries().run(&response.name, None) {
            run_warnings::note_imitated_nodes(&run, job);
            if self.shows_hints() {
                run_warnings::note_defaults(&run);
                run_warnings::note_deferral(&run);
            }
        }
        // With `--wait` or `--stream`, the wait reasons are printed as they change, so no warning is needed.
        if !self.wait && !self.stream {
            run_warnings::warn_about_gang(client, &response.name, job);
        }
        if job.tidegate.hold == Some(true) && !response.known && self.shows_hints() {
            let name = &response.name;
            let workspace = client.workspace_option();
            note(format_args!("the run is held until `tidegate run release {name}{workspace}`"));
        }
        // Omit the hint inside a batch script, where it would end up in that job's output file.
        let is_in_script = std::env::var_os(SLURM_JOB_ID).is_some();
        // A job from `srun` has no output of its own, because its step prints to the caller.
        let has_output =
            job.tidegate.slurm.as_ref().is_some_and(|slurm| slurm.output.as_deref() != Some("/dev/null"));
        if has_output && !self.stream && self.shows_hints() && !is_in_script {
            let logs = format!("tidegate logs -f {}{}", response.name, client.workspace_option());
            note(format_args!("for its output: `{logs}`"));
        }
        sbatch::warn_about_quota(client, &response.name, job);
        if let Some(team) = &job.tidegate.team {
            let run = client.run(&response.name, None).ok();
            ClusterNames::warn(client, |known| {
                let unknown = self.team.as_ref().and_then(|team| known.about_team(team));
                unknown
                    .filter(|_| !is_known_team(client, team))
                    .into_iter()
                    .chain(run.and_then(|run| known.about_team_quota(team, &run.summary)))
                    .collect()
            });
        }
    }

    /// Prints the name of a run for which this command does not wait.
    fn announce(
        &self,
        format: OutputFormat,
        client: &Client,
        response: &SubmitAnswer,
        job: &CommandJob,
    ) -> Result<(), CliError> {
        if !self.is_quiet {
            format
                .print(response, |_| format!("{}{}{}", self.before_name, response.name, self.after_name))?;
        }
        self.warn(client, response, job);
        sbatch::print_held_notes(&response.name);
        Ok(())
    }

    pub(crate) fn finish(
        &self,
        format: OutputFormat,
        client: &Client,
        response: &SubmitAnswer,
        job: &CommandJob,
    ) -> Result<(), CliError> {
        let name = &response.name;
        if response.known {
            note(format_args!("run {name} was accepted before; no new run was submitted"));
        }
        // The address at which a session reaches the API has no portal.
        if self.shows_hints() && !self.session.independent {
            note_page(format, client, name, job);
        }
        if !self.wait && !self.stream {
            return self.announce(format, client, response, job);
        }
        if !self.stream && !self.is_quiet && format == OutputFormat::Table {
            output::print_line(&format!("{}{name}{}", self.before_name, self.after_name))?;
        }
        self.warn(client, response, job);
        output::release_notes();
        let facts = client.find_submitted(name);
        // From here on, the run changes, so the answer to its submission is out of date.
        let client = &client.without_shortcuts();
        interrupt::detach_with(describe_detachment(client, name))?;
        exit_with_reader(RunOutputStream::Stdout);
        wait_reason::explain_wait(client, name);
        let target = LogTarget {
            name,
            element: None,
            rank: None,
            attempts: LogAttempts::All,
            tail: None,
            label: None,
        };
        let is_pipeline =
            facts.map_or_else(|| follow::steps::is_pipeline(client, name), |facts| facts.is_pipeline);
        if self.stream {
            note(format_args!("run {name}"));
        }
        if is_pipeline && follow::trials::is_sweep(client, name) {
            return self.follow_sweep(format, client, name);
        }
        if self.stream && !is_pipeline {
            self.stream_log(client, target, job)?;
        }
        let print = |step: &ChildView, label: &str| {
            let mut run = step.name.iter().filter(|_| step.reused_from.is_none());
            run.try_for_each(|name| {
                log::print_both(client, LogTarget { name, label: Some(label), ..target }, true)
            })
        };
        let status = if is_pipeline {
            follow::steps::wait(client, name, self.stream.then_some(&print))?
        } else {
            follow::wait(client, name)?
        };
        if is_pipeline && self.stream {
            follow::steps::note_reused_logs(client, name)?;
        }
        if self.wait && format != OutputFormat::Table {
            format.print(&client.run(name, None)?, |_| String::new())?;
        }
        self.conclude(client, response, &status)
    }

    /// Prints the output of a command job until it ends.
    fn stream_log(&self, client: &Client, target: LogTarget<'_>, job: &CommandJob) -> Result<(), CliError> {
        let target = self.rank.map_or(Ok(target), |rank| log::resolve_rank_log(client, target, rank))?;
        if self.count.is_some_and(|count| count > 1) || job.tidegate.array.is_some() {
            log::note_other_logs(client, target)?;
        }
        follow::report_pending_results(client, target.name);
        log::print_both(client, target, true)
    }

    pub(crate) fn conclude(
        &self,
        client: &Client,
        response: &SubmitAnswer,
        status: &tidegate_api::RunStatus,
    ) -> Result<(), CliError> {
        if self.is_quiet && status.state == RunState::Completed {
            return Ok(());
        }
        let result = follow::conclude(client, status, !self.stream);
        if response.known && result.is_err() {
            let retry = format!("tidegate retry {}{}", response.name, client.workspace_option());
            note(format_args!(
                "this is the result of the earlier submission; to run it again, use `{retry}` or another name"
            ));
        }
        match result {
            Err(error) if self.repeats_exit_code => Err(sbatch::repeat_exit_code(client, status, error)),
            result => result,
        }
    }
}

/// Prints the address of the run's page in the portal, if the output format is a table. Skips child runs, because a
/// child may be submitted at a port of its parent's node, which has no portal.
fn note_page(format: OutputFormat, client: &Client, name: &str, job: &CommandJob) {
    if format == OutputFormat::Table && job.parent_job_name.is_none() {
        note(format_args!("in the portal: {}", tidegate_console::portal_page::page(client, Some(name))));
    }
}

/// Returns what Ctrl-C prints while the command follows the run `name`.
fn describe_detachment(client: &Client, name: &str) -> String {
    let workspace_option = client.workspace_option();
    format!(
        "the run continues; follow it with `tidegate run logs -f {name}{workspace_option}`, or cancel it with \
         `tidegate run cancel {name}{workspace_option}`"
    )
}
