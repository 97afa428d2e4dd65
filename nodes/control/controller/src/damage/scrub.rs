//! Runs a [`Scrub`] every week, throttled so that it does not noticeably affect other work.

use crate::clock::wall;
use crate::handles::Handles;
use crate::transfer_error::{TransferError, run_blocking};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_history::{SCRUB_STEP_BYTES, Scrub};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::locked;
use tidegate_store::Digest;
use tokio::time::{Instant, sleep};

/// The delay before the first check whether a scrub is due. A controller that has just started has more urgent work.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(3600);
/// The time from the end of a pass to the start of the next one, in seconds.
const PERIOD_SECONDS: u64 = 7 * 86_400;
const MAX_BYTES_PER_SECOND: u64 = 8 << 20;
/// The minimum ratio of a pause to the duration of the preceding step, so that a busy disk is read more slowly.
const PAUSE_FACTOR: u32 = 9;
/// The number of steps after which the position is saved, so that restarts cannot keep a pass from finishing.
const SAVE_EVERY: u64 = 512;

/// The progress of the scrub, which is persisted in a file.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ScrubStatus {
    /// The time at which the last pass ended, in seconds since the Unix epoch. `None` if no pass has finished.
    pub(super) finished: Option<i64>,
    /// The last blob checked by an unfinished pass, after which the pass resumes.
    after: Option<Digest>,
    #[serde(skip)]
    pub(super) error: Option<String>,
}

pub(crate) async fn run(handles: Arc<Handles>, file: PathBuf) {
    let path = file.clone();
    // If the progress file cannot be read, a new scrub pass starts.
    let stored = run_blocking(move || std::fs::read(path)).await.unwrap_or_default();
    *locked(&handles.damage.scrub) = serde_json::from_slice(&stored).unwrap_or_default();
    sleep(FIRST_PAUSE).await;
    loop {
        let finished = locked(&handles.damage.scrub).finished;
        if finished.is_none_or(|finished| finished.abs_diff(now_in_seconds()) >= PERIOD_SECONDS) {
            let result = run_pass(&handles, &file).await;
            let error = result.inspect_err(|error| tracing::warn!(%error, "the scrub has stopped")).err();
            locked(&handles.damage.scrub).error = error.map(|error| error.to_string());
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn run_pass(handles: &Handles, file: &Path) -> Result<(), TransferError> {
    let after = locked(&handles.damage.scrub).after;
    let mut scrub = Scrub::new(handles.history.clone(), handles.blobs.local().clone(), after);
    let min_pause = Duration::from_millis(1000 * SCRUB_STEP_BYTES / MAX_BYTES_PER_SECOND);
    let mut busy = Duration::ZERO;
    let mut steps = 0_u64;
    loop {
        let started = Instant::now();
        let has_more;
        (has_more, scrub) = run_blocking(move || scrub.step().map(|has_more| (has_more, scrub))).await?;
        let took = started.elapsed();
        busy += took;
        steps += 1;
        handles.damage.note_unreadable(scrub.unreadable.drain(..));
        if !has_more {
            tracing::info!(steps, ?busy, "the scrub has read history and all files");
            return save(handles, file, None, Some(now_in_seconds())).await;
        }
        if steps.is_multiple_of(SAVE_EVERY) {
            save(handles, file, scrub.after, None).await?;
        }
        sleep(min_pause.max(took * PAUSE_FACTOR)).await;
    }
}

async fn save(
    handles: &Handles,
    file: &Path,
    after: Option<Digest>,
    finished: Option<i64>,
) -> Result<(), TransferError> {
    let status = {
        let mut status = locked(&handles.damage.scrub);
        *status = ScrubStatus { finished: finished.or(status.finished), after, error: None };
        status.clone()
    };
    let file = file.to_owned();
    run_blocking(move || {
        let text = serde_json::to_string(&status)?;
        atomic_file::write(&file, text, PRIVATE, Durability::Unsynced)
            .map_err(|error| std::io::Error::other(format!("cannot write {}: {error}", file.display())))
    })
    .await
}

fn now_in_seconds() -> i64 {
    (wall().0 / 1_000_000).cast_signed()
}
