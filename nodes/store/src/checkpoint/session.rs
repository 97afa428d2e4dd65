//! The records of sessions, which hold a person's files and not a program's saves.
//!
//! Such a record has one snapshot, in which each file is as it was last copied. Nothing is ever chosen or left out.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tidegate_types::duration::span;

use super::{CheckpointRecord, CheckpointSave, Resumable};

impl CheckpointRecord {
    /// Makes `snapshot` the only one of a session's record. `now` is in nanoseconds since 1970.
    pub fn replace_snapshot(&mut self, snapshot: CheckpointSave, now: i64) {
        self.saves = vec![snapshot];
        self.earlier.clear();
        self.set_aside = None;
        self.copied_at = Some(now);
    }

    /// Returns the time of a session's last copy, if the session may have changed files after it.
    pub fn find_unfinished_copy(&self) -> Option<i64> {
        self.copied_at.filter(|_| !self.has_ended)
    }

    /// Returns the newest snapshot, whatever it holds. An empty one counts too, or deleted files would come back.
    pub(super) fn resume_session(&self) -> Resumable {
        let note = |copied_at: i64| {
            format!(
                "the files are a copy from {} ago, because the session could not store them at its end, as when its node is \
                 lost; later changes are missing",
                format_age(copied_at)
            )
        };
        Resumable {
            checkpoints: self.all().take(1).cloned().collect(),
            set_aside: None,
            notes: self.find_unfinished_copy().map(note).into_iter().collect(),
        }
    }
}

/// Formats the time that has passed since `time`, which is in nanoseconds since 1970.
pub fn format_age(time: i64) -> String {
    let then = UNIX_EPOCH + Duration::from_nanos(time.max(0).cast_unsigned());
    span(SystemTime::now().duration_since(then).unwrap_or_default().as_secs() as f64)
}
