//! `tidegate backup` creates, schedules and verifies backups, and restores a cluster.

mod schedule;
mod source;
mod takeover;

use crate::edition::Edition;
use anyhow::anyhow;
use clap::{Args, Subcommand};
use schedule::BackupScheduleCommand;
use serde::Serialize;
use source::BackupSourceArgs;
use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use tidegate_api::{LostFileView, format_wall};
use tidegate_client::{Client, parse_fingerprint};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, pairs, size};
use tidegate_console::upload::progress;
use tidegate_store::{
    BackupFolder, BackupManifest, BackupProgress, BackupReceiver, BackupSubject, VerifiedShare,
};

const NAMED_FILES: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Let the cluster back itself up regularly
    #[command(subcommand)]
    Schedule(BackupScheduleCommand),
    /// Back up the running cluster to a directory on this machine
    Create(BackupCreateArgs),
    /// Create a key for encrypted backups
    CreateKey(BackupKeyArgs),
    /// Verify every file of a backup, and show its contents
    Inspect(BackupInspectArgs),
    /// Restore a cluster from a backup or from a controller's data directory
    Restore(BackupRestoreArgs),
    /// Show what a takeover has stopped, what runs again and what is lost
    Report,
}

#[derive(Debug, Args)]
pub(crate) struct BackupCreateArgs {
    /// Directory of the backup
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Keep this many generations from now on; a new directory keeps one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    keep: Option<u32>,
    /// Verify and repair all of the old content instead of a share
    #[arg(long)]
    verify_all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BackupKeyArgs {
    /// New file for the key
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct BackupInspectArgs {
    /// Directory of the backup, or its address in a datastore
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    #[command(flatten)]
    options: BackupSourceArgs,
}

#[derive(Debug, Args)]
pub struct BackupRestoreArgs {
    /// Directory of a backup, its address in a datastore, or data directory of a controller
    #[arg(requires = "data", required_unless_present = "take_over")]
    source: Option<PathBuf>,
    /// Data directory of the new controller; it must be empty or not exist
    #[arg(long, value_name = "DIR", requires = "source")]
    data: Option<PathBuf>,
    /// Require the source to have this CA fingerprint
    #[arg(long, value_name = "HEX", requires = "source", value_parser = parse_fingerprint)]
    pub fingerprint: Option<[u8; 32]>,
    /// Take over the workers and VMs at the first start; without SOURCE, make the running cluster take over now
    #[arg(long)]
    pub take_over: bool,
    #[command(flatten)]
    pub options: BackupSourceArgs,
}

/// The summary of a backup that the `backup` commands print.
#[derive(Serialize)]
pub struct BackupReport {
    pub folder: PathBuf,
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
    /// The number of files that are needed, but that the cluster had lost or that damage to the backup has destroyed.
    pub lost_files: u64,
    /// Those of the lost files that can be named.
    pub losses: Vec<LostFileView>,
    /// The backup's own files that were found damaged or missing.
    damaged_files: Vec<String>,
    /// The generations that the backup has, the newest first.
    generations: Vec<GenerationSummary>,
    /// The reason why the command fails, although it has done all that it could.
    #[serde(skip)]
    pub failure: Option<String>,
}

#[derive(Serialize)]
struct GenerationSummary {
    number: u64,
    as_of: String,
    complete: bool,
}

impl BackupCommand {
    /// Returns `true` if the command reads a backup on this machine, for which it may need the code of servers.
    pub(crate) fn opens_backup(&self) -> bool {
        match self {
            BackupCommand::Inspect(_) => true,
            BackupCommand::Restore(args) => args.source.is_some(),
            _ => false,
        }
    }

    pub(crate) fn run(
        self,
        format: OutputFormat,
        global: &GlobalOptions,
        edition: &dyn Edition,
    ) -> Result<(), CliError> {
        let report = match self {
            BackupCommand::Schedule(command) => return command.run(format, &global.client()?),
            BackupCommand::CreateKey(args) => return source::create_key(&args.file, format),
            BackupCommand::Report => return takeover::report(format, &global.client()?),
            BackupCommand::Create(args) => args.create(&global.client()?)?,
            BackupCommand::Inspect(args) => args.inspect(edition)?,
            BackupCommand::Restore(args) => match args.source.as_deref().zip(args.data.as_deref()) {
                Some((source, data)) => edition.restore(&args, source, data)?,
                None => return takeover::take_over(format, &global.client()?),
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
        report.failure.map_or(Ok(()), |failure| Err(anyhow!(failure).into()))
    }
}

/// Runs `work` with a callback that draws its progress.
pub fn show_progress<T>(doing: &'static str, work: impl FnOnce(BackupProgress<'_>) -> T) -> T {
    let bar = OnceCell::new();
    let result = work(&|done, total| bar.get_or_init(|| progress(doing, total)).set_position(done));
    if let Some(bar) = bar.get() {
        bar.finish_and_clear();
    }
    result
}

impl BackupCreateArgs {
    fn create(&self, client: &Client) -> Result<BackupReport, CliError> {
        let folder = &self.folder;
        let mut receiver = self.open(client)?;
        let share = if self.verify_all { VerifiedShare::All } else { VerifiedShare::Next };
        show_progress("checking", |progress| receiver.verify(share, progress))?;
        let earlier = receiver.earlier().map(|earlier| (earlier.generation, earlier.subject.created));
        let mut stream = client.backup(&receiver.present())?;
        let received =
            show_progress("copying", |progress| receiver.receive(&mut stream, self.keep, progress))?;

        let manifest = &received.manifest;
        if manifest.is_complete()
            && let Err(error) = client.confirm_backup()
        {
            note(format_args!(
                "warning: the backup is stored, but the cluster has not recorded that: {error}"
            ));
        }
        if let Some((number, as_of)) = earlier
            && received.kept.iter().all(|kept| kept.generation != number)
        {
            note(format_args!(
                "this replaces the backup as of {} in {}",
                format_wall(as_of),
                folder.display()
            ));
        }
        note(format_args!(
            "{} is a secret: it has the cluster's keys, and so all its secrets. Keep the controllers' configuration files too",
            folder.display()
        ));
        if !manifest.rescued.is_empty() {
            note(format_args!(
                "warning: the cluster has lost {} that this backup keeps from an earlier one; see `tidegate doctor`",
                count(manifest.rescued.len(), "file")
            ));
        }

        let mut report = BackupReport::from_manifest(folder, manifest, received.bytes, received.kept.iter());
        report.copied_bytes = Some(received.copied);
        report.note_damage(received.damaged_files, "What the cluster still has is copied again");
        if manifest.damaged > 0 {
            let files = count(manifest.damaged as usize, "file");
            report.failure =
                Some(format!("the backup lacks {files} that turned out damaged; run the command again"));
        }
        Ok(report)
    }

    /// Opens the directory, unless it has a backup that this cluster must not continue.
    fn open(&self, client: &Client) -> Result<BackupReceiver, CliError> {
        let status = client.status()?;
        let receiver = BackupReceiver::open(Box::new(BackupFolder::create(&self.folder)?), None)?;
        if status.standby && receiver.earlier().is_some() {
            return Err(anyhow!(
                "the cluster at {} is a restored copy in standby, and may be older than the backup in {}; choose another \
                 directory, or the real cluster with `tidegate context use`",
                client.server(),
                self.folder.display()
            )
            .into());
        }
        if let Some(authority) = status.authority {
            let previous = authority.renewal.and_then(|renewal| renewal.former);
            receiver
                .expect_authority(&[authority.fingerprint].into_iter().chain(previous).collect::<Vec<_>>())?;
        }
        Ok(receiver)
    }
}

impl BackupInspectArgs {
    fn inspect(&self, edition: &dyn Edition) -> Result<BackupReport, CliError> {
        let mut backup = self.options.open(&self.folder, edition)?;
        let contents = show_progress("checking", |progress| backup.verify(progress))?;
        let place = PathBuf::from(backup.describe());
        let mut report =
            BackupReport::from_manifest(&place, &backup.manifest, contents.bytes, backup.list_generations());
        report.note_damage(backup.list_damaged_files(), "A restore brings back all that is intact");
        if report.damaged_files.is_empty() && contents.lost.is_empty() {
            note("every file matches its digest");
            return Ok(report);
        }

        let describe = |digest: &tidegate_store::Digest| LostFileView {
            digest: digest.hex(),
            path: None,
            needed_by: Vec::new(),
        };
        report.lost_files += contents.lost.len() as u64;
        report.losses.extend(contents.lost.iter().map(describe));
        let effect = match report.lost_files {
            0 => "but this generation can be restored whole.\n".to_owned(),
            _ => format!("and a restore would lack {}", report.describe_losses()),
        };
        report.failure = Some(format!(
            "the backup is damaged, {effect}If the cluster runs, repair it: add `--verify-all` to `tidegate backup create` or \
             to `tidegate backup schedule run`"
        ));
        Ok(report)
    }
}

impl BackupReport {
    pub fn of(folder: &Path, subject: BackupSubject, bytes: u64, missing_files: u64) -> BackupReport {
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
            damaged_files: Vec::new(),
            generations: Vec::new(),
            failure: None,
        }
    }

    fn from_manifest<'a>(
        folder: &Path,
        manifest: &BackupManifest,
        bytes: u64,
        generations: impl Iterator<Item = &'a BackupManifest>,
    ) -> BackupReport {
        let mut report = BackupReport::of(folder, manifest.subject.clone(), bytes, manifest.lost);
        report.lost_files = manifest.needed;
        for loss in &manifest.losses {
            report.losses.push(LostFileView {
                digest: loss.digest.hex(),
                path: None,
                needed_by: loss.needed_by.clone(),
            });
        }
        for generation in generations {
            let as_of = format_wall(generation.subject.created);
            report.generations.push(GenerationSummary {
                number: generation.generation,
                as_of,
                complete: generation.is_complete(),
            });
        }
        if manifest.needed > 0 {
            report.failure = Some(format!(
                "the backup is incomplete, because no connected controller could read {}Everything else can be restored. Start \
                 any controller that is down, or store the files again. To go on without them: `tidegate controller \
                 acknowledge-loss --all`",
                report.describe_losses()
            ));
        }
        report
    }

    /// Records and names the backup's own `files` that are damaged.
    pub fn note_damage(&mut self, files: Vec<String>, consequence: &str) {
        for file in files.iter().take(NAMED_FILES) {
            note(format_args!("warning: {} is damaged or missing", self.folder.join(file).display()));
        }
        if !files.is_empty() {
            note(format_args!(
                "warning: check the disk that had {}. {consequence}",
                count(files.len(), "damaged file")
            ));
        }
        self.damaged_files = files;
    }

    /// Returns the number of lost files, and a line for each of the first.
    pub fn describe_losses(&self) -> String {
        let named: String = self.losses.iter().take(NAMED_FILES).map(|loss| format!("  {loss}\n")).collect();
        let more =
            if self.lost_files > NAMED_FILES as u64 { "  and more, which `-o json` lists\n" } else { "" };
        format!("{}:\n{named}{more}", count(self.lost_files as usize, "file"))
    }

    fn page(&self) -> String {
        let describe = |generation: &GenerationSummary| {
            let remark = if generation.complete { "" } else { ", incomplete" };
            ("generation", Some(format!("{} as of {}{remark}", generation.number, generation.as_of)))
        };
        let generations = if self.generations.len() > 1 { &self.generations[..] } else { &[] };
        let rows = [
            ("folder", Some(self.folder.display().to_string())),
            ("cluster", Some(self.cluster.clone())),
            ("authority", Some(self.authority.clone())),
            ("as of", Some(self.as_of.clone())),
            ("release", Some(self.release.clone())),
            ("runs", Some(format!("{} open, {} ended", self.open_runs, self.ended_runs))),
            ("nodes", Some(self.nodes.to_string())),
            ("size", Some(size(self.bytes))),
            ("copied", self.copied_bytes.map(size)),
        ];
        pairs(rows.into_iter().chain(generations.iter().map(describe)))
    }
}
