//! Reads the accounting logs of PBS, LSF and Grid Engine, and the blocks that `qstat -f` and `qacct -j` print.

use std::io::BufRead;

use super::super::{RowRule, Workload};
use super::reader::JobReader;
use super::systems::{JobSystem, LSF, PBS, SGE};
use super::{Lines, TraceError, TraceOptions};

const INCOMPLETE: RowRule = RowRule("it is no complete record");

type NamedValues = Vec<(String, String)>;

/// A parsed line of a log.
enum LogLine {
    /// The first values of a job, or all of them.
    Job(NamedValues),
    /// One more value of the job above.
    Value(String, String),
    LeftOut(RowRule),
    /// A comment or a separator.
    Nothing,
}

/// A kind of log: its scheduler, and the function that parses its lines.
#[derive(Clone, Copy)]
pub(crate) struct LogForm(pub(crate) &'static JobSystem, fn(&str) -> LogLine);

/// Detects the kind of log from the first `lines`. Returns `None` if no kind finds a record in them.
pub(crate) fn form(lines: &[Vec<u8>]) -> Option<LogForm> {
    let forms = [
        LogForm(&PBS, pbs_record),
        LogForm(&LSF, lsf_record),
        LogForm(&SGE, sge_record),
        LogForm(&PBS, qstat_line),
        LogForm(&SGE, qacct_line),
    ];
    // A PBS log can start with many records of jobs that were only queued.
    let is_record = |form: &LogForm, line: &str| match form.1(line) {
        LogLine::Job(_) => true,
        LogLine::LeftOut(reason) => reason == RowRule::NO_JOB && line.contains('='),
        LogLine::Value(..) | LogLine::Nothing => false,
    };
    forms.into_iter().find(|form| lines.iter().any(|line| is_record(form, &String::from_utf8_lossy(line))))
}

pub(crate) fn read<R: BufRead>(
    mut lines: Lines<R>,
    LogForm(system, parse): LogForm,
    options: &TraceOptions,
) -> Result<Workload, TraceError> {
    let mut reader = JobReader::new(system, options, b',');
    // `open` is the number of the first line of the job that is being read.
    let mut line = Vec::new();
    let mut open = None;
    while lines.take(&mut line)? {
        let number = lines.number();
        match parse(&String::from_utf8_lossy(&line)) {
            _ if line.trim_ascii().is_empty() => {}
            LogLine::Job(values) => {
                open.replace(number).map_or(Ok(()), |first| reader.end_row(first))?;
                values.iter().try_for_each(|(name, value)| reader.put(number, name, value))?;
            }
            LogLine::Value(name, value) if open.is_some() => reader.put(number, &name, &value)?,
            LogLine::LeftOut(reason) => reader.leave_out(number, reason)?,
            LogLine::Value(..) | LogLine::Nothing => {}
        }
    }
    open.map_or(Ok(()), |first| reader.end_row(first))?;
    reader.finish(1)
}

fn named(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

/// Splits `text` at spaces, except those between double quotes.
fn split_tokens(text: &str) -> Vec<&str> {
    let mut quoted = false;
    let ends_token = |c: char| {
        quoted ^= c == '"';
        c == ' ' && !quoted
    };
    text.split(ends_token).filter(|token| !token.is_empty()).map(|token| token.trim_matches('"')).collect()
}

/// Parses a line of a PBS accounting log, such as `04/16/2026 10:19:48;E;17.server;user=ann ...`. Type `E` records the
/// end of a job, and `R` the end of a run that is repeated.
fn pbs_record(line: &str) -> LogLine {
    let parts: Vec<&str> = line.splitn(4, ';').collect();
    let [date, kind, id, values] = parts[..] else { return LogLine::LeftOut(INCOMPLETE) };
    let is_date = date.len() >= 19 && date.matches('/').count() == 2;
    // A semicolon-separated table can start the same way, but has no `NAME=VALUE` pairs.
    let has_values = values.split(';').next().is_some_and(|first| first.contains('='));
    match kind {
        _ if !is_date || kind.len() != 1 || (!has_values && values.contains(';')) => {
            LogLine::LeftOut(INCOMPLETE)
        }
        // Skip the record of an array as a whole, because each element has its own record.
        "E" | "R" if has_values && !id.contains("[]") => {
            let values = split_tokens(values).into_iter().filter_map(|token| token.split_once('='));
            let values = values.map(|(name, value)| named(name, value.trim_matches('"')));
            LogLine::Job(values.chain([named("id", id)]).collect())
        }
        _ if has_values || kind.starts_with(char::is_uppercase) => LogLine::LeftOut(RowRule::NO_JOB),
        _ => LogLine::LeftOut(INCOMPLETE),
    }
}

/// Parses a line of LSF's `lsb.acct`. Two host lists in the middle of the line are each preceded by their length.
fn lsf_record(line: &str) -> LogLine {
    const FIRST: &str =
        "- - eventTime jobId - - numProcessors submitTime beginTime - startTime userName queue resReq";
    let tokens = split_tokens(line);
    let job = || {
        let after_list = |at: usize| at.checked_add(1)?.checked_add(tokens.get(at)?.parse().ok()?);
        let hosts = after_list(22)?;
        let end = after_list(hosts)?;
        let hosts = tokens.get(hosts + 1..end)?;
        let rest = tokens.get(end..)?;
        let first = FIRST.split(' ').zip(&tokens).filter(|(name, _)| *name != "-");
        let mut values: NamedValues = first.map(|(name, value)| named(name, value)).collect();
        values.extend([named("execHost", &hosts.join(":")), named("projectName", rest.get(24)?)]);
        values.extend(rest.get(29).map(|index| named("idx", index)));
        // The position of the resource request differs between LSF versions.
        let effective = rest.iter().skip(30).find(|token| token.contains("rusage["));
        values.extend(effective.map(|request| named("effectiveResReq", request)));
        Some(values)
    };
    match tokens.first() {
        Some(&"JOB_FINISH") => job().map_or(LogLine::LeftOut(INCOMPLETE), LogLine::Job),
        _ if line.starts_with("\"JOB_RESIZE\" ") || line.starts_with("\"EVENT_ADRSV_FINISH\" ") => {
            LogLine::LeftOut(RowRule::NO_JOB)
        }
        _ => LogLine::LeftOut(INCOMPLETE),
    }
}

/// Parses a line of Grid Engine's `accounting` file. A line has 45 colon-separated values, or more in Univa's format,
/// which counts in milliseconds.
fn sge_record(line: &str) -> LogLine {
    const FIRST: &str =
        "qname hostname group owner job_name job_number account priority submission_time start_time end_time";
    if line.starts_with('#') || line.len() <= 1 {
        return LogLine::Nothing;
    }
    let parts: Vec<&str> = line.split(':').collect();
    let is_number = |at: usize| parts[at].parse::<u64>().is_ok();
    if parts.len() < 43 || ![5, 8, 9, 10].into_iter().all(is_number) {
        return LogLine::LeftOut(INCOMPLETE);
    }
    // The category can contain colons.
    let more = if parts[8].len() <= 10 { parts.len().saturating_sub(45) } else { 0 };
    let last =
        [("project", 31), ("granted_pe", 33), ("slots", 34), ("task_number", 35), ("pe_taskid", 41 + more)];
    let values = FIRST.split(' ').zip(0..).chain(last).map(|(name, at)| named(name, parts[at]));
    LogLine::Job(values.chain([named("category", &parts[39..=39 + more].join(":"))]).collect())
}

/// Parses a line of `qstat -f`. Continuation lines, which start with a tab, are ignored: no value that is needed is
/// that long.
fn qstat_line(line: &str) -> LogLine {
    match (line.strip_prefix("Job Id: "), line.split_once(" = ")) {
        (Some(id), _) => LogLine::Job(vec![named("id", id)]),
        (None, Some((name, value))) if line.starts_with(' ') => {
            LogLine::Value(name.trim().to_owned(), value.to_owned())
        }
        _ => LogLine::Nothing,
    }
}

/// Parses a line of `qacct -j`, whose output begins each job with its queue and ends with a table of sums.
fn qacct_line(line: &str) -> LogLine {
    match line.split_once(' ') {
        Some(("qname", queue)) if !queue.trim().contains(' ') => LogLine::Job(vec![named("qname", queue)]),
        Some((name, value)) if name.starts_with(char::is_lowercase) => {
            LogLine::Value(name.to_owned(), value.to_owned())
        }
        _ => LogLine::Nothing,
    }
}
