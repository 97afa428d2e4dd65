//! Writes the subject and the text of a personal message.

use super::DueMessage;
use super::results::{self, FailedAttempt};
use super::session_wording::{self, SessionEvent, SessionMessage};
use crate::error::ReconcileResult;
use crate::runs::{checkpoints::RunCheckpoints, live, sessions};
use crate::services::Services;
use crate::waste::{self, WasteFilter};
use tidegate_api::{WasteRow, format_wall};
use tidegate_controller::summarize_event;
use tidegate_scheduler::State;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::WallMicros;

/// The number of teams, people and runs that a weekly report names.
const REPORT_ROWS: usize = 10;

struct MessageDraft<'a> {
    app: &'a Services,
    state: State,
    due: &'a DueMessage,
    /// Whether the recipient may see what the run has printed.
    shows_logs: bool,
    reason: String,
    sections: String,
}

/// Returns the subject and the text. `is_own` tells whether they go to an address of the person's own.
pub(super) async fn write_message(
    app: &Services,
    due: &DueMessage,
    is_own: bool,
) -> ReconcileResult<(String, String)> {
    let event = &due.queued.event;
    let state = app.read(|core| core.state().fork()).await?;
    // The person may have lost their role while the message waited.
    let may_read = state.users().role(&due.user, event.data.get("workspace").map(String::as_str)).is_some();
    let reason = event.data.get("reason").cloned().unwrap_or_default();
    let mut draft =
        MessageDraft { app, state, due, shows_logs: is_own && may_read, reason, sections: String::new() };
    match draft.word_for_session().await {
        Ok(Some(message)) => return Ok(draft.finish_for_session(message)),
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "cannot tell whether a message is about a session"),
    }
    let mut failure = None;
    if let Ok(id) = draft.get("run_id").parse().map(RunId) {
        // A failure must be reported even while history or the log cannot be read.
        match draft.add_results(id).await {
            Ok(found) => failure = found,
            Err(error) => {
                draft.add_section("The run's log and metrics cannot be read now", &[error.to_string()])
            }
        }
    } else if event.kind == "usage.weekly" {
        draft.add_report().await?;
    }
    let commands = draft.list_commands(failure.as_ref());
    draft.add_section("What you can do", &commands);
    let subject = summarize_event(event);
    let reason = tidegate_spec::hide_passwords(&draft.reason).replace(char::is_control, " ");
    let (colon, link) = (if reason.is_empty() { "" } else { ": " }, draft.find_link());
    let text = format!("Tidegate: {subject}{colon}{reason}\n{}\n{link}\n", draft.sections);
    Ok((subject, text))
}

