//! `tidegate backup schedule` sets, shows and triggers the backups that the cluster makes itself.

use super::source::read_key;
use anyhow::anyhow;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_api::{BackupSchedule, BackupScheduleView, BackupTrigger};
use tidegate_client::{Client, ClientError};
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, pairs, size, span};
use tidegate_console::upload::progress;

const DEFAULT_INTERVAL_SECONDS: u64 = 86_400;
const DEFAULT_KEPT: u32 = 7;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum BackupScheduleCommand {
    /// Set where and how often the cluster backs itself up, and wait for the first backup
    Set(BackupScheduleArgs),
    /// Show the schedule and the result of the last backup
    Show,
    /// Make the next scheduled backup now, and wait for it
    Run(BackupTriggerArgs),
    /// End the scheduled backups; their files are kept
    Delete,
}

#[derive(Debug, Args)]
pub(crate) struct BackupScheduleArgs {
    /// Absolute path of a directory on the controllers, or `azureml://datastores/NAME/paths/PATH`
    target: String,
    /// Time between two backups; a new schedule has `1d`
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    every: Option<Duration>,
    /// Number of generations to keep; a new schedule keeps 7
    #[arg(long, value_name = "N")]
    keep: Option<u32>,
    /// Encrypt the backups for the key in this file, which is not sent; a datastore needs one
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupTriggerArgs {
    /// Verify and repair all of the old content instead of a share
    #[arg(long)]
    verify_all: bool,
}

impl BackupScheduleCommand {
    pub(super) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let started = match self {
            Self::Show => return format.print(&client.get_backup_schedule()?, render),
            Self::Delete => {
                client.delete_backup_schedule()?;
                note("the cluster no longer backs itself up; the backups that it has made are kept");
                return format.print(&serde_json::json!({"deleted": true}), |_| String::new());
            }
            Self::Set(args) => args.set(client)?,
            Self::Run(BackupTriggerArgs { verify_all }) => {
                client.trigger_backup(&BackupTrigger { verify_all })?
            }
        };

        note("waiting for the backup; it goes on if you press Ctrl-C");
        let view = wait_for_end(client, started)?;
        format.print(&view, render)?;
        match view.last.and_then(|last| last.failure) {
            Some(failure) => {
                Err(anyhow!("the backup has failed, and the cluster will try again: {failure}").into())
            }
            None => Ok(()),
        }
    }
}

impl BackupScheduleArgs {
    /// Sets the schedule. What the options leave out stays as it is.
    fn set(self, client: &Client) -> Result<BackupScheduleView, CliError> {
        let key = self.key.as_deref().map(read_key).transpose()?;
        let (every_s, keep) = match client.get_backup_schedule() {
            Ok(present) => (present.schedule.every_s, present.schedule.keep),
            Err(ClientError::Refused(problem)) if problem.status == 404 => {
                (DEFAULT_INTERVAL_SECONDS, DEFAULT_KEPT)
            }
            Err(error) => return Err(error.into()),
        };
        Ok(client.set_backup_schedule(&BackupSchedule {
            target: self.target,
            workspace: client.workspace(),
            every_s: self.every.map_or(every_s, |every| every.as_secs()),
            keep: self.keep.unwrap_or(keep),
            public_key: key.map(|key| key.to_recipient().hex()),
        })?)
    }
}

fn wait_for_end(client: &Client, mut view: BackupScheduleView) -> Result<BackupScheduleView, CliError> {
    let mut bar = ProgressBar::hidden();
    while view.pending {
        if let Some((done, total)) = view.progress {
            if bar.length() != Some(total) {
                bar.finish_and_clear();
                bar = progress("backing up", total);
            }
            bar.set_position(done);
        }
        std::thread::sleep(POLL_INTERVAL);
        view = client.get_backup_schedule()?;
    }
    bar.finish_and_clear();
    Ok(view)
}

fn render(view: &BackupScheduleView) -> String {
    let BackupSchedule { target, every_s, keep, .. } = &view.schedule;
    let last = view.last.as_ref();
    let written = last.filter(|last| last.generations > 0);
    let damaged = last.filter(|last| last.damaged_files > 0);
    pairs([
        ("target", Some(target.clone())),
        ("every", Some(span(*every_s as f64))),
        ("keeps", Some(count(*keep as usize, "generation"))),
        ("encrypted", Some(if view.encrypted { "yes" } else { "no" }.to_owned())),
        (
            "last backup",
            Some(last.and_then(|last| last.last_success.clone()).map_or("none".to_owned(), |time| time.0)),
        ),
        ("failure", last.and_then(|last| Some(format!("at {}: {}", last.started.0, last.failure.as_ref()?)))),
        ("series", written.map(|last| format!("{}, written by c{}", last.place, last.controller))),
        ("has", written.map(|last| count(last.generations as usize, "generation"))),
        ("size", written.map(|last| size(last.bytes))),
        ("copied", written.map(|last| size(last.copied_bytes))),
        ("replaced", damaged.map(|last| count(last.damaged_files as usize, "damaged file"))),
        ("next", Some(view.next.clone().map_or("now".to_owned(), |time| time.0))),
    ])
}
