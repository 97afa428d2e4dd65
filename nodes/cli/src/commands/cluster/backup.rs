//! `tidegate backup` creates and verifies backups, and restores a cluster.

#[cfg(feature = "server")]
mod restore;

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::{OutputFormat, note};
use crate::table::{count, pairs, size};
use crate::upload::progress;
use anyhow::anyhow;
use clap::{Args, Subcommand};
use serde::Serialize;
use std::io;
use std::path::{Path, PathBuf};
use tidegate_api::format_wall;
use tidegate_client::{Client, parse_fingerprint};
use tidegate_store::{BackupError, BackupLoss, BackupManifest, BackupReceiver, BackupSubject, StoredBackup};

const NAMED_LOSSES: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up the running cluster to a directory on this machine
    Create(BackupFolderArgs),
    /// Verify every file of a backup, and show its contents
    Inspect(BackupFolderArgs),
    /// Restore a cluster from a backup or from a controller's data directory
    Restore(BackupRestoreArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BackupFolderArgs {
    /// Directory of the backup
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct BackupRestoreArgs {
    /// Directory of a backup, or data directory of a controller
    #[arg(requires = "data", required_unless_present = "take_over")]
    source: Option<PathBuf>,
    /// Data directory of the new controller; it must be empty or not exist
    #[arg(long, value_name = "DIR", requires = "source")]
    data: Option<PathBuf>,
    /// Require the source to have this CA fingerprint
    #[arg(long, value_name = "HEX", requires = "source", value_parser = parse_fingerprint)]
    fingerprint: Option<[u8; 32]>,
    /// Take over the workers and VMs at the first start; without SOURCE, make the running cluster take over now
    #[arg(long)]
    take_over: bool,
}

/// The summary of a backup that the `backup` commands print.
#[derive(Serialize)]
struct BackupReport {
    folder: PathBuf,
    cluster: String,
    authority: String,
    /// The time of the last change that the backup contains.
    as_of: String,
    release: String,
    open_runs: u64,
    ended_runs: u64,
    nodes: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    copied_bytes: Option<u64>,
    missing_files: u64,
    /// The number of missing files that are still needed and have not been acknowledged as lost.
    lost_files: u64,
    /// The first few of the files counted in `lost_files`.
    #[serde(skip)]
    losses: Vec<BackupLoss>,
}

impl BackupCommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let report = match self {
            BackupCommand::Create(args) => create(&args.folder, &global.client()?)?,
            BackupCommand::Inspect(args) => inspect(&args.folder)?,
            BackupCommand::Restore(args) => match args.source.as_deref().zip(args.data.as_deref()) {
                Some((source, data)) => args.restore(source, data)?,
                None => return take_over(&global.client()?),
            },
        };
        if report.missing_files > 0 && report.lost_files == 0 {
            note(format_args!(
                "warning: runs name {} that the cluster lacked or could not read, such as outputs that have expired or \
                 acknowledged losses",
                count(report.missing_files as usize, "file")
            ));
        }
        format.print(&report, BackupReport::page)?;
        if report.lost_files > 0 { Err(anyhow!(report.describe_losses()).into()) } else { Ok(()) }
    }
}

fn create(folder: &Path, client: &Client) -> Result<BackupReport, CliError> {
    let status = client.status()?;
    let receiver = BackupReceiver::open(folder)?;
    for pack in receiver.damaged_packs() {
        note(format_args!(
            "warning: {} is damaged; check that disk. What the cluster still has is copied again",
            pack.display()
        ));
    }
    if status.standby && receiver.earlier.is_some() {
        return Err(anyhow!(
            "the cluster at {} is a restored copy in standby, and may be older than the backup in {}; choose another directory, \
             or the real cluster with `tidegate context use`",
            client.server(),
            folder.display()
        )
        .into());
    }
    let authority = status.authority;
    if let Some((earlier, authority)) = receiver.earlier.as_ref().zip(authority) {
        let previous = authority.renewal.and_then(|renewal| renewal.former);
        earlier.expect_authority(&[authority.fingerprint].into_iter().chain(previous).collect::<Vec<_>>())?;
    }
    let replaced = receiver.earlier.as_ref().map(|earlier| format_wall(earlier.manifest.subject.created));
    let stream = client.backup(&receiver.present())?;
    let mut bar = None;
    let received = receiver.receive(stream, |bytes| {
        let shown = bar.insert(progress("copying", bytes)).clone();
        move |count| shown.inc(count)
    });
    bar.iter().for_each(|bar| bar.finish_and_clear());
    let received = received?;
    if let Some(as_of) = replaced {
        note(format_args!("this replaces the backup as of {as_of} in {}", folder.display()));
    }
    note(format_args!(
        "{} is a secret: it has the cluster's keys, and so all its secrets. Keep the controllers' configuration files too",
        folder.display()
    ));
    let bytes = received.backup.list_files()?.iter().map(|(_, size)| size).sum();
    let manifest = received.backup.manifest;
    if !manifest.rescued.is_empty() {
        note(format_args!(
            "warning: the cluster has lost {} that this backup keeps from an earlier one; see `tidegate doctor`",
            count(manifest.rescued.len(), "file")
        ));
    }
    Ok(BackupReport {
        copied_bytes: Some(received.copied),
        ..BackupReport::from_manifest(folder, manifest, bytes)
    })
}

