//! The agent's client for the transfer process of an attempt: starts the process, sends it orders, and reads its
//! status.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::{fs::OpenOptionsExt, process::CommandExt},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::fs::{CWD, Mode, OFlags, fcntl_setfl, mkfifoat};
use tidegate_os::closed_folders::remove_folder;
use tidegate_remote::{RCLONE_VERSION, RemoteAccess, find_rclone};
use tidegate_spec::{CommandJob, DataKind, InputMode, OutputMode, RemoteData, RemotePath};
use tidegate_store::Digest;
use tidegate_types::build_tools::BuildTools;
use tidegate_types::{
    ids::{ContentId, Fence},
    message::{Assignment, End},
};
use tidegate_wire::note::Note;
use tokio::time::sleep;

use super::files::{
    ItemMode, ItemRole, StoreSecrets, TransferFailure, TransferFolder, TransferItem, TransferOrder,
    TransferPlan, TransferStatus,
};
use super::unsent;
use crate::{
    attempts::Finish,
    environments::{EnvironmentUser, PreparationLog, once::note_use},
    folder::{make, make_traversable},
    link::BlobTransferError,
    prepare::Preparer,
    threads::spawn_blocking,
};

const POLL: Duration = Duration::from_millis(50);
const WATCH: Duration = Duration::from_millis(500);
/// How often the secrets of a running attempt are fetched again, in case they were replaced.
const SECRETS_INTERVAL: Duration = Duration::from_secs(15);
/// The exit code reported for a command whose files could not be uploaded, or whose mount can never be read:
/// `EX_IOERR`.
pub(crate) const UNSENT: i32 = 74;
const DIED: &str = "the process that moves the run's data has died";

fn transfer_folder(preparer: &Preparer, fence: Fence) -> TransferFolder {
    // Include a hash of the node's path, because nodes of several clusters may share the machine's folder for mounts.
    let node = Digest::of(preparer.node.root().as_os_str().as_encoded_bytes());
    let node = data_encoding::HEXLOWER.encode(&node.as_bytes()[..6]);
    TransferFolder(preparer.environments.folder().join(format!("transfers/{node}-{}", fence.0)))
}

/// The outputs of an attempt that stay on the node until its command has ended.
#[derive(Debug)]
pub(crate) struct OutputUploads(TransferFolder);

impl OutputUploads {
    pub(crate) fn of(preparer: &Preparer, fence: Fence) -> Self {
        Self(transfer_folder(preparer, fence))
    }

