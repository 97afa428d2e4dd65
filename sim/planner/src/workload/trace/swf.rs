//! Reads the Standard Workload Format, which has comments that begin with `;`, and one job per line of 18 numbers.
//!
//! The columns used are: 1 job, 2 submission, 3 wait, 4 run time, 5 processors used, 8 processors requested, 9 time
//! requested, 10 memory requested (KiB per processor), 12 user, 13 group, 15 queue, 16 partition. Times are in seconds,
//! and -1 means unknown.

use std::io::BufRead;
use std::sync::Arc;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::WallMicros;

use super::super::{RowRule, Workload, WorkloadJob};
use super::dates::TraceTime;
use super::drafts::{Draft, Drafts};
use super::error::excerpt;
use super::{Lines, RowRefusal, TraceError, TraceOptions, text};
use tidegate_sim_base::Micros;

const COLUMNS: usize = 18;
const MAX_SECONDS: f64 = 1e10;

const TOO_LARGE: RowRule = RowRule("it is larger than the machine");
const NO_CPUS: RowRule = RowRule("it has no number of processors");
const NO_RUN_TIME: RowRule = RowRule("its run time is 0 or unknown");
const NO_LIMIT: RowRule = RowRule("it has no requested time, unlike other jobs");
const BEFORE: RowRule = RowRule("it was submitted before the log begins");
const COPIED: RowRule = RowRule("only one number of processors was known; it counts as used and requested");
const TEN_SECONDS: RowRule = RowRule("its run time is negative; it counts as 10 seconds");
const ASSUMED: RowRule = RowRule("it has no requested time; the run time counts as requested");

/// The rules by which the rows of a log are selected and repaired. Published figures depend on these rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SwfRules {
    /// Gaussier et al., "Improving Backfilling by using Machine Learning to Predict Running Times" (2015): jobs without
    /// run time, size or requested time are left out, and run times are cut to the requested time. If no job in the log
    /// has a requested time, the log is read without requested times.
    #[default]
    Gaussier,
    /// Zhang et al., "RLScheduler" (2020): a job gets the larger of its used and requested numbers of processors, and
    /// its run time stands in for a missing requested time.
    Zhang,
}

/// Returns `true` if `lines` look like the beginning of a log in the Standard Workload Format.
pub(crate) fn begins(lines: &[Vec<u8>]) -> bool {
    let first = lines.iter().map(|line| line.trim_ascii()).find(|line| !line.is_empty());
    first.is_some_and(|line| {
        let numbers = fields(line).filter(|field| number(field).is_some()).count();
        // A leading semicolon may also be a table's unnamed first column instead of a comment.
        let comment = line.starts_with(b";") && (line.starts_with(b"; ") || !line[1..].contains(&b';'));
        comment || (numbers == COLUMNS && fields(line).count() == COLUMNS)
    })
}

pub(crate) fn read<R: BufRead>(mut lines: Lines<R>, options: &TraceOptions) -> Result<Workload, TraceError> {
    let mut drafts = Drafts::new("a log in the Standard Workload Format", options);
    let mut line = Vec::new();
    let mut header = SwfHeader::default();
    while lines.take(&mut line)? {
        let text = line.trim_ascii();
        if let Some(comment) = text.strip_prefix(b";") {
            header.read(&String::from_utf8_lossy(comment));
        } else if !text.is_empty() {
            let number = lines.number();
            let row = parse_numbers(number, text);
            let draft =
                row.and_then(|row| build_draft(number, &row, header.machine(), options.swf, &mut drafts));
            drafts.add(number, draft)?;
        }
    }
    if drafts.any(|draft| draft.job.requested.is_some()) {
        drafts.leave_out(NO_LIMIT, |draft| draft.job.requested.is_none());
    }
    drafts.cpus = header.machine();
    drafts.begins = header.unix_start.map(|seconds| WallMicros(seconds.saturating_mul(1_000_000)));
    match (&header.zone, drafts.begins) {
        (Some(zone), Some(_)) => drafts.note(format!("The machine stood in {zone}; dates are in UTC.")),
        (_, None) => drafts.note("The log has no UnixStartTime, so its jobs have no dates.".to_owned()),
        _ => {}
    }
    drafts.finish()
}

/// Reads the rows of a log unchanged, for studies that select and repair jobs by their own rules.
pub fn read_swf_rows(reader: impl BufRead) -> Result<Vec<[f64; COLUMNS]>, TraceError> {
    let mut lines = Lines::new(text::decode(reader, None)?.reader());
    let mut rows = Vec::new();
    let mut line = Vec::new();
    while lines.take(&mut line)? {
        let text = line.trim_ascii();
        if !text.is_empty() && !text.starts_with(b";") {
            rows.push(parse_numbers(lines.number(), text).map_err(|refusal| match refusal {
                RowRefusal::Value(_, error) | RowRefusal::Trace(error) => error,
                RowRefusal::Row(reason) => TraceError::at(lines.number(), reason.0),
            })?);
        }
    }
    Ok(rows)
}

/// The information about the machine in a log's comments.
#[derive(Default)]
struct SwfHeader {
    cpus: Option<u32>,
    nodes: Option<u32>,
    unix_start: Option<u64>,
    zone: Option<String>,
}

