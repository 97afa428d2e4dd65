//! Reads runs as Tidegate prints them (`tidegate run list --output json`, `GET /runs`, `GET /runs/NAME`), and the
//! `cluster_job_log` of Microsoft's Philly clusters. Several lists or runs may follow one another.

use std::sync::Arc;

use serde_json::{Map, Value};
use tidegate_scheduler::gpu_model;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;

use super::super::{RowRule, Workload, WorkloadJob};
use super::dates::TraceTime;
use super::drafts::{Draft, Drafts, HELD, NEVER_RAN, NOT_SUBMITTED, Unended};
use super::error::excerpt;
use super::size::{ROUNDED, Size};
use super::table::TableCell;
use super::values::Values;
use super::{RowRefusal, TraceError, TraceOptions};
use crate::scenario::elastic::{ElasticRange, scale_time};
use tidegate_sim_base::Micros;

mod record;

use record::{HistoryRecord, RecordedAttempt, RecordedRange};

const EXPECTED: RowRule = RowRule("it had yet to run; it counts with its expected time");
const ELEMENTS: RowRule = RowRule("it has several elements, and a list does not say how long each ran");
const ALIKE: RowRule =
    RowRule("it has several elements; all count with the run time of the one that is described");
const RESTARTED: RowRule = RowRule("it was started more than once; its run times were added");
const BAD_RANGE: RowRule = RowRule("its range of instances is invalid, or does not contain its size");

pub(crate) struct HistoryJobs {
    drafts: Drafts,
    values: Values,
    node_gpus: u32,
    /// Whether some run did not state the resources that it needs.
    no_needs: bool,
    philly: bool,
}

impl HistoryJobs {
    pub(crate) fn new(options: &TraceOptions) -> HistoryJobs {
        HistoryJobs {
            drafts: Drafts::new("a history of runs", options),
            values: Values::new(options.dates, b','),
            node_gpus: options.node_gpus,
            no_needs: false,
            philly: false,
        }
    }

    pub(crate) fn take(&mut self, line: u64, record: Map<String, Value>) -> Result<(), TraceError> {
        let record: HistoryRecord = serde_json::from_value(Value::Object(record)).map_err(|error| {
            TraceError::at(line, format!("the run cannot be read: {}", excerpt(&error.to_string())))
        })?;
        let mut draft =
            if record.jobid.is_some() { self.parse_philly(line, &record) } else { self.run(line, &record) };
        if let (Ok(draft), Some(id)) = (&mut draft, record.jobid.or(record.name)) {
            draft.identify(id);
        }
        self.drafts.add(line, draft)
    }

    pub(crate) fn finish(mut self) -> Result<Workload, TraceError> {
        if self.values.no_zone {
            self.drafts.note("The trace names no time zone; its dates were read as UTC.");
        }
        if self.philly {
            self.drafts
                .note("The trace does not say how many processors a job has; each GPU counts with one.");
        }
        if self.no_needs {
            self.drafts.note(
                "A list of runs does not say what they need, so each run gets a whole node. `tidegate run show` says it.",
            );
        }
        self.drafts.finish()
    }

    fn parse_time(
        &mut self,
        line: u64,
        column: &str,
        text: Option<&str>,
    ) -> Result<Option<TraceTime>, RowRefusal> {
        let Some(text) = text else { return Ok(None) };
        let moment = self.values.parse_time(&TableCell { line, column, text: text.into() })?;
        if let Some(moment) = moment {
            self.drafts.see(moment);
        }
        Ok(moment)
    }