    /// Returns the name of an output that has files and has not been uploaded. Call this as the agent. It blocks.
    pub(crate) fn find_unsent(&self) -> io::Result<Option<String>> {
        let Self(folder) = self;
        if !folder.orders().exists() {
            return Ok(None);
        }
        let arrived = folder.read_status()?.arrived;
        let has_files = |item: &TransferItem| match fs::read_dir(folder.place(item)) {
            Ok(mut entries) => entries.next().is_some(),
            // A mounted output has no such directory.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        let is_unsent =
            |item: &TransferItem| item.is_written && !arrived.contains(&item.key()) && has_files(item);
        Ok(folder.plan()?.items.into_iter().find(is_unsent).map(|item| item.name))
    }
}

/// Stages an attempt's data, and waits until the inputs are there, the mounts work and the outputs can be written. The
/// staging continues if the future is dropped.
pub(crate) async fn stage(
    preparer: &Preparer,
    assignment: &Assignment,
    job: &CommandJob,
) -> Result<TransferStatus, End> {
    // Checkpoints do not count here, because the agent transfers them itself.
    let has_items =
        |data: &&RemoteData| !(data.inputs.is_empty() && data.outputs.is_empty() && data.mounts.is_empty());
    let Some(data) = job.tidegate.data.as_deref().filter(has_items) else {
        return Ok(TransferStatus::default());
    };
    let system = |error: io::Error| End::System { reason: format!("cannot prepare the run's data: {error}") };
    let folder = transfer_folder(preparer, assignment.fence);
    let attempt = preparer.node.new_attempt(assignment.fence, false);
    let log = PreparationLog::new(attempt.stderr());
    // If this attempt was prepared before, wait until its previous transfer process has cleaned up.
    while folder.released().exists() && is_alive(&folder) {
        sleep(POLL).await;
    }
    // A restarted agent has deleted the log. Restore it, so that the offsets of its readers stay valid.
    let _has_no_earlier_log =
        make(attempt.root()).and_then(|()| fs::hard_link(folder.log(), attempt.stderr()));
    log.open().map_err(system)?;
    if !is_alive(&folder) {
        let account = preparer.tenants.find_later(assignment).await?;
        let items = items(job, data, &assignment.run);
        let needs_rclone =
            items.iter().any(|item| item.mode != ItemMode::Direct && item.source.store.needs_rclone());
        let plan = TransferPlan {
            rclone: if needs_rclone { Some(ensure_rclone(preparer, &log).await?) } else { None },
            items,
            warnings: overwrite_warnings(job),
            allowed: data.allowed.clone(),
            run: assignment.run.clone(),
            workspace: assignment.workspace.clone(),
            timeout_seconds: job.tidegate.data_timeout.unwrap_or(RemoteAccess::default().timeout.as_secs()),
            grace_ms: assignment.grace.0,
            keep_free_bytes: preparer.config.keep_free_mib.max(256) << 20,
            cache: preparer.environments.folder().to_owned(),
            attempt: attempt.root().to_owned(),
            log: attempt.stderr(),
            notice: preparer.node.new_attempt(assignment.fence, account.is_some()).notice(),
            stable_paths: preparer.checkpoint_paths().list_paths(assignment).into(),
            needs_copies: account.as_ref().is_some_and(|account| account.other_rights().is_none()),
            user: account.and_then(|account| Some(account.other_rights()?.clone().with_passage())),
        };
        let new = folder.clone();
        spawn_blocking(move || create(&new, &plan))
            .await
            .map_err(|error| system(error.into()))?
            .map_err(system)?;
    }
    let secrets = fetch_secrets(preparer, assignment.fence, &folder).await;
    let secrets = secrets.map_err(|error| End::System {
        reason: format!("cannot get the secrets of its datastores: {error}"),
    })?;
    send_order(preparer, &folder, TransferOrder::Secrets(secrets)).await.map_err(system)?;
    tracing::debug!(directory = %folder.0.display(), "waiting for downloads and mounts");
    let status = wait(&folder, |status| status.is_ready || status.failure.is_some()).await.map_err(system)?;
    let Some(failure) = status.failure else { return Ok(status) };
    Err(record_failure(preparer, assignment.fence, failure))
}

/// Records how much disk space a failed transfer would have needed, if that was the cause, and returns how the attempt
/// ends.
fn record_failure(preparer: &Preparer, fence: Fence, failure: TransferFailure) -> End {
    let TransferFailure { reason, is_lasting, needed_bytes } = failure;
    if let Some(bytes) = needed_bytes {
        preparer.shortages.note(fence, bytes);
    }
    if is_lasting { End::CannotStart { reason } } else { End::System { reason } }
}

fn overwrite_warnings(job: &CommandJob) -> Vec<String> {
    job.outputs.keys().filter_map(|name| RemoteData::overwrite_warning(job, name)).collect()
}

fn items(job: &CommandJob, data: &RemoteData, run: &str) -> Vec<TransferItem> {
    let item = |role, name: &String, source: &RemotePath, mode| {
        let mut source = source.clone();
        if role != ItemRole::Input {
            source.path = source.path.replace("${{name}}", run);
            source.address = source.address.replace("${{name}}", run);
        }
        TransferItem {
            role,
            name: name.clone(),
            source,
            mode,
            is_written: false,
            is_file: None,
            is_evaluated: false,
        }
    };
    let outputs = data.outputs.iter().filter_map(|(name, path)| {
        let output = job.outputs.get(name)?;
        let is_file = output.kind() == DataKind::UriFile;
        let mode = match output.mode {
            Some(OutputMode::Direct) => ItemMode::Direct,
            mode if is_file || mode == Some(OutputMode::Upload) => ItemMode::Copy,
            _ => ItemMode::Mount,
        };
        Some(TransferItem {
            is_written: true,
            is_file: Some(is_file),
            ..item(ItemRole::Output, name, path, mode)
        })
    });
    let mounts = data.mounts.iter().map(|(name, mount)| TransferItem {
        is_written: mount.is_writable,
        is_file: Some(false),
        ..item(ItemRole::Mount, name, &mount.source, ItemMode::Mount)
    });
    let inputs = data.inputs.iter().filter_map(|(name, path)| {
        let input = job.inputs.get(name)?.data()?;
        let mode = match input.mode {
            Some(InputMode::Direct) => ItemMode::Direct,
            Some(InputMode::Download | InputMode::EvalDownload) => ItemMode::Copy,
            Some(InputMode::RoMount | InputMode::EvalMount) | None => ItemMode::Mount,
        };
        let is_file = match input.kind {
            Some(DataKind::UriFile) => Some(true),
            Some(DataKind::UriFolder | DataKind::Mltable) => Some(false),
            _ => None,
        };
        Some(TransferItem {
            is_evaluated: input.is_evaluated(),
            is_file,
            ..item(ItemRole::Input, name, path, mode)
        })
    });
    // Inputs come last, so that an unwritable output is reported before any long download.
    outputs.chain(mounts).chain(inputs).collect()
}

/// Returns the path of the machine's rclone. If there is none, installs one from conda-forge in the same way as any
/// environment.
pub(crate) async fn ensure_rclone(preparer: &Preparer, log: &PreparationLog) -> Result<PathBuf, End> {
    let system =
        |error: &dyn std::error::Error| End::System { reason: format!("cannot get rclone: {error}") };
    let missing = match spawn_blocking(|| find_rclone(None)).await.map_err(|error| system(&error))? {
        Ok(program) => return Ok(program),
        Err(missing) => missing,
    };
    let refuse = |why: &str| End::CannotStart {
        reason: format!("{missing}: install it on the node, which cannot fetch it itself: {why}"),
    };
    if !preparer.environments.live().conda
        || preparer.environments.list_missing_tools().overlaps(BuildTools::CONDA)
    {
        return Err(refuse(
            "it builds no conda environments; on rented VMs, let the pool's `tidegate.setup` install it",
        ));
    }
    let packages = serde_json::json!({"channels": ["conda-forge"], "dependencies": [format!("rclone>={RCLONE_VERSION}")]});
    let job =
        serde_json::json!({"command": "rclone", "environment": {"name": "rclone", "conda_file": packages}});
    let wanted = CommandJob::from_json(&job).map_err(|error| system(&error))?.environment;
    match preparer
        .environments
        .choose(&wanted, EnvironmentUser { log, account: None, tenants: None, logins: None }, None)
        .await
    {
        Ok(chosen) => {
            let place = chosen.venv.unwrap_or_default();
            let attempt = log.folder().to_owned();
            let program = place.join("bin/rclone");
            let noted =
                spawn_blocking(move || note_use(&place, &attempt).and_then(|_| make_traversable(&place)))
                    .await;
            noted.map_err(|error| system(&error))?.map_err(|error| system(&error))?;
            Ok(program)
        }
        Err(End::CannotStart { reason }) => Err(refuse(&reason)),
        Err(end) => Err(end),
    }
}

fn create(folder: &TransferFolder, plan: &TransferPlan) -> io::Result<()> {
    let all = folder.0.parent().unwrap_or(&folder.0);
    fs::create_dir_all(all)?;
    if plan.user.is_some() {
        make_traversable(all).and_then(|()| make_traversable(&plan.cache))?;
    }
    remove_folder(&folder.0)?;
    make(&folder.0)?;
    folder.write_plan(plan)?;
    let _is_on_another_disk = fs::hard_link(&plan.log, folder.log());
    Ok(mkfifoat(CWD, folder.orders(), Mode::RUSR | Mode::WUSR)?)
}

/// Fetches the secrets of the attempt's datastores, and skips missing ones. The leader refuses a superseded attempt.
async fn fetch_secrets(
    preparer: &Preparer,
    fence: Fence,
    folder: &TransferFolder,
) -> Result<StoreSecrets, BlobTransferError> {
    let mut names: Vec<String> =
        folder.plan()?.items.iter().flat_map(|item| item.source.store.secrets()).collect();
    names.sort();
    names.dedup();
    let values = preparer.remote.fetch_secrets(fence, &names).await?;
    Ok(names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?.0))).collect())
}

