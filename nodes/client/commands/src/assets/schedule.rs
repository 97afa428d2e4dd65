//! `tidegate schedule`. A schedule has one version, so its commands differ from those of other kinds.

use super::file::{AssetFile, print_warnings};
use super::kind::KindCommands;
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use clap::{ArgMatches, Command, Subcommand};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::{AssetPut, AssetView, ScheduleStatus, ScheduledTime};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::file_argument::FileArgument;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, table};
use tidegate_spec::{Converted, ScheduleFile, SpecError};
use tidegate_submit::JobFile;
use tidegate_types::asset::{AssetKind, KindType, LATEST, ScheduleKind};

#[derive(Debug, Subcommand)]
enum ScheduleSubcommand {
    /// Create or update a schedule from a file
    Apply {
        #[command(flatten)]
        file: FileArgument,
        /// Name of the schedule; overrides the name in the file
        #[arg(short, long)]
        name: Option<String>,
    },
    /// List schedules with their next and last runs
    List,
    /// Show a schedule's job and its upcoming and recent runs
    Show {
        /// Name of the schedule
        name: String,
    },
    /// Submit the job of a schedule now, as your own run
    #[command(alias = "trigger")]
    Run {
        /// Name of the schedule
        name: String,
    },
    /// Pause a schedule; its existing runs continue
    #[command(alias = "disable")]
    Pause {
        /// Name of the schedule
        name: String,
    },
    /// Resume a schedule, skipping the runs that it missed
    #[command(alias = "enable")]
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Delete schedules; their runs are kept
    Delete {
        /// Names of the schedules
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

impl KindCommands for ScheduleKind {
    fn command(&self) -> Command {
        ScheduleSubcommand::augment_subcommands(Command::new(self.kind().name))
            .about("Submit a job on a schedule")
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<ScheduleSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let ScheduleFile { name, definition, job, warnings } = ScheduleFile::read(path)?;
        print_warnings(&warnings);
        let mut file = AssetFile::new(self.kind(), name, definition);
        if let Some((job, folder)) = job {
            let job = JobFile::of(job, &folder).map_err(|error| in_override(error, path))?;
            file.put.definition["create_job"] = job.json();
            file.job = Some(Box::new(job));
        }
        Ok(file)
    }

    /// Stores the schedule, and prints a warning if that gives it another owner.
    fn put(&self, name: &str, wanted: &AssetPut, client: &Client) -> Result<AssetView, CliError> {
        let before = client.schedule_status(name).ok().map(|status| status.owner);
        let applied = client.put_asset(AssetKind::SCHEDULE, name, wanted)?;
        let owner = applied.definition.as_ref().and_then(|keys| keys["owner"].as_str()).unwrap_or_default();
        if let Some(before) = before.filter(|before| before != owner) {
            note(format_args!(
                "warning: schedule {name} belonged to {before}; it and its later runs now belong to {owner}"
            ));
        }
        Ok(applied)
    }

    fn collect_findings(
        &self,
        path: &Path,
        converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        if converted.is_some() {
            return Ok(Vec::new());
        }
        Ok(ScheduleFile::read(path).map_or_else(|error| vec![error], |schedule| schedule.warnings))
    }

    fn rest_body(&self, path: &Path) -> Result<Option<Value>, SpecError> {
        Ok(Some(ScheduleFile::read(path)?.rest_body()))
    }
}

/// Attributes an `error` in a key with which `schedule` overrides its job to the schedule's file. Such keys have line
/// 0, since they are not in the job's file.
fn in_override(error: CliError, schedule: &Path) -> CliError {
    let CliError::Spec(errors) = &error else { return error };
    let Some(wrong) = errors.iter().find(|error| error.place().line == Some(0)) else { return error };
    let key = wrong.place().key.as_deref().unwrap_or_default();
    CliError::Usage(format!("{}: create_job.{key}: {}", schedule.display(), wrong.problem()))
}

impl AssetAction for ScheduleSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        let brief = |status: ScheduleStatus| {
            format.print(&status, |status| format!("{}: {}", status.name, outlook(status)))
        };
        match *self {
            ScheduleSubcommand::Apply { file, name } => {
                let (name, file) = AssetFile::read_named(AssetKind::SCHEDULE, &file.path(), name)?;
                let before = client.asset(AssetKind::SCHEDULE, &name, LATEST).ok().map(|asset| asset.version);
                let version = file.send(&name, client)?.version;
                let effect = before
                    .map_or("created", |before| if before == version { "unchanged" } else { "changed" });
                note(format_args!("schedule {name} {effect}"));
                brief(client.schedule_status(&name)?)
            }
            ScheduleSubcommand::List => format.print(&client.schedule_statuses()?, |page| list(&page.items)),
            ScheduleSubcommand::Show { name } => {
                let status = client.schedule_status(&name)?;
                let definition =
                    client.asset(AssetKind::SCHEDULE, &name, LATEST)?.definition.unwrap_or_default();
                let mut all = json!(status);
                all["definition"] = definition.clone();
                format.print(&all, |_| show(&status))?;
                if format != OutputFormat::Table {
                    return Ok(());
                }
                let mut keys = definition.as_object().cloned().unwrap_or_default();
                keys.retain(|key, _| !key.starts_with("owner"));
                OutputFormat::Yaml.print(&keys, |_| String::new())
            }
            ScheduleSubcommand::Run { name } => {
                let triggered = client.trigger_schedule(&name)?;
                triggered.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
                let output = json!({"name": triggered.run, "warnings": triggered.warnings});
                format.print(&output, |_| triggered.run)
            }
            ScheduleSubcommand::Pause { name } => brief(client.pause_schedule(&name, true)?),
            ScheduleSubcommand::Resume { name } => brief(client.pause_schedule(&name, false)?),
            ScheduleSubcommand::Delete { names } => format.delete_each(&names, Some(client), |name| {
                client.delete_schedule(name)?;
                note(format_args!("schedule {name} is deleted; its runs stay"));
                Ok(())
            }),
        }
    }
}