impl SwfHeader {
    fn read(&mut self, comment: &str) {
        let Some((key, value)) = comment.split_once(':') else { return };
        let value = value.trim();
        match key.trim() {
            "MaxProcs" => self.cpus = value.parse().ok().filter(|count| *count > 0),
            "MaxNodes" => self.nodes = value.parse().ok().filter(|count| *count > 0),
            "UnixStartTime" => self.unix_start = value.parse().ok().filter(|seconds| *seconds > 0),
            "TimeZoneString" => self.zone = Some(excerpt(value)),
            _ => {}
        }
    }

    fn machine(&self) -> Option<u32> {
        self.cpus.or(self.nodes)
    }
}

/// Splits `line` into fields at spaces and tabs, or at the commas and semicolons of a spreadsheet.
fn fields(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| matches!(byte, b' ' | b'\t' | b',' | b';')).filter(|field| !field.is_empty())
}

fn number(field: &[u8]) -> Option<f64> {
    std::str::from_utf8(field).ok()?.parse().ok().filter(|number: &f64| number.abs() <= MAX_SECONDS)
}

fn parse_numbers(line: u64, text: &[u8]) -> Result<[f64; COLUMNS], RowRefusal> {
    let mut row = [-1.0; COLUMNS];
    let mut count = 0;
    for field in fields(text) {
        if count < COLUMNS {
            row[count] = number(field).ok_or_else(|| {
                let problem = format!(
                    "`{}` is not a number; write -1 for what is unknown",
                    excerpt(&String::from_utf8_lossy(field))
                );
                let column = Some(format!("{}", count + 1));
                RowRefusal::Value(
                    RowRule("a value is not a number"),
                    TraceError { column, ..TraceError::at(line, problem) },
                )
            })?;
        }
        count += 1;
    }
    if count != COLUMNS {
        let problem =
            format!("the row has {count} numbers instead of {COLUMNS}; write -1 for what is unknown");
        let error = TraceError::at(line, problem).with_row(text);
        return Err(RowRefusal::Value(RowRule("it does not have 18 numbers"), error));
    }
    Ok(row)
}

fn build_draft(
    line: u64,
    row: &[f64; COLUMNS],
    machine: Option<u32>,
    rules: SwfRules,
    drafts: &mut Drafts,
) -> Result<Draft, RowRefusal> {
    // Columns are numbered from 1, as in the SWF specification.
    let column = |number: usize| row[number - 1];
    let micros = |seconds: f64| Micros((seconds * 1e6).round() as u64);
    let submitted = column(2);
    let waited = column(3);
    let limit = column(9);
    let used = column(5);
    let requested = column(8);
    let instances = count_cpus(used, requested, machine, rules)?;
    let runs = if rules == SwfRules::Zhang && column(4) < 0.0 { 10.0 } else { column(4) };
    if runs <= 0.0 {
        return Err(NO_RUN_TIME.into());
    }
    if submitted < 0.0 {
        return Err(BEFORE.into());
    }
    let mut name = |number: f64| if number >= 0.0 { drafts.name(&number.to_string()) } else { None };
    let memory_mib = (column(10).max(0.0) / 1024.0).ceil() as u64;
    let job = WorkloadJob {
        name: Arc::from(column(1).to_string()),
        instances,
        needs: Resources { vcpu: 1, memory_mib, gpu_milli: 0 },
        requested: (limit > 0.0).then(|| micros(limit)),
        runs: micros(runs),
        user: name(column(12)),
        team: name(column(13)),
        pool: name(column(15)).or_else(|| name(column(16))),
        waited: (waited >= 0.0).then(|| micros(waited)),
        ..WorkloadJob::default()
    };
    let mut draft = Draft::new(line, TraceTime::Elapsed((submitted * 1e6).round() as i64), job);
    if column(1) >= 0.0 {
        draft.identify(column(1).to_bits());
    }
    match rules {
        SwfRules::Gaussier => {
            if used <= 0.0 || requested <= 0.0 {
                draft.repair(COPIED);
            }
            draft.cut_to_limit();
        }
        SwfRules::Zhang => assume_limit(&mut draft, column(4) < 0.0),
    }
    Ok(draft)
}

/// Returns a job's number of processors under `rules`, or the rule by which the row is left out.
fn count_cpus(used: f64, requested: f64, machine: Option<u32>, rules: SwfRules) -> Result<u32, RowRule> {
    let larger = used.max(requested);
    if rules == SwfRules::Gaussier && machine.is_some_and(|machine| larger > f64::from(machine)) {
        return Err(TOO_LARGE);
    }
    let size = if rules == SwfRules::Gaussier && requested > 0.0 { requested } else { larger };
    if (1.0..=f64::from(u32::MAX)).contains(&size) { Ok(size as u32) } else { Err(NO_CPUS) }
}

/// Uses the run time as the requested time if the job has none, and records the repairs.
fn assume_limit(draft: &mut Draft, had_no_run_time: bool) {
    if had_no_run_time {
        draft.repair(TEN_SECONDS);
    }
    if draft.job.requested.is_none() {
        draft.job.requested = Some(draft.job.runs);
        draft.repair(ASSUMED);
    }
}
