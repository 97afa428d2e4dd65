//! `tidegate schedule`. A schedule has one version, so its commands differ from those of other kinds.

use super::AssetFile;
use crate::error::CliError;
use crate::file_argument::FileArgument;
use crate::output::{OutputFormat, note};
use crate::table::{count, table};
use clap::{Command, Subcommand};
use serde_json::json;
use tidegate_api::{AssetPut, AssetView, ScheduleStatus, ScheduledTime};
use tidegate_client::Client;
use tidegate_scheduler::asset::{AssetKind, LATEST};

#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleSubcommand {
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

pub(super) fn command() -> Command {
    let command = ScheduleSubcommand::augment_subcommands(Command::new(AssetKind::SCHEDULE.name));
    command.about("Submit a job on a schedule").subcommand_required(true).arg_required_else_help(true)
}

impl ScheduleSubcommand {
    pub(super) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let brief =
            |status: ScheduleStatus| format.print(&status, |it| format!("{}: {}", it.name, outlook(it)));
        match self {
            ScheduleSubcommand::Apply { file, name } => {
                let path = file.path();
                let file = AssetFile::read(AssetKind::SCHEDULE, &path)?;
                let nameless = || {
                    CliError::Usage(format!("{} has no `name`; give one with `--name NAME`", path.display()))
                };
                let name = name.or(file.name.clone()).ok_or_else(nameless)?;
                let before = client.asset(AssetKind::SCHEDULE, &name, LATEST).ok().map(|it| it.version);
                let version = file.send(&name, client)?.version;
                let effect =
                    before.map_or("created", |it| if it == version { "unchanged" } else { "changed" });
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
                // Each command that submits prints `name`; programs for earlier releases read `run`.
                let mut answer = json!(triggered);
                answer["name"] = json!(triggered.run);
                format.print(&answer, |_| triggered.run)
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

/// Says so if the schedule gets another owner.
pub(super) fn put(name: &str, wanted: &AssetPut, client: &Client) -> Result<AssetView, CliError> {
    let before = client.schedule_status(name).ok().map(|it| it.owner);
    let applied = client.put_asset(AssetKind::SCHEDULE, name, wanted)?;
    let owner = applied.definition.as_ref().and_then(|it| it["owner"].as_str()).unwrap_or_default();
    if let Some(before) = before.filter(|before| before != owner) {
        note(format_args!(
            "warning: schedule {name} belonged to {before}; it and its later runs now belong to {owner}"
        ));
    }
    Ok(applied)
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
        missed => format!("{done}; {} missed while no server ran", count(missed as usize, "earlier time")),
    }
}

/// Reasons stand below the table, which would cut them.
fn list(all: &[ScheduleStatus]) -> String {
    let mut reasons = String::new();
    let mut row = |it: &ScheduleStatus| {
        let last = it.last_times.first();
        let odd = last.filter(|last| it.unusable.is_none() && (last.reason.is_some() || last.missed > 0));
        reasons.extend(odd.map(|last| format!("\n{} at {}: {}", it.name, last.due, outcome(last))));
        reasons.extend(it.unusable.as_ref().map(|_| format!("\n{} {}", it.name, outlook(it))));
        let state = match last.and_then(|last| last.reason.as_deref()) {
            _ if it.paused => "paused",
            _ if it.next_times.is_empty() => "ended",
            reason if it.unusable.is_some() || reason.is_some_and(|it| it.starts_with("refused")) => {
                "failing"
            }
            _ => "active",
        };
        let run = it
            .last_times
            .iter()
            .find(|time| time.run.is_some())
            .map(|time| outcome(&ScheduledTime { missed: 0, ..time.clone() }));
        let next = |at: usize| it.next_times.get(at).cloned().unwrap_or_default();
        [it.name.clone(), state.to_owned(), it.owner.clone(), next(0), next(1), run.unwrap_or_default()]
    };
    let rows: Vec<_> = all.iter().map(&mut row).collect();
    table(["NAME", "STATE", "OWNER", "NEXT", "THEN", "LAST RUN"], rows) + &reasons
}

fn show(status: &ScheduleStatus) -> String {
    let mut lines = vec![format!("{} of {}: {}", status.name, status.owner, outlook(status))];
    lines.extend(status.last_times.iter().rev().map(|time| format!("  {}  {}", time.due, outcome(time))));
    lines.extend(status.next_times.iter().map(|time| format!("  {time}  to come")));
    lines.join("\n")
}