fn outlook(status: &ScheduleStatus) -> String {
    match (&status.unusable, status.next_times.first()) {
        (Some(why), _) => format!("submits nothing: {why}"),
        _ if status.paused => "paused".to_owned(),
        (None, Some(next)) => format!("next at {next}"),
        (None, None) => "ended: no time of its trigger is to come".to_owned(),
    }
}

fn outcome(time: &ScheduledTime) -> String {
    let state = time.state.map_or_else(|| "deleted".to_owned(), |state| state.to_string());
    let state = if time.reused { format!("{state}, all steps reused") } else { state };
    let done = time
        .run
        .as_ref()
        .map_or_else(|| time.reason.clone().unwrap_or_default(), |run| format!("{run} ({state})"));
    match time.missed {
        0 => done,
        missed => format!(
            "{done}; {} missed while the server was down or could not submit runs",
            count(missed as usize, "earlier time")
        ),
    }
}

/// Formats the schedules as a table. Reasons are printed below the table, which would truncate them.
fn list(all: &[ScheduleStatus]) -> String {
    let mut reasons = String::new();
    let mut row = |status: &ScheduleStatus| {
        let last = status.last_times.first();
        let odd = last.filter(|last| status.unusable.is_none() && (last.reason.is_some() || last.missed > 0));
        reasons.extend(odd.map(|last| format!("\n{} at {}: {}", status.name, last.due, outcome(last))));
        reasons.extend(status.unusable.as_ref().map(|_| format!("\n{} {}", status.name, outlook(status))));
        reasons.extend(status.warnings.iter().map(|warning| format!("\nwarning: {warning}")));
        let state = match last {
            _ if status.paused => "paused",
            _ if !status.warnings.is_empty() => "blocked",
            _ if status.next_times.is_empty() => "ended",
            _ if status.unusable.is_some() => "failing",
            Some(last) if last.was_refused() => "failing",
            _ => "active",
        };
        let run = status
            .last_times
            .iter()
            .find(|time| time.run.is_some())
            .map(|time| outcome(&ScheduledTime { missed: 0, ..time.clone() }));
        let next = |at: usize| status.next_times.get(at).cloned().unwrap_or_default();
        [
            status.name.clone(),
            state.to_owned(),
            status.owner.clone(),
            next(0),
            next(1),
            run.unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = all.iter().map(&mut row).collect();
    table(["NAME", "STATE", "OWNER", "NEXT", "THEN", "LAST RUN"], rows) + &reasons
}

fn show(status: &ScheduleStatus) -> String {
    let mut lines = vec![format!("{} of {}: {}", status.name, status.owner, outlook(status))];
    lines.extend(status.last_times.iter().rev().map(|time| format!("  {}  {}", time.due, outcome(time))));
    lines.extend(status.next_times.iter().map(|time| format!("  {time}  to come")));
    lines.extend(status.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_list_shows_why_a_schedule_is_blocked() {
        let status = json!({
            "name": "tick", "workspace": "default", "owner": "ada", "paused": false,
            "next_times": ["2030-01-01T00:00:00Z"], "last_times": [], "warnings": ["the disk is full"],
        });
        let text = list(&[serde_json::from_value(status).unwrap()]);
        assert!(text.contains("tick  blocked") && text.ends_with("\nwarning: the disk is full"), "{text}");
    }

    #[test]
    fn missed_schedule_message_mentions_downtime_and_failed_submits() {
        let time = json!({"due": "2030-01-01T00:00:00Z", "run": "tick-3", "state": "Completed", "reused": false, "missed": 2});
        assert_eq!(
            outcome(&serde_json::from_value(time).unwrap()),
            "tick-3 (Completed); 2 earlier times missed while the server was down or could not submit runs"
        );
    }
}