impl MessageDraft<'_> {
    fn get(&self, key: &str) -> &str {
        self.due.queued.event.data.get(key).map_or("", String::as_str)
    }

    /// Adds indented lines, so that a user's text cannot pass for a part of the message itself.
    fn add_section(&mut self, title: &str, lines: &[String]) {
        if !lines.is_empty() {
            self.sections += &format!("\n{title}:\n");
            self.sections
                .extend(lines.iter().map(|line| format!("    {}\n", line.replace(char::is_control, " "))));
        }
    }

    /// Returns the words of a message about a session, or `None` if it needs those of other runs.
    async fn word_for_session(&self) -> ReconcileResult<Option<SessionMessage>> {
        let Ok(id) = self.get("run_id").parse().map(RunId) else { return Ok(None) };
        let Some(job) = sessions::load_job(self.app, id).await? else { return Ok(None) };
        let kind = self.due.queued.event.kind.as_str();
        let mut is_timed_out = kind == "run.timed_out";
        if kind == "run.failed" {
            let failure = results::find_failure(self.app, &self.state, id, self.due.queued.happened).await?;
            is_timed_out = failure.is_some_and(|failure| failure.is_timed_out);
        }
        let run = live::run(self.app, self.get("workspace").to_owned(), self.get("run").to_owned()).await?;
        let has_unix_home = crate::homes::find_unix_user(self.app, &run.owner).is_some();
        let event = SessionEvent {
            kind,
            name: &run.name,
            owner: self.get("owner"),
            job: &job,
            is_timed_out,
            has_unix_home,
        };
        let Some(mut message) = session_wording::write(&event) else { return Ok(None) };

        if !message.files.is_empty() && !job.uses_home() {
            let found = RunCheckpoints::read_as(self.app, Some(&run.owner), &run, 0).await?;
            if found.saves.first().is_some_and(|files| !files.entries.is_empty()) {
                message.offer_own_files(&run.name);
            } else {
                message.files = vec!["The session has left no files.".to_owned()];
            }
        }
        Ok(Some(message))
    }

    fn finish_for_session(mut self, message: SessionMessage) -> (String, String) {
        let SessionMessage { subject, reason, files, commands } = message;
        self.add_section("Your files", &files);
        self.add_section("What you can do", &self.complete_commands(&commands));
        let colon = if reason.is_empty() { "" } else { ": " };
        let text = format!("Tidegate: {subject}{colon}{reason}\n{}\n{}\n", self.sections, self.find_link());
        (subject, text)
    }

    async fn add_results(&mut self, id: RunId) -> ReconcileResult<Option<FailedAttempt>> {
        let queued = &self.due.queued;
        let has_failed = matches!(queued.event.kind.as_str(), "run.failed" | "run.timed_out");
        let mut failure = None;
        if has_failed {
            // The recorded reason can quote a log, as that of a pipeline does.
            if !self.shows_logs {
                self.reason.clear();
            }
            failure = results::find_failure(self.app, &self.state, id, queued.happened).await?;
        }
        let row = crate::runs::history::query(self.app, move |history| Ok(history.run(id)?)).await?;
        self.add_section(
            "Name",
            &Vec::from_iter(row.and_then(|row| row.display_name).map(|name| format!("{name:.200}"))),
        );
        if let Some(failure) = &failure {
            let cause = failure.plain_cause.iter().filter(|cause| **cause != self.reason);
            let cause: Vec<String> = cause.map(|cause| format!("{}: {cause}", failure.selector)).collect();
            self.add_section("Cause", &cause);
            if self.shows_logs {
                let lines = failure.read_last_lines(self.app).await?;
                self.add_section("Last lines of the log", &lines);
            }
        }
        let metrics = results::list_metrics(self.app, &self.state, id).await?;
        let has_ended = has_failed || matches!(queued.event.kind.as_str(), "run.completed" | "run.canceled");
        self.add_section(if has_ended { "Final metrics" } else { "Latest metrics" }, &metrics);
        Ok(failure)
    }

    async fn add_report(&mut self) -> ReconcileResult<()> {
        let (monday, _) = Period::Week.around(self.due.queued.happened);
        let week = Period::Week.around(WallMicros(monday.0.saturating_sub(1)));
        let (users, reader) = (self.state.users().clone(), self.due.user.clone());
        let covers_others = self.due.subscription.reports_on_others;
        let includes = move |workspace: &str, _: &str, user: &str| {
            users
                .role(&reader, Some(workspace))
                .is_some_and(|role| user == reader || (covers_others && role >= AccessRole::Operator))
        };
        let report = waste::build_report(
            self.app,
            WasteFilter { period: week, includes: Box::new(includes), runs: REPORT_ROWS },
        )
        .await?;
        let lead = if report.users.is_empty() { "nothing was reserved in " } else { "" };
        self.reason = format!("{lead}the week from {:.10} (UTC)", format_wall(week.0));
        let teams = if covers_others { report.teams } else { Vec::new() };
        for (title, rows) in
            [("Teams", teams), ("People", report.users), ("Runs that left the most idle", report.runs)]
        {
            let mut lines: Vec<String> = rows.iter().take(REPORT_ROWS).flat_map(describe_waste).collect();
            lines.extend(
                (rows.len() > REPORT_ROWS).then(|| format!("(and {} more)", rows.len() - REPORT_ROWS)),
            );
            self.add_section(title, &lines);
        }
        Ok(())
    }

    fn list_commands(&self, failure: Option<&FailedAttempt>) -> Vec<String> {
        let run = if self.get("step").is_empty() { self.get("run") } else { self.get("step") };
        let logs = format!("logs {}", failure.map_or(run, |failure| failure.selector.as_str()));
        let failed = failure.and_then(|failure| failure.selector.split(' ').next()).unwrap_or(run);
        let (retry, extend) = (format!("run retry {run}"), format!("run set {failed} time=DURATION"));
        let commands = match self.due.queued.event.kind.as_str() {
            _ if failure.is_some_and(|failure| failure.is_timed_out) => vec![logs, extend, retry],
            _ if failure.is_some_and(|failure| failure.is_out_of_memory) && failed == run => {
                match self.find_larger_memory() {
                    Some(mib) => vec![logs, format!("run continue {run} --memory {mib}Mi")],
                    None => vec![logs, format!("show {run}")],
                }
            }
            "run.failed" | "run.timed_out" => vec![logs, retry],
            "run.completed" => vec![format!("show {run}"), format!("download {run}")],
            "run.started" | "run.started_late" => vec![format!("{logs} --follow")],
            "run.time_limit_50" | "run.time_limit_80" | "run.time_limit_90" => vec![extend],
            "run.preempted" | "run.evicted" => vec![format!("explain {run}")],
            "run.saved" => vec![format!("download {run} --checkpoint")],
            "run.diverged" => vec![format!("show {run}"), format!("run saves {run}")],
            "run.stalled" => vec![format!("run stacks {run}"), format!("cancel {run}")],
            "run.idle_gpus" => vec![format!("top {run}"), format!("cancel {run}")],
            "booking.upcoming" => vec![format!("booking show {}", self.get("booking"))],
            "budget.nearly_used" => {
                vec!["quota list".to_owned(), "cost".to_owned(), "usage --waste".to_owned()]
            }
            "usage.weekly" => vec!["usage --waste".to_owned()],
            _ if run.is_empty() => vec!["notify show".to_owned()],
            _ => vec![format!("show {run}")],
        };
        self.complete_commands(&commands)
    }

    /// Adds the program's name and the workspace to each of `commands`.
    fn complete_commands(&self, commands: &[String]) -> Vec<String> {
        let scope = match self.get("workspace") {
            "" | DEFAULT_WORKSPACE => String::new(),
            workspace => format!(" --workspace {workspace}"),
        };
        commands.iter().map(|command| format!("tidegate {command}{scope}")).collect()
    }

    /// Returns twice the memory that the run has requested, in MiB, if its pool is sure to allow that.
    fn find_larger_memory(&self) -> Option<u64> {
        let id = RunId(self.get("run_id").parse().ok()?);
        let run = self.state.run(id)?;
        let Need::Part(part) = run.need else { return None };
        let class = self.state.settings(id).and_then(|settings| settings.class.as_deref());
        let has_rules = !self.state.find_run_rules(run.pool, class).is_empty();
        let max = self.state.pool(run.pool)?.capacity().memory_mib;
        Some(2 * part.memory_mib).filter(|mib| !has_rules && (1..=max).contains(mib))
    }

    fn find_link(&self) -> String {
        let controller = &self.app.controller;
        let own = self
            .state
            .controllers()
            .find(|(id, _)| id.0 == controller.membership().id)
            .map(|(_, own)| own.card.http.as_str());
        let portal = controller
            .notification_settings()
            .portal_url
            .as_deref()
            .or(own)
            .unwrap_or_default()
            .trim_end_matches('/');
        match (self.get("run"), self.get("pool"), self.get("workspace")) {
            ("", "", _) => format!("{portal}/"),
            ("", pool, workspace) => format!("{portal}/pools/{pool}?workspace={workspace}"),
            (run, _, workspace) => format!("{portal}/runs/{run}?workspace={workspace}"),
        }
    }
}

fn describe_waste(row: &WasteRow) -> Vec<String> {
    let name = match (&row.run, &row.user) {
        (Some(run), Some(user)) => format!("{run} of {user}"),
        _ => row.user.as_deref().or(row.team.as_deref()).unwrap_or("no team").to_owned(),
    };
    let mut lines = vec![format!("{name}, in workspace {}", row.workspace)];
    for (unit, hours) in [("GPU", row.gpu_hours), ("vCPU", row.vcpu_hours), ("GiB", row.memory_gib_hours)] {
        if hours.reserved > 0.0 {
            lines.push(format!(
                "  {:.1} {unit}-hours: {:.1} used, {:.1} idle, {:.1} unknown",
                hours.reserved, hours.used, hours.idle, hours.unknown
            ));
        }
    }
    lines.extend(row.advice.iter().map(|advice| format!("  {advice}")));
    lines
}
