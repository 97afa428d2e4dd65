//! Collects jobs as their rows describe them, and turns these drafts into a workload.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use tidegate_scheduler::time::WallMicros;

use super::super::reading::{TraceReading, WorkHours};
use super::super::{RowCounts, RowRule, Workload, WorkloadJob};
use super::dates::TraceTime;
use super::{RowRefusal, TraceError, TraceOptions};
use tidegate_sim_base::Micros;

pub(crate) const NEVER_RAN: RowRule = RowRule("it never ran");
pub(crate) const NOT_SUBMITTED: RowRule = RowRule("it has no time of submission");
pub(crate) const CUT: RowRule = RowRule("it ran longer than its limit; the run time was cut to the limit");
pub(crate) const HELD: RowRule = RowRule("it was held, and had not started");
pub(crate) const ESTIMATED: RowRule =
    RowRule("it had yet to run; it counts with the median run time of its pool");
const NOT_STARTED: RowRule = RowRule("it had yet to run, and no other job tells for how long");
const EARLIER: RowRule =
    RowRule("it was submitted earlier, and counts from the begin of the time that is planned");
pub(crate) const STILL_RAN: RowRule =
    RowRule("it still ran at the end of the trace; the run time until then counts");
const NO_DATE: RowRule = RowRule("its time of submission is not a date, unlike those of other jobs");

/// The maximum number of jobs in a trace, which take about 2.5 GB of memory. Without a limit, a small compressed file
/// could exhaust the memory of any machine.
const MAX_JOBS: u64 = 10_000_000;

/// The state of a job that had not ended when the trace was taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unended {
    Waits,
    /// The job was running, and the trace states for how long it had run.
    Runs,
    /// The job was running since the given time. The time from then to the end of the trace is added to its run time.
    RunsSince(TraceTime),
}

/// One row that describes a job.
pub(crate) struct Draft {
    pub(crate) line: u64,
    /// The job. Its `submitted` field is set once the beginning of the trace is known.
    pub(crate) job: WorkloadJob,
    pub(crate) submitted: TraceTime,
    pub(crate) unended: Option<Unended>,
    /// The resources that the job held per hour and its run time, as the row states them.
    pub(crate) in_file: (WorkHours, Micros),
    /// A hash of the job's ID, if the trace has IDs.
    identity: Option<u64>,
    /// The number of identical jobs that the row stands for.
    pub(crate) elements: u32,
    pub(crate) repaired: Option<RowRule>,
}

impl Draft {
    pub(crate) fn new(line: u64, submitted: TraceTime, job: WorkloadJob) -> Draft {
        let in_file = (WorkHours::of(&job), job.runs);
        Draft { line, job, submitted, unended: None, in_file, identity: None, elements: 1, repaired: None }
    }

    /// Sets the job's ID, so that a second row for the same job can be detected.
    pub(crate) fn identify(&mut self, id: impl Hash) {
        let mut hasher = DefaultHasher::new();
        id.hash(&mut hasher);
        self.identity = Some(hasher.finish());
    }

    /// Returns `true` if both rows have the same times, size and user. Names are ignored.
    fn is_like(&self, other: &Draft) -> bool {
        let describe = |draft: &Draft| {
            (draft.submitted, draft.job.waited, draft.job.runs, draft.job.instances, draft.job.needs)
        };
        describe(self) == describe(other) && self.job.user == other.job.user
    }

    /// Records that the row was changed for `reason`, unless an earlier reason is already recorded.
    pub(crate) fn repair(&mut self, reason: RowRule) {
        self.repaired.get_or_insert(reason);
    }

    /// Caps the job's run time at its limit, as the real scheduler did.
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
    /// The error for the first value that could not be parsed, if any.
    unreadable: Option<TraceError>,
    /// Names of users, teams and pools, each stored once.
    names: HashSet<Arc<str>>,
    /// The latest timestamp seen in the trace.
    last: Option<TraceTime>,
    /// The date of time 0, if the trace's times are relative to it.
    pub(crate) begins: Option<WallMicros>,
    pub(crate) cpus: Option<u32>,
    pub(crate) notes: Vec<String>,
    /// The start of the observed period, if known. Jobs count from this time on.
    since: Option<TraceTime>,
    reading: TraceReading,
}

impl Drafts {
    pub(crate) fn new(format: &'static str, options: &TraceOptions) -> Drafts {
        let date = |at: WallMicros| TraceTime::Date(i64::try_from(at.0).unwrap_or(i64::MAX));
        let (since, last) = options.watched.map(|(from, until)| (date(from), date(until))).unzip();
        Drafts {
            since,
            last,
            reading: TraceReading { format, ..TraceReading::default() },
            ..Drafts::default()
        }
    }

    /// Interns `text` as a name that many jobs share. Returns `None` if `text` is empty.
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

