//! Finds AutoML's report on how it interpreted its table. Only the nodes read the data, so each trial writes the report
//! to its log before it trains.

use tidegate_api::{SweepView, TrialState};
use tidegate_client::{Client, ClientError, LogAttempts, RunLogReader, RunOutputStream};

/// The first line of the report, as `tidegate_automl_report.py` writes it. The report ends with an empty line.
const HEADING: &str = "AutoML has read the table:\n";
/// The maximum number of bytes of a log that are searched.
const LOG_BYTES: usize = 1 << 20;

/// Returns `true` if `sweep` is the run of an AutoML job, which is a sweep that has kept the keys of its task.
pub(super) fn is_expected(client: &Client, sweep: &str) -> bool {
    client.run(sweep, None).is_ok_and(|run| run.job.get("target_column_name").is_some())
}

/// Returns the report from the log of the best trial that has started, or `None` if that trial has not written it yet.
/// All trials write the same report.
pub(super) fn find(client: &Client, sweep: &SweepView) -> Option<String> {
    let started = sweep.items.iter().filter(|trial| trial.state != TrialState::Queued);
    let trial = started.min_by_key(|trial| trial.state == TrialState::Failed)?;
    let mut log = Vec::new();
    let mut reader =
        RunLogReader::new(client, (&trial.name, None), LogAttempts::Latest, RunOutputStream::Stdout);
    let read = reader.read_present::<ClientError>(None, |_, chunk| {
        log.extend(chunk);
        log.truncate(LOG_BYTES);
        Ok(())
    });
    // On a read error, return `None`. The caller tries again later.
    read.ok()?;
    let log = String::from_utf8_lossy(&log);
    let (report, _) = log[log.find(HEADING)?..].split_once("\n\n")?;
    Some(report.to_owned())
}