    /// Builds the draft of a Tidegate run from `record`.
    fn run(&mut self, line: u64, record: &HistoryRecord) -> Result<Draft, RowRefusal> {
        let submitted =
            self.parse_time(line, "submitted_at", record.submitted.as_deref())?.ok_or(NOT_SUBMITTED)?;
        let started = self.parse_time(line, "started_at", record.started.as_deref())?;
        let ended = self.parse_time(line, "ended_at", record.ended.as_deref())?;
        let (known, open) = self.sum_attempts(line, &record.attempts)?;
        let count = record.count.unwrap_or(1).max(1);
        let is_array = count > 1 && record.gang.is_none();
        if is_array && started.is_some() && record.attempts.is_empty() {
            return Err(ELEMENTS.into());
        }
        let unended = classify_unended(record, started, open)?;
        let between =
            |from: TraceTime, to: TraceTime| to.micros().saturating_sub(from.micros()).max(0).unsigned_abs();
        let runs = match (known, started, ended) {
            (0, Some(started), Some(ended)) => between(started, ended),
            _ => known,
        };
        let (needs, whole_node) = self.read_needs(record);
        // A deadline may lie beyond the end of the trace, so it is not among the times that the drafts see.
        let due =
            record.due_at.as_deref().map(|text| TableCell { line, column: "due_at", text: text.into() });
        let due = due.map(|cell| self.values.parse_time(&cell)).transpose()?.flatten();
        let expected =
            record.expected_seconds.filter(|seconds| (0.0..1e10).contains(seconds) && *seconds > 0.0);
        let model = record.require.get(GPU_LABEL).map(|model| gpu_model::canonical(model));
        let job = WorkloadJob {
            name: Arc::from(record.name.as_deref().unwrap_or_default()),
            instances: if is_array { 1 } else { count },
            needs,
            gpu_model: self.drafts.name(model.as_deref().unwrap_or_default()),
            gpu_memory_mib: record.gpu_memory_mib.unwrap_or(0),
            whole_node,
            requested: expected.map(|seconds| Micros((seconds * 1e6) as u64)),
            runs: Micros(runs),
            user: self.drafts.name(record.user.as_deref().unwrap_or_default()),
            team: self.drafts.name(record.team.as_deref().unwrap_or_default()),
            pool: self.drafts.name(record.pool.as_deref().unwrap_or_default()),
            class: self.drafts.name(record.class.as_deref().unwrap_or_default()),
            priority: record.priority,
            is_protected: record.protected,
            saves: record.save_count.filter(|_| started.is_some()),
            rental: record.read_rental(due.map(|due| Millis(between(submitted, due) / 1000))).map(Arc::new),
            waited: started.map(|started| Micros(between(submitted, started))),
            ..WorkloadJob::default()
        };
        let mut draft = Draft::new(line, submitted, add_range(job, record)?);
        if is_array {
            draft.elements = count;
            draft.repair(ALIKE);
        }
        if record.attempts.len() > 1 && known > 0 {
            draft.repair(RESTARTED);
        }
        draft.unended = unended;
        if let (Some(Unended::Waits), 0, Some(expected)) = (unended, runs, draft.job.requested) {
            draft.job.runs = expected;
            draft.repaired = Some(EXPECTED);
        }
        Ok(draft)
    }

    /// Returns what each instance of a run needs, and whether that is a whole node.
    fn read_needs(&mut self, record: &HistoryRecord) -> (Resources, bool) {
        match &record.need {
            Some(need) if !need.whole_node => {
                let gpu_milli = (need.gpus.clamp(0.0, 1e6) * 1000.0).round() as u32;
                (Resources { vcpu: need.vcpu, memory_mib: need.memory_mib, gpu_milli }, false)
            }
            need => {
                self.no_needs |= need.is_none();
                (Resources::default(), true)
            }
        }
    }

