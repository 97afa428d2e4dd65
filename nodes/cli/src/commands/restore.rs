//! Writes the data directory of a new controller from a backup, or from another controller's directory.

use crate::server_errors::from_server;
use crate::tracing_setup::log_to_stderr;
use anyhow::anyhow;
use std::path::Path;
use tidegate_commands::cluster::backup::{BackupReport, BackupRestoreArgs, show_progress};
use tidegate_commands::edition::Edition;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::wait_reason::describe_standby;
use tidegate_controller::{RestorableCluster, RestoreOptions, membership};
use tidegate_server::{CONTENT_READERS, token};
use tidegate_transport::tls::Fingerprint;

pub(crate) fn restore(
    args: &BackupRestoreArgs,
    source: &Path,
    data: &Path,
    edition: &dyn Edition,
) -> Result<BackupReport, CliError> {
    log_to_stderr();
    let backup = match membership(source).map_err(anyhow::Error::from)? {
        None if source.join("cluster.toml").exists() => {
            let example = source.join("c1");
            return Err(anyhow!(
                "{} has several controllers: name one, such as {}",
                source.display(),
                example.display()
            )
            .into());
        }
        None => Some(args.options.open(source, edition)?),
        Some(_) if args.options.generation.is_some() => {
            return Err(anyhow!(
                "{} is the directory of a controller, and has no generations",
                source.display()
            )
            .into());
        }
        Some(_) => None,
    };
    let place = backup.as_ref().map_or(source.to_owned(), |backup| backup.describe().into());
    let cluster =
        backup.map_or_else(|| RestorableCluster::from_folder(source), RestorableCluster::from_backup);
    let cluster = cluster.map_err(anyhow::Error::from)?;
    let subject = cluster.subject.clone();
    if let Some(wanted) = args.fingerprint.map(|bytes| Fingerprint(bytes).to_string())
        && !subject.authorities.contains(&wanted)
    {
        return Err(anyhow!("{} is of another cluster: {subject}, not {wanted}", source.display()).into());
    }
    let clients = cluster.token.clone().map_or_else(|| read_survivor_token(source), Ok)?;
    let files = show_progress("restoring", |progress| {
        cluster
            .write(data, &RestoreOptions { takes_over: args.take_over, readers: CONTENT_READERS, progress })
    });
    let files = files.map_err(anyhow::Error::from)?;
    token::save(&data.join(token::FILE), &clients).map_err(from_server)?;
    note_next_steps(args, data);

    let mut report = BackupReport::of(&place, subject, files.bytes, files.missing);
    report.note_damage(files.damaged_files, "All that is intact was restored");
    report.folder = data.to_owned();
    report.lost_files = files.lost.len() as u64;
    report.losses = files.lost;
    if files.destroyed > 0 {
        report.failure = Some(format!(
            "the cluster is restored and can be started, but it has lost {}`tidegate backup report` names them all once it runs. Its own backups fail until you store them again, or run `tidegate controller acknowledge-loss --all`",
            report.describe_losses()
        ));
    } else if report.lost_files > 0 {
        note(format_args!(
            "warning: before the backup, the cluster had lost {}",
            report.describe_losses().trim_end()
        ));
    }
    Ok(report)
}

fn note_next_steps(args: &BackupRestoreArgs, data: &Path) {
    note(format_args!(
        "start the cluster with `tidegate up --data {}`, or with `tidegate controller run` and `data = \"{}\"` in its file",
        tidegate_types::action::quoted_path(data),
        data.display()
    ));
    note(
        "a backup has no configuration: give the former settings, such as providers and allowed datastores, by `--config FILE`",
    );
    if args.take_over {
        note("it takes over the workers and VMs when it starts: stop all former controllers first");
        note("`tidegate backup report` then shows what was stopped, and what runs again");
    } else {
        note(describe_standby());
        note(
            "`tidegate up` sends your later commands to the copy; `tidegate context list` shows the way back",
        );
    }
}

/// Reads the clients' token from a surviving controller's data folder, or from the parent folder, where the controllers
/// of `tidegate up` share it. Generates a new token if neither folder has one.
fn read_survivor_token(folder: &Path) -> Result<String, CliError> {
    let above = Some(folder.join("..")).filter(|above| above.join("cluster.toml").exists());
    match [folder.to_owned()].into_iter().chain(above).find(|place| place.join(token::FILE).exists()) {
        Some(place) => token::load_or_make(&place).map_err(from_server),
        None => {
            note(
                "the directory lacks the clients' token, so the new data directory has a new one; tokens of users stay valid",
            );
            Ok(token::make())
        }
    }
}
