//! Adds the logs and the start time of a late report to what history has recorded of an attempt.

use tidegate_types::message::{End, Report};
use tidegate_wire::artifacts::{Artifacts, StoredLog};
use tidegate_wire::log_copy::LOG_MAY_BE_TRUNCATED;

use super::AttemptRow;

/// Returns the attempt's report with each log replaced by that of the `late` report where that is longer, or `None` if
/// nothing changes. How the attempt ended and its outputs are kept, because another attempt may have taken its place.
pub(crate) fn merge(attempt: &AttemptRow, late: &Report) -> Option<Report> {
    let lost = Report {
        fence: attempt.fence,
        end: End::System { reason: attempt.reason.clone().unwrap_or_default() },
        started: late.started,
        ended: attempt.ended?,
        cpu_micros: 0,
        max_rss_kib: 0,
        artifacts: Vec::new(),
        notes: Vec::new(),
    };
    let mut report = attempt.report.clone().unwrap_or(lost);
    let mut kept = Artifacts::decode(&report.artifacts).ok()?;
    let new = Artifacts::decode(&late.artifacts).ok()?;
    let written = |log: &Option<StoredLog>| log.as_ref().map_or(0, |log| log.written);
    // Keep the longer log, because a machine that lost power can come back with less output than it had already sent.
    let mut is_longer = attempt.report.is_none();
    let mut is_shorter = false;
    for (kept, new) in [(&mut kept.stdout, new.stdout), (&mut kept.stderr, new.stderr)] {
        is_shorter |= written(&new) < written(kept);
        if written(&new) > written(kept) {
            *kept = new;
            is_longer = true;
        }
    }
    if is_longer {
        report.artifacts = kept.encode();
    }
    if report.started.0 == 0 {
        report.started = late.started;
    }
    let is_partial = |report: &Report| report.notes.iter().any(|note| note == LOG_MAY_BE_TRUNCATED);
    if !is_partial(late) && !is_shorter {
        report.notes.retain(|note| note != LOG_MAY_BE_TRUNCATED);
    } else if is_partial(late) && is_longer && !is_partial(&report) {
        report.notes.push(LOG_MAY_BE_TRUNCATED.to_owned());
    }
    (attempt.report.as_ref() != Some(&report)).then_some(report)
}

#[cfg(test)]
mod tests {
    use tidegate_types::ids::{Fence, NodeId, RunId, Slot};
    use tidegate_types::time::WallMicros;

    use super::*;
    use tidegate_store::Digest;

    fn late(written: u64, is_partial: bool) -> Report {
        let stdout = Some(StoredLog { digest: Digest::of(b""), kept: written, written });
        Report {
            fence: Fence(1),
            end: End::Succeeded,
            started: WallMicros(5),
            ended: WallMicros(99),
            cpu_micros: 0,
            max_rss_kib: 0,
            artifacts: Artifacts { stdout, default: Some(Digest::of(b"tree")), ..Artifacts::default() }
                .encode(),
            notes: is_partial.then(|| LOG_MAY_BE_TRUNCATED.to_owned()).into_iter().collect(),
        }
    }

    #[test]
    fn a_late_report_gives_a_lost_attempt_the_longest_log_but_no_result() {
        let mut attempt = AttemptRow {
            fence: Fence(1),
            index: 1,
            slot: Slot { run: RunId(1), element: 0 },
            attempt: 1,
            node: NodeId(1),
            placed: WallMicros(1),
            ended: Some(WallMicros(9)),
            reason: Some("lost".to_owned()),
            report: None,
        };
        for (written, is_partial, expected) in
            [(10, true, (10, 1)), (4, false, (10, 1)), (12, false, (12, 0)), (11, true, (12, 0))]
        {
            attempt.report = merge(&attempt, &late(written, is_partial)).or(attempt.report.take());
            let report = attempt.report.as_ref().unwrap();
            let artifacts = Artifacts::decode(&report.artifacts).unwrap();
            assert_eq!((artifacts.stdout.unwrap().written, report.notes.len()), expected);
            assert!(report.end.is_system() && artifacts.default.is_none());
            assert_eq!((report.started, report.ended), (WallMicros(5), WallMicros(9)));
        }
    }
}