fn inspect(folder: &Path) -> Result<BackupReport, CliError> {
    let backup = StoredBackup::open(folder)?;
    let bytes = check(&backup)?;
    note("every file matches its digest");
    Ok(BackupReport::from_manifest(folder, backup.manifest, bytes))
}

/// Verifies a backup by reading all of its files. Returns their total size in bytes.
fn check(backup: &StoredBackup) -> Result<u64, BackupError> {
    let (digests, sizes): (Vec<_>, Vec<u64>) = backup.list_files()?.into_iter().unzip();
    let bytes = sizes.iter().sum();
    let bar = progress("checking", bytes);
    let checked = backup.read(&digests, &mut bar.wrap_write(io::sink()));
    bar.finish_and_clear();
    checked.map(|()| bytes)
}

#[cfg(not(feature = "server"))]
impl BackupRestoreArgs {
    fn restore(&self, _source: &Path, _data: &Path) -> Result<BackupReport, CliError> {
        Err(crate::server_only::to_error("backup restore SOURCE"))
    }
}

fn take_over(client: &Client) -> Result<(), CliError> {
    if !client.status()?.standby {
        note(format_args!(
            "nothing to do: the cluster at {} uses its workers and VMs already",
            client.server()
        ));
        return Ok(());
    }
    client.take_over()?;
    note(
        "the cluster has taken over. If its URL is new, run `tidegate worker join TOKEN` on each machine; their agents keep running",
    );
    Ok(())
}

impl BackupReport {
    fn of(folder: &Path, subject: BackupSubject, bytes: u64, missing_files: u64) -> BackupReport {
        let BackupSubject { cluster, authorities, created, release, open_runs, ended_runs, nodes, .. } =
            subject;
        BackupReport {
            folder: folder.to_owned(),
            cluster,
            authority: authorities.into_iter().next().unwrap_or_default(),
            as_of: format_wall(created),
            release,
            open_runs,
            ended_runs,
            nodes,
            bytes,
            copied_bytes: None,
            missing_files,
            lost_files: 0,
            losses: Vec::new(),
        }
    }

    fn from_manifest(folder: &Path, manifest: BackupManifest, bytes: u64) -> BackupReport {
        let whole = BackupReport::of(folder, manifest.subject, bytes, manifest.lost);
        BackupReport { lost_files: manifest.needed, losses: manifest.losses, ..whole }
    }

    fn describe_losses(&self) -> String {
        let describe =
            |loss: &BackupLoss| format!("  {}, needed by {}\n", loss.digest.hex(), loss.needed_by.join(", "));
        let named: String = self.losses.iter().take(NAMED_LOSSES).map(describe).collect();
        format!(
            "the backup is incomplete: it lacks {} that no connected controller could read. Everything else can be restored.\n\
             {named}Start any controller that is down, or store the files again. To go on without them: `tidegate controller \
             acknowledge-loss --all`",
            count(self.lost_files as usize, "file")
        )
    }

    fn page(&self) -> String {
        pairs([
            ("folder", Some(self.folder.display().to_string())),
            ("cluster", Some(self.cluster.clone())),
            ("authority", Some(self.authority.clone())),
            ("as of", Some(self.as_of.clone())),
            ("release", Some(self.release.clone())),
            ("runs", Some(format!("{} open, {} ended", self.open_runs, self.ended_runs))),
            ("nodes", Some(self.nodes.to_string())),
            ("size", Some(size(self.bytes))),
            ("copied", self.copied_bytes.map(size)),
        ])
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> CliError {
        match error {
            BackupError::Interrupted(_) => CliError::Unreachable(error.to_string()),
            local => CliError::Local(local.into()),
        }
    }
}
