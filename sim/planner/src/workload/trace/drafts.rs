//! Jobs as their rows describe them, and how they become a workload.

use std::collections::HashSet;
use std::sync::Arc;

use tidegate_scheduler::time::WallMicros;

use super::super::{RowCounts, RowRule, Workload, WorkloadJob};
use super::dates::TraceTime;
use super::{RowRefusal, TraceError};
use tidegate_sim_base::Micros;

pub(crate) const NEVER_RAN: RowRule = RowRule("it never ran");
pub(crate) const NOT_SUBMITTED: RowRule = RowRule("it has no time of submission");
pub(crate) const CUT: RowRule = RowRule("it ran longer than its limit; the run time was cut to the limit");
const STILL_RAN: RowRule = RowRule("it still ran at the end of the trace; the run time until then counts");
const NO_DATE: RowRule = RowRule("its time of submission is not a date, unlike those of other jobs");

/// About 2.5 GB of memory. A small packed file could otherwise fill any machine.
const MAX_JOBS: u64 = 10_000_000;

/// One row that describes a job.
pub(crate) struct Draft {
    pub(crate) line: u64,
    /// `submitted` is set once the begin of the trace is known.
    pub(crate) job: WorkloadJob,
    pub(crate) submitted: TraceTime,
    /// When the job started, if it still ran at the end of the trace.
    pub(crate) runs_since: Option<TraceTime>,
    /// Equal jobs that the row stands for.
    pub(crate) elements: u32,
    pub(crate) repaired: Option<RowRule>,
}

impl Draft {
    pub(crate) fn new(line: u64, submitted: TraceTime, job: WorkloadJob) -> Draft {
        Draft { line, job, submitted, runs_since: None, elements: 1, repaired: None }
    }

    /// Keeps the first rule by which the row was changed.
    pub(crate) fn repair(&mut self, reason: RowRule) {
        self.repaired.get_or_insert(reason);
    }

    /// Ends the job at its limit, as the real scheduler did.
    pub(crate) fn cut_to_limit(&mut self) {
        if let Some(limit) = self.job.requested.filter(|limit| *limit < self.job.runs) {
            self.job.runs = limit;
            self.repair(CUT);
        }
    }
}

/// The jobs of a trace that is being read.
#[derive(Default)]
pub(crate) struct Drafts {
    drafts: Vec<Draft>,
    jobs: u64,
    rows: RowCounts,
    /// The first value that could not be read.
    unreadable: Option<TraceError>,
    /// Names of users, teams and pools, each stored once.
    names: HashSet<Arc<str>>,
    /// The last moment that the trace knows of.
    last: Option<TraceTime>,
    /// The date of moment 0, if the trace counts from there.
    pub(crate) begins: Option<WallMicros>,
    pub(crate) processors: Option<u32>,
    pub(crate) notes: Vec<String>,
}

impl Drafts {
    /// A name that many jobs share; `None` if it is empty.
    pub(crate) fn name(&mut self, text: &str) -> Option<Arc<str>> {
        if text.is_empty() {
            return None;
        }
        if let Some(known) = self.names.get(text) {
            return Some(Arc::clone(known));
        }
        let name: Arc<str> = Arc::from(text);
        self.names.insert(Arc::clone(&name));
        Some(name)
    }

    /// Notes that the trace knows of this moment.
    pub(crate) fn see(&mut self, moment: TraceTime) {
        self.last = self.last.max(Some(moment));
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Takes the result of a row.
    pub(crate) fn add(&mut self, line: u64, draft: Result<Draft, RowRefusal>) -> Result<(), TraceError> {
        match draft {
            Ok(draft) => {
                self.jobs += u64::from(draft.elements);
                self.drafts.push(draft);
                if self.jobs > MAX_JOBS {
                    let problem = format!("the trace has more than {MAX_JOBS} jobs; use a part of it");
                    return Err(TraceError::at(line, problem));
                }
            }
            Err(RowRefusal::Row(reason)) => self.rows.leave_out(line, reason),
            Err(RowRefusal::Value(reason, error)) => {
                self.rows.leave_out(line, reason);
                self.unreadable.get_or_insert(error);
            }
            Err(RowRefusal::Trace(error)) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn any(&self, test: impl Fn(&Draft) -> bool) -> bool {
        self.drafts.iter().any(test)
    }

    pub(crate) fn leave_out(&mut self, reason: RowRule, test: impl Fn(&Draft) -> bool) {
        let rows = &mut self.rows;
        self.drafts.retain(|draft| {
            let leaves = test(draft);
            if leaves {
                rows.leave_out(draft.line, reason);
            }
            !leaves
        });
    }

    pub(crate) fn finish(mut self) -> Result<Workload, TraceError> {
        let is_date = |moment: TraceTime| matches!(moment, TraceTime::Date(_));
        if self.any(|draft| is_date(draft.submitted)) {
            self.leave_out(NO_DATE, |draft| !is_date(draft.submitted));
        }
        self.end_what_runs();
        if self.drafts.is_empty() {
            return Err(self.no_jobs());
        }
        let first = self.drafts.iter().map(|draft| draft.submitted).min();
        let first_date = first.filter(|first| is_date(*first)).map_or(0, TraceTime::micros);
        if first_date > 0 {
            self.begins = Some(WallMicros(first_date.unsigned_abs()));
        }
        let mut jobs = Vec::with_capacity(usize::try_from(self.jobs).unwrap_or_default());
        for draft in self.drafts {
            match draft.repaired {
                Some(reason) => self.rows.repair(draft.line, reason),
                None => self.rows.use_row(),
            }
            let submitted = Micros(draft.submitted.micros().saturating_sub(first_date).max(0).unsigned_abs());
            let job = WorkloadJob { submitted, ..draft.job };
            if draft.elements == 1 {
                jobs.push(job);
                continue;
            }
            let name = Arc::clone(&job.name);
            jobs.extend(
                (0..draft.elements)
                    .map(|at| WorkloadJob { name: format!("{name}[{at}]").into(), ..job.clone() }),
            );
        }
        jobs.sort_by_key(|job| job.submitted);
        let (begins, processors) = (self.begins, self.processors);
        Ok(Workload { jobs, begins, drawn_for: None, processors, rows: self.rows, notes: self.notes })
    }

    /// Gives jobs that still ran the time until the last moment of the trace.
    fn end_what_runs(&mut self) {
        let last = self.last.map_or(0, TraceTime::micros);
        for draft in &mut self.drafts {
            let Some(since) = draft.runs_since else { continue };
            draft.job.runs = Micros(last.saturating_sub(since.micros()).max(0).unsigned_abs());
            draft.repaired = Some(STILL_RAN);
        }
        self.leave_out(NEVER_RAN, |draft| draft.job.runs == Micros(0));
    }

    /// Says why no row can be used.
    fn no_jobs(self) -> TraceError {
        if let Some(error) = self.unreadable {
            return error;
        }
        let most = self.rows.left_out.iter().max_by_key(|(_, rows)| rows.count);
        match most {
            None => TraceError::new("the trace has no rows"),
            Some((reason, rows)) => TraceError {
                line: rows.first_lines.first().copied(),
                ..TraceError::new(format!(
                    "none of the {} rows is a job that ran; most were left out because of this: {reason}",
                    self.rows.total()
                ))
            },
        }
    }
}