    /// Builds the draft of a Philly job from `record`. The job gets the GPUs of its last attempt.
    fn parse_philly(&mut self, line: u64, record: &HistoryRecord) -> Result<Draft, RowRefusal> {
        self.philly = true;
        let submitted =
            self.parse_time(line, "submitted_time", record.submitted.as_deref())?.ok_or(NOT_SUBMITTED)?;
        let last = record.attempts.last().ok_or(NEVER_RAN)?;
        let (known, open) = self.sum_attempts(line, &record.attempts)?;
        let started = self.parse_time(line, "start_time", record.attempts[0].started.as_deref())?;
        let hosts = u32::try_from(last.detail.len()).unwrap_or(u32::MAX);
        let gpus = last.detail.iter().map(|host| host.gpus.len()).sum::<usize>();
        let size =
            Size { nodes: Some(hosts), gpus: u32::try_from(gpus).unwrap_or(u32::MAX), ..Size::default() };
        let parts = size.divide(self.node_gpus)?;
        let waited = started.map(|started| started.micros().saturating_sub(submitted.micros()).max(0));
        let job = WorkloadJob {
            name: Arc::from(record.jobid.as_deref().unwrap_or_default()),
            instances: parts.count,
            needs: parts.needs,
            runs: Micros(known),
            user: self.drafts.name(record.user.as_deref().unwrap_or_default()),
            team: self.drafts.name(record.team.as_deref().unwrap_or_default()),
            waited: waited.map(|waited| Micros(waited.unsigned_abs())),
            ..WorkloadJob::default()
        };
        let mut draft = Draft::new(line, submitted, job);
        draft.unended = open.map(Unended::RunsSince);
        if record.attempts.len() > 1 {
            draft.repair(RESTARTED);
        }
        if parts.rounded {
            draft.repair(ROUNDED);
        }
        Ok(draft)
    }

    /// The run time of all attempts that have ended, and the start of the last one if it has not. The times of an elastic run
    /// are converted to its last size.
    fn sum_attempts(
        &mut self,
        line: u64,
        attempts: &[RecordedAttempt],
    ) -> Result<(u64, Option<TraceTime>), RowRefusal> {
        let mut known = 0u64;
        let mut open = None;
        let last_size = find_last_size(attempts);
        for attempt in attempts {
            let started = self.parse_time(line, "attempts.started", attempt.started.as_deref())?;
            let ended = self.parse_time(line, "attempts.ended", attempt.ended.as_deref())?;
            open = if ended.is_none() { started } else { None };
            if let (Some(started), Some(ended)) = (started, ended) {
                let span = ended.micros().saturating_sub(started.micros()).max(0);
                let (size, last_size) = attempt.instances.zip(last_size).unwrap_or((1, 1));
                known = known.saturating_add(scale_time(span.unsigned_abs(), size, last_size));
            }
        }
        Ok((known, open))
    }
}

fn find_last_size(attempts: &[RecordedAttempt]) -> Option<u32> {
    attempts.iter().rev().find_map(|attempt| attempt.instances)
}

/// Gives the job of an elastic run its range. The job has the size of its last attempt, which may still be going on.
fn add_range(job: WorkloadJob, record: &HistoryRecord) -> Result<WorkloadJob, RowRule> {
    let Some(RecordedRange { min, max, step }) = record.instance_range else { return Ok(job) };
    let range = ElasticRange { step, ..ElasticRange::new(min, max) };
    let instances = find_last_size(&record.attempts).unwrap_or(job.instances);
    range.check("instance_range", instances).map_err(|_| BAD_RANGE)?;
    // The run's expected time refers to its minimum size, so scale it to the actual size.
    let requested = job.requested.map(|time| Micros(scale_time(time.0, min, instances)));
    Ok(WorkloadJob { instances, range: Some(range), requested, ..job })
}

/// Returns the state of the run in `record` if it has not ended, and `None` if it has. `open` is the start of an
/// attempt that has not ended. Fails if the run is held and has not started.
fn classify_unended(
    record: &HistoryRecord,
    started: Option<TraceTime>,
    open: Option<TraceTime>,
) -> Result<Option<Unended>, RowRule> {
    if record.ended.is_some() || matches!(record.state.as_deref(), Some("Completed" | "Failed" | "Canceled"))
    {
        return Ok(None);
    }
    match open.or(started.filter(|_| record.attempts.is_empty())) {
        Some(since) => Ok(Some(Unended::RunsSince(since))),
        None if record.held && started.is_none() => Err(HELD),
        // The run has no open attempt, but other elements are running or its results are being stored.
        None if started.is_some() && record.state.as_deref() != Some("Queued") => Ok(Some(Unended::Runs)),
        None => Ok(Some(Unended::Waits)),
    }
}

#[cfg(test)]
mod tests;
