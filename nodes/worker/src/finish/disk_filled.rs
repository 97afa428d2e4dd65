//! Runs that filled the disk with their results, which could not be stored.
//!
//! Another attempt would do the same again. So such a run has failed, and only the start and the end of its logs are kept.

use tidegate_scheduler::message::End;
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::note::Note;

use super::{logs, report::CollectedResults};
use crate::{folder::AttemptFolder, link::UploadContents};

/// How much of each log is kept. It is sent with the report.
const LOG_BYTES: u64 = 64 << 10;

/// Drops all results of a run but the start and the end of its logs, and turns a success into a failure.
pub(super) fn keep_ends_of_logs(found: &mut CollectedResults, folder: &AttemptFolder, refused: &str) {
    let mut contents = UploadContents::default();
    let mut log = |path: &std::path::Path| {
        logs::collect_ends(path, LOG_BYTES, &mut contents).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "cannot keep a log");
            None
        })
    };
    let stdout = log(&folder.stdout());
    let stderr = log(&folder.stderr());
    let Artifacts { environment, confinement, .. } = std::mem::take(&mut found.artifacts);
    found.artifacts =
        Artifacts { environment, confinement, stdout, stderr, disk_was_full: true, ..Artifacts::default() };
    found.contents = contents;
    found.notes.push(Note::incomplete(format!(
        "the run filled the disk, so its results could not be stored: {refused}. Only the start and the end of its logs \
         were kept"
    )));
    let end = &mut found.finish.ending.end;
    if *end == End::Succeeded {
        found
            .notes
            .push(Note::detail("the command returned 0, but the run failed because its outputs are lost"));
        *end = End::Exited { code: 1 };
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use tidegate_scheduler::{ids::Fence, time::WallMicros};

    use super::*;
    use crate::{
        attempts::{AttemptEnding, Finish},
        finish::{make_report, without_results},
        folder::{WorkerFolder, assignment},
    };

    #[test]
    fn a_run_that_filled_the_disk_fails_with_the_ends_of_its_logs() {
        let temp = tempfile::tempdir().unwrap();
        let node = WorkerFolder::open(temp.path()).unwrap();
        let folder = node.attempt(Fence(1));
        node.make(&folder).unwrap();
        fs::write(folder.stdout(), format!("first\n{}last\n", "x".repeat(1 << 20))).unwrap();
        fs::write(folder.stderr(), "oops\n").unwrap();
        let ending = AttemptEnding {
            end: End::Succeeded,
            returned: true,
            started: WallMicros(1),
            ended: WallMicros(2),
            cpu_micros: 0,
            max_rss_kib: 0,
            log_cut: false,
            oom_killed: false,
            is_reproducible: true,
        };
        let assignment = Arc::new(assignment(1));
        let finish = Finish {
            assignment,
            record: None,
            ending,
            keeps_checkpoint: false,
            disk_was_full: false,
            notes: Vec::new(),
            unsent: Vec::new(),
            inputs: Vec::new(),
        };
        let mut found = without_results(Box::new(finish), "nothing");
        found.finish.ending.end = End::Succeeded;
        keep_ends_of_logs(&mut found, &folder, "no space left");
        let logs = found.artifacts.clone();
        let parcel = make_report(&node, found).parcel;
        let kinds = Artifacts::decode(&parcel.report.artifacts).unwrap().note_kinds;
        assert!(!kinds.is_empty(), "the report carries the kinds of its notes");
        assert_eq!(parcel.report.end, End::Exited { code: 1 });
        assert!(parcel.report.notes.iter().any(|note| note.contains("no space left")));
        let (out, err) = (logs.stdout.unwrap(), logs.stderr.unwrap());
        assert!(out.kept < 70 << 10 && out.written > 1 << 20 && err.kept == 5, "{out:?} {err:?}");
        assert!(parcel.blobs.iter().any(|blob| blob.starts_with(b"first\n") && blob.ends_with(b"last\n")));
    }
}