    /// Records that the trace mentions `moment`, in order to find the end of the trace.
    pub(crate) fn see(&mut self, moment: TraceTime) {
        self.last = self.last.max(Some(moment));
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Adds the result of parsing the row at `line`: either a draft, or the reason why the row is refused.
    pub(crate) fn add(&mut self, line: u64, draft: Result<Draft, RowRefusal>) -> Result<(), TraceError> {
        match draft {
            Ok(draft) => {
                self.jobs += u64::from(draft.elements);
                let (held, time) = draft.in_file;
                self.reading.hours_in_file +=
                    held.during(Micros(time.0.saturating_mul(draft.elements.into())));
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
        self.leave_out_doubles();
        self.end_what_runs();
        self.estimate_what_waits();
        self.begin_when_watched();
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
        Ok(Workload {
            jobs,
            begins: self.begins,
            drawn_for: None,
            is_history: false,
            cpus: self.cpus,
            rows: self.rows,
            notes: self.notes,
            reading: self.reading,
        })
    }

    /// Removes duplicate rows of a job. Keeps the row that records the job's end, or else the one with the longest run
    /// time.
    fn leave_out_doubles(&mut self) {
        let drafts = &self.drafts;
        let mut order: Vec<usize> = (0..drafts.len()).filter(|at| drafts[*at].identity.is_some()).collect();
        let job = |at: usize| (drafts[at].submitted, drafts[at].identity);
        order.sort_by_key(|at| {
            let Draft { unended, job: WorkloadJob { runs, waited, .. }, .. } = &drafts[*at];
            (job(*at), unended.map(|what| what == Unended::Waits), Reverse(*runs), *waited)
        });
        let mut is_double = vec![false; drafts.len()];
        for pair in order.windows(2).filter(|pair| job(pair[0]) == job(pair[1])) {
            is_double[pair[1]] =
                drafts[pair[1]].unended.is_some() || drafts[pair[1]].is_like(&drafts[pair[0]]);
        }
        // Without IDs, identical rows may be distinct jobs. Treat them as duplicates only if the whole table repeats
        // from its first row.
        let begins_again =
            |at: &usize| drafts[*at].is_like(&drafts[0]) && drafts[*at].submitted != drafts[at - 1].submitted;
        let repeats = |length: &usize| {
            drafts.len().is_multiple_of(*length)
                && drafts
                    .iter()
                    .zip(&drafts[*length..])
                    .all(|(one, next)| one.is_like(next) && one.job.team == next.job.team)
        };
        if let Some(length) =
            (1..drafts.len()).filter(begins_again).find(repeats).filter(|_| order.is_empty())
        {
            is_double[length..].fill(true);
        }
        let mut is_double = is_double.into_iter();
        let rows = &mut self.rows;
        self.drafts.retain(|draft| {
            let leaves = is_double.next() == Some(true);
            if leaves {
                rows.leave_out(draft.line, RowRule::TWICE);
            }
            !leaves
        });
    }

    /// Counts the backlog, and extends the run time of jobs that were still running to the last timestamp of the trace.
    fn end_what_runs(&mut self) {
        let last = self.last.map_or(0, TraceTime::micros);
        let until_last = |from: TraceTime| Micros(last.saturating_sub(from.micros()).max(0).unsigned_abs());
        let TraceReading { backlog, hours_in_file, .. } = &mut self.reading;
        for draft in &mut self.drafts {
            let jobs = u64::from(draft.elements);
            match draft.unended {
                None => {}
                Some(Unended::Waits) => {
                    backlog.waiting += jobs;
                    let waited = until_last(draft.submitted).0 as f64 / 1e6;
                    backlog.longest_wait_seconds = backlog.longest_wait_seconds.max(waited);
                }
                Some(Unended::Runs) => backlog.running += jobs,
                Some(Unended::RunsSince(since)) => {
                    backlog.running += jobs;
                    *hours_in_file +=
                        draft.in_file.0.during(Micros(until_last(since).0.saturating_mul(jobs)));
                    draft.job.runs = Micros(draft.job.runs.0.saturating_add(until_last(since).0));
                    draft.repaired = Some(STILL_RAN);
                }
            }
        }
    }

    /// Gives each job that had not run yet the median run time of its pool. Such jobs are the load that a full cluster
    /// could not take, so a plan must not lose them.
    fn estimate_what_waits(&mut self) {
        let is_unknown = |draft: &Draft| draft.unended.is_some() && draft.job.runs == Micros(0);
        if self.any(is_unknown) {
            // The key `None` collects the run times of all pools.
            let mut times: BTreeMap<Option<Arc<str>>, Vec<Micros>> = BTreeMap::new();
            for job in self.drafts.iter().map(|draft| &draft.job).filter(|job| job.runs.0 > 0) {
                for pool in job.pool.iter().cloned().map(Some).chain([None]) {
                    times.entry(pool).or_default().push(job.runs);
                }
            }
            times.values_mut().for_each(|times| times.sort_unstable());
            for draft in self.drafts.iter_mut().filter(|draft| is_unknown(draft)) {
                let Some(times) = times.get(&draft.job.pool).or_else(|| times.get(&None)) else { continue };
                draft.job.runs = times[times.len() / 2];
                draft.job.runs = draft.job.runs_within_limit();
                draft.repaired = Some(ESTIMATED);
            }
        }
        self.leave_out(NOT_STARTED, is_unknown);
        self.leave_out(NEVER_RAN, |draft| draft.job.runs == Micros(0));
    }

    /// Moves each job that was submitted before the observed period to the start of that period, with only its
    /// remaining work.
    fn begin_when_watched(&mut self) {
        let Some(since) = self.since else { return };
        for draft in self.drafts.iter_mut().filter(|draft| draft.submitted < since) {
            let started = draft.job.waited.take().map(|waited| draft.submitted.after(waited));
            let done = started.map_or(0, |started| since.micros().saturating_sub(started.micros()).max(0));
            draft.job.runs = Micros(draft.job.runs.0.saturating_sub(done.unsigned_abs()).max(1));
            draft.submitted = since;
            draft.repaired = Some(EARLIER);
        }
    }

    /// Builds the error that explains why no row can be used.
    fn no_jobs(self) -> TraceError {
        if let Some(error) = self.unreadable {
            return error;
        }
        let max = self.rows.left_out.iter().max_by_key(|(_, rows)| rows.count);
        match max {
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
