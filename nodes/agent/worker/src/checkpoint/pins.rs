//! Finds the two times before which a record keeps further saves: that of a stop, and that at which the loss diverged.

use std::time::Duration;

use tidegate_types::message::{Assignment, End};

use super::{fork::format_run_path, listing::FileStamp, saver::CheckpointSaver};
use crate::prepare::Preparer;

/// How long a save waits for a controller. After that, the record keeps what it has last heard.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Updates `diverged_at`, the time since which the run's loss is not finite.
///
/// The controllers are asked, because the loss may have been logged by another instance or by an earlier attempt.
pub(super) async fn update_divergence(
    preparer: &Preparer,
    assignment: &Assignment,
    diverged_at: &mut Option<i64>,
) {
    if assignment.gang.is_none() && !preparer.api.has_logged(assignment.fence) {
        return;
    }

    let path = format!("{}/divergence?element={}", format_run_path(&assignment.run), assignment.slot.element);
    let Ok(body) = tokio::time::timeout(MAX_WAIT, preparer.api.get_json(assignment.fence, path)).await else {
        return;
    };
    // A request that has failed leaves the earlier answer.
    if body["diverged"].is_boolean() {
        *diverged_at = body["time_ms"].as_i64().map(|millis| millis.saturating_mul(1_000_000));
    }
}

impl CheckpointSaver {
    /// Returns when the command was told to stop, if it was. `end` is how it has ended, or `None` while it runs.
    pub(super) fn find_stop_time(&self, end: Option<&End>) -> Option<i64> {
        match FileStamp::of(&self.folder.notice()) {
            Ok(notice) => Some(notice.modified),
            // The time limit comes without a notice, so take what the command has written since its last save.
            Err(_) if end == Some(&End::TimedOut) => {
                let last = self.ledger.record.all().next()?.mark.as_ref()?;
                Some(last.written.saturating_add(1))
            }
            Err(_) => None,
        }
    }
}
