//! Watches an attempt while its command runs: stores its checkpoints, reports its progress and reads its event files.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use actix::Addr;
use tidegate_scheduler::{
    ids::{ContentId, Fence},
    message::Progress,
};
use tokio::{sync::oneshot, time};

use super::agent::{AgentActor, AgentEvent};
use crate::{
    contract::{FileStamps, Snapshot, progress},
    finish::collect_checkpoint,
    folder::AttemptFolder,
    link::UploadContents,
    prepare::Preparer,
    shared_memory::RunSegments,
    threads::spawn_blocking,
};
use tidegate_os::locked;

/// How often an attempt is checked. A file of a checkpoint is stored if it did not change between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// An attempt, and what is already known of it.
struct WatchedAttempt {
    folder: AttemptFolder,
    progress: Option<Progress>,
    /// The files of the checkpoint that was stored last.
    stored: FileStamps,
    /// The checkpoint to store at the next check, without the files that change until then.
    next: Option<Snapshot>,
}

/// What a check has found.
#[derive(Default)]
struct WatchFindings {
    progress: Option<Progress>,
    checkpoint: Option<Snapshot>,
}

impl WatchedAttempt {
    /// Checks the attempt once. Blocks.
    fn check(&mut self) -> WatchFindings {
        let _acting = match self.folder.act_as_owner() {
            Ok(acting) => acting,
            Err(error) => {
                tracing::warn!(%error, folder = %self.folder.root().display(), "cannot check an attempt");
                return WatchFindings::default();
            }
        };
        let progress = progress::read(&self.folder.progress())
            .filter(|progress| Some(progress) != self.progress.as_ref());
        if progress.is_some() {
            self.progress.clone_from(&progress);
        }
        let checkpoint = self.next.take().and_then(|snapshot| self.without_incomplete(snapshot));
        if checkpoint.is_none() {
            self.next = self.next_snapshot().unwrap_or_else(|error| {
                tracing::debug!(%error, folder = %self.folder.root().display(), "cannot take a checkpoint yet");
                None
            });
        }
        WatchFindings { progress, checkpoint }
    }

    /// A snapshot without its incomplete files; `None` if all the rest is stored already.
    fn without_incomplete(&self, mut snapshot: Snapshot) -> Option<Snapshot> {
        let out = match snapshot.remove_incomplete() {
            Ok(out) if out.is_empty() => return Some(snapshot),
            Ok(out) if snapshot.stamps().has_new_files_since(&self.stored) => out,
            Ok(_) => return None,
            Err(error) => {
                tracing::warn!(%error, "cannot check whether a checkpoint is complete");
                return None;
            }
        };
        tracing::info!(folder = %self.folder.root().display(), ?out, "leaving unfinished files out of a checkpoint");
        Some(snapshot)
    }

    fn next_snapshot(&self) -> io::Result<Option<Snapshot>> {
        let folder = self.folder.checkpoint();
        let stamps = FileStamps::of(&folder)?;
        if stamps.is_empty() || stamps == self.stored {
            return Ok(None);
        }
        Snapshot::take(&folder, &self.folder.linked(false)).map(Some)
    }
}

/// Watches an attempt until the other end of `over` is dropped.
pub(super) async fn watch(
    fence: Fence,
    command: Option<u32>,
    preparer: Arc<Preparer>,
    agent: Addr<AgentActor>,
    over: oneshot::Receiver<()>,
) {
    let folder = preparer.node.attempt(fence);
    let segments = Arc::new(Mutex::new(command.and_then(RunSegments::of)));
    let mut watched = WatchedAttempt { folder, progress: None, stored: FileStamps::default(), next: None };
    let watching = async {
        loop {
            let segments = segments.clone();
            let checking = move || {
                // Programs that clean `/tmp` may remove the link of a long run.
                watched.folder.temporary_link();
                if let Some(Err(error)) = locked(&segments).as_mut().map(RunSegments::look) {
                    tracing::debug!(%error, "cannot look for the shared memory of an attempt");
                }
                let found = watched.check();
                (found, watched)
            };
            // If the check panics, only this attempt is no longer watched.
            let Ok((found, back)) = spawn_blocking(checking).await else { return };
            watched = back;
            if let Some(progress) = found.progress {
                agent.do_send(AgentEvent::Progressed { fence, progress });
            }
            if let Some(snapshot) = found.checkpoint {
                match store(&snapshot, &watched.folder, &preparer).await {
                    Ok(content) => {
                        watched.stored = snapshot.stamps().clone();
                        agent.do_send(AgentEvent::Saved { fence, content });
                    }
                    Err(error) => tracing::warn!(%error, "cannot store a checkpoint; trying again"),
                }
            }
            time::sleep(CHECK_INTERVAL).await;
        }
    };
    let has_lost_data = async {
        crate::data::watch(&preparer, fence).await;
        // The order is lost while there is no keeper.
        loop {
            agent.do_send(AgentEvent::LostData(fence));
            time::sleep(CHECK_INTERVAL * 10).await;
        }
    };
    tokio::select! {
        () = has_lost_data => {}
        _dropped = over => {}
        () = watching => return,
        never = preparer.api.follow_event_files(fence) => match never {},
    }
    // Nothing waits for this: the attempt has ended.
    drop(spawn_blocking(move || {
        if let Some(Err(error)) = locked(&segments).take().map(RunSegments::remove) {
            tracing::warn!(%error, "cannot remove the shared memory that an attempt has left");
        }
    }));
}

async fn store(snapshot: &Snapshot, attempt: &AttemptFolder, preparer: &Preparer) -> io::Result<ContentId> {
    let (folder, attempt) = (snapshot.folder().to_owned(), attempt.clone());
    let collect = move || {
        let _acting = attempt.act_as_owner()?;
        let (mut contents, mut notes) = (UploadContents::default(), Vec::new());
        collect_checkpoint(&folder, &mut contents, &mut notes).map(|tree| (tree, contents))
    };
    let collected = spawn_blocking(collect).await?;
    let (tree, contents) = collected?;
    preparer.remote.put(&contents).await.map_err(io::Error::other)?;
    Ok(tree.into())
}