fn open_orders(folder: &TransferFolder) -> io::Result<File> {
    File::options().write(true).custom_flags(libc::O_NONBLOCK).open(folder.orders())
}

fn is_alive(folder: &TransferFolder) -> bool {
    open_orders(folder).is_ok()
}

async fn send_order(preparer: &Preparer, folder: &TransferFolder, order: TransferOrder) -> io::Result<()> {
    let program = preparer.node.programs().join("tidegate");
    let folder = folder.clone();
    spawn_blocking(move || send(program, &folder, &order)).await?
}

/// Sends an order to the transfer process. If none is running, starts one, which resumes from the files of the previous
/// process. This function blocks.
fn send(program: PathBuf, folder: &TransferFolder, order: &TransferOrder) -> io::Result<()> {
    let mut orders = match open_orders(folder) {
        Err(error) if error.raw_os_error() == Some(libc::ENXIO) => {
            let mut command = Command::new(program);
            command.arg("transfer").arg(&folder.0).current_dir("/").stdout(Stdio::null());
            command.stdin(File::options().read(true).write(true).open(folder.orders())?);
            // SAFETY: the closure makes a single system call.
            unsafe { command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
            let mut child = command.spawn()?;
            std::thread::Builder::new().spawn(move || child.wait())?;
            open_orders(folder)?
        }
        opened => opened?,
    };
    fcntl_setfl(&orders, OFlags::empty())?;
    // The leading newline ends any partial line that a killed agent has left.
    orders.write_all(format!("\n{}\n", serde_json::to_string(order)?).as_bytes())
}

async fn wait(
    folder: &TransferFolder,
    until: impl Fn(&TransferStatus) -> bool,
) -> io::Result<TransferStatus> {
    loop {
        let was_alive = is_alive(folder);
        let status = folder.read_status()?;
        if until(&status) {
            return Ok(status);
        }
        if !was_alive {
            return Err(io::Error::other(DIED));
        }
        sleep(POLL).await;
    }
}

/// Forwards new secrets to the transfer process while the command runs. Returns only if a mount is lost.
pub(crate) async fn watch(preparer: &Preparer, fence: Fence) {
    let folder = transfer_folder(preparer, fence);
    if !folder.orders().exists() {
        return std::future::pending().await;
    }
    let renew = async {
        loop {
            if let Ok(secrets) = fetch_secrets(preparer, fence, &folder).await
                && let Err(error) = send_order(preparer, &folder, TransferOrder::Secrets(secrets)).await
            {
                tracing::warn!(%error, "cannot pass the secrets of datastores on");
            }
            // Wake up early if the process dies: the next order starts a new one, which checks what was lost.
            let _is_due = tokio::time::timeout(SECRETS_INTERVAL, async {
                loop {
                    sleep(WATCH).await;
                    if !is_alive(&folder) {
                        break;
                    }
                }
            })
            .await;
        }
    };
    let fail = async {
        while !folder.read_status().is_ok_and(|status| status.failure.is_some()) {
            sleep(WATCH).await;
        }
    };
    tokio::select! {
        () = renew => {}
        () = fail => {}
    }
}

/// Returns `true` if the attempt has staged data, for which [`finish`] must be called.
pub(crate) fn is_staged(preparer: &Preparer, finish: &Finish) -> bool {
    may_have_data(preparer, &finish.assignment.body)
        && finish.ending.has_started()
        && transfer_folder(preparer, finish.assignment.fence).orders().exists()
}

/// Returns `false` if the job `body` is known to use no datastore.
pub(crate) fn may_have_data(preparer: &Preparer, body: &ContentId) -> bool {
    let parsed = preparer.bodies().get(body);
    !parsed.is_some_and(|job| job.as_ref().as_ref().is_ok_and(|job| job.spec.tidegate.data.is_none()))
}

/// Waits until the outputs of an ended command are in their datastores, and fails the attempt if they do not arrive.
pub(crate) async fn finish(preparer: &Preparer, finish: &mut Finish) {
    let fence = finish.assignment.fence;
    let folder = transfer_folder(preparer, fence);
    let finished = async {
        if !folder.read_status()?.is_done {
            let secrets = match fetch_secrets(preparer, fence, &folder).await {
                Ok(secrets) => Some(secrets),
                Err(BlobTransferError::Refused(_)) => None,
                Err(error) => return Err(io::Error::other(error)),
            };
            tracing::debug!(is_superseded = secrets.is_none(), "waiting for the uploads to datastores");
            send_order(preparer, &folder, TransferOrder::Finish(secrets)).await?;
        }
        wait(&folder, |status| status.is_done).await
    };
    let mut status = finished.await.unwrap_or_else(|error| TransferStatus {
        failure: Some(TransferFailure::transient(format!("cannot finish the run's data: {error}"))),
        ..TransferStatus::default()
    });
    if !status.unsent.is_empty() {
        let known = status.clone();
        match spawn_blocking(move || unsent::find(&folder, &known))
            .await
            .unwrap_or_else(|error| Err(error.into()))
        {
            Ok(found) => finish.unsent = found,
            Err(error) => {
                status.add_note(Note::incomplete(format!("what has not arrived was not kept: {error}")))
            }
        }
    }
    let end = &mut finish.ending.end;
    if let Some(failure) = status.failure.take_if(|failure| failure.is_lasting) {
        // Fail the run instead of reporting a system failure, which would requeue it only to fail in the same way.
        *end = End::Exited { code: UNSENT };
        status.unsent.insert(0, failure.reason);
    } else if let Some(TransferFailure { reason, .. }) = status.failure {
        *end = End::System { reason };
    } else if !status.unsent.is_empty() && *end == End::Succeeded {
        // Do not report a system failure, which would rerun a command that has already succeeded.
        *end = End::Exited { code: UNSENT };
        status.unsent.push("the command itself has succeeded".to_owned());
    }
    // These notes are only details, because the first one is already shown as the run's failure reason.
    finish.notes.splice(..0, status.unsent.into_iter().map(Note::detail));
    finish.notes.extend(status.notes.into_iter().map(|text| status.note_kinds.restore(text)));
    finish.inputs = status.inputs;
}

/// Orders the transfer process of an attempt, if it has one, to detach its mounts, delete its files and exit. This
/// function blocks.
pub(crate) fn release(preparer: &Preparer, fence: Fence) {
    let program = preparer.node.programs().join("tidegate");
    let folder = transfer_folder(preparer, fence);
    match File::create(folder.released()).and_then(|_| send(program, &folder, &TransferOrder::Release)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "cannot release the data of an attempt")
        }
        _ => {}
    }
}
