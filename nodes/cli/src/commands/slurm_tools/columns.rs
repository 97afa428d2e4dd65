//! The `--format` of `squeue` and of `sacct`.

use super::jobs::{SlurmJob, job_name};
use crate::error::CliError;
use crate::output;
use tidegate_api::{RunState, Timestamp};

pub(super) const SQUEUE_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
pub(super) const SACCT_FIELDS: &str = "JobID,JobName,Partition,State,ExitCode";

type FieldValue = fn(&SlurmJob) -> String;

/// The letter, the heading and the value of each field of `squeue`.
const OF_SQUEUE: [(char, &str, FieldValue); 10] = [
    ('i', "JOBID", id),
    ('j', "NAME", |job| job_name(&job.run).clone()),
    ('P', "PARTITION", |job| job.run.pool.clone()),
    ('u', "USER", |job| job.run.owner.clone()),
    ('T', "STATE", |job| job.state()[0].to_owned()),
    ('t', "ST", |job| job.state()[1].to_owned()),
    ('M', "TIME", format_elapsed),
    ('D', "NODES", |job| job.index.map_or(job.run.count, |_| 1).to_string()),
    ('R', "NODELIST(REASON)", |job| job.element.node.clone().unwrap_or_else(|| format!("({})", reason(job)))),
    ('N', "NODELIST", |job| job.element.node.clone().unwrap_or_default()),
];

/// The name, the usual width and the value of each field of `sacct`.
const OF_SACCT: [(&str, i16, FieldValue); 11] = [
    ("JobID", -16, id),
    // Snakemake looks here for `JOB_INDEX`, and otherwise takes the state of one task for that of all.
    ("JobIDRaw", -16, id),
    ("JobName", 10, |job| job_name(&job.run).clone()),
    ("Partition", 10, |job| job.run.pool.clone()),
    ("User", 9, |job| job.run.owner.clone()),
    // `--account` has no effect.
    ("Account", 10, |_| String::new()),
    ("State", 10, |job| job.state()[0].to_owned()),
    ("ExitCode", 8, |job| {
        format!("{}:0", job.element.exit_code.unwrap_or((job.element.state == RunState::Failed).into()))
    }),
    ("Elapsed", 10, format_elapsed),
    ("NodeList", 15, |job| job.element.node.as_deref().unwrap_or("None assigned").to_owned()),
    ("Reason", 22, reason),
];

fn id(job: &SlurmJob) -> String {
    job.index.map_or_else(|| job.run.name.clone(), |index| format!("{}_{index}", job.run.name))
}

fn reason(job: &SlurmJob) -> String {
    match &job.run.deferred_until {
        _ if job.run.held => "JobHeldUser",
        Some(_) => "BeginTime",
        None => "None",
    }
    .to_owned()
}

fn format_elapsed(job: &SlurmJob) -> String {
    let start = job.element.started_at.as_ref().and_then(Timestamp::micros);
    let end = job.element.ended_at.clone().or_else(|| Timestamp::ago(0)).and_then(|end| end.micros());
    match start.zip(end).map(|(start, end)| end.saturating_sub(start) / 1_000_000) {
        // The list of an array's elements has no start for those that still run.
        None if job.index.is_some() && job.element.node.is_some() => "N/A".to_owned(),
        None => "00:00:00".to_owned(),
        Some(seconds) => {
            let days = if seconds < 86_400 { String::new() } else { format!("{}-", seconds / 86_400) };
            format!("{days}{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
        }
    }
}

struct SlurmColumn {
    heading: &'static str,
    value: FieldValue,
    /// Negative if the text is aligned to the left, and 0 if it takes the room that it needs.
    width: i16,
    /// The text up to the next column.
    after: String,
}

pub(super) struct SlurmColumns {
    before: String,
    columns: Vec<SlurmColumn>,
    /// The table of `sacct` has a rule below its headings, and marks a text that was cut.
    is_ruled: bool,
}

fn unknown(field: &str, known: &str) -> CliError {
    CliError::Usage(format!("the field `{field}` has no counterpart in Tidegate, which has {known}"))
}

impl SlurmColumns {
    /// Reads a text with fields of the form `%[[.]WIDTH]LETTER`.
    pub(super) fn parse_squeue(format: &str) -> Result<Self, CliError> {
        let read = |part: &str| {
            let rest = part.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
            let &(_, heading, value) = OF_SQUEUE.iter().find(|(c, ..)| rest.starts_with(*c))?;
            let digits = part[..part.len() - rest.len()].trim_start_matches('.');
            let width: i16 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
            let width = if part.starts_with('.') { width } else { -width };
            Some(SlurmColumn { heading, value, width, after: rest[1..].to_owned() })
        };
        let known = OF_SQUEUE.map(|(c, ..)| format!("%{c}")).join(" ");
        let mut parts = format.split('%');
        let before = parts.next().unwrap_or_default().to_owned();
        let columns =
            parts.map(|part| read(part).ok_or_else(|| unknown(&format!("%{}", part.trim_end()), &known)));
        Ok(Self { before, columns: columns.collect::<Result<_, _>>()?, is_ruled: false })
    }

    /// Reads a list of `NAME[%[-]WIDTH]`.
    pub(super) fn parse_sacct(format: &str, is_parsable: bool) -> Result<Self, CliError> {
        let read = |part: &str| {
            let (name, width) = part.split_once('%').unwrap_or((part, ""));
            let &(heading, default_width, value) =
                OF_SACCT.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))?;
            let width = if width.is_empty() { default_width } else { width.parse().ok()? };
            let (width, after) = if is_parsable { (0, "|") } else { (width, " ") };
            Some(SlurmColumn { heading, value, width, after: after.to_owned() })
        };
        let known = OF_SACCT.map(|(name, ..)| name).join(", ");
        let columns = format.split(',').map(|part| read(part).ok_or_else(|| unknown(part, &known)));
        let mut columns = columns.collect::<Result<Vec<_>, _>>()?;
        if let Some(last) = columns.last_mut() {
            last.after.clear();
        }
        Ok(Self { before: String::new(), columns, is_ruled: !is_parsable })
    }

    pub(super) fn has_nodes(&self) -> bool {
        self.columns.iter().any(|column| column.heading.to_lowercase().starts_with("nodelist"))
    }

    pub(super) fn print(&self, jobs: &[SlurmJob], has_headings: bool) -> Result<(), CliError> {
        if has_headings {
            self.print_line(&|column| column.heading.to_owned())?;
        }
        if has_headings && self.is_ruled {
            self.print_line(&|column| "-".repeat(column.width.unsigned_abs().into()))?;
        }
        jobs.iter().try_for_each(|job| self.print_line(&|column| (column.value)(job)))
    }

    fn print_line(&self, text_of: &dyn Fn(&SlurmColumn) -> String) -> Result<(), CliError> {
        let mut line = self.before.clone();
        for column in &self.columns {
            let text = text_of(column);
            let width = usize::from(column.width.unsigned_abs());
            line += &match column.width {
                0 => text,
                _ if self.is_ruled && text.chars().count() > width => format!("{text:.0$}+", width - 1),
                ..0 => format!("{text:<width$.width$}"),
                _ => format!("{text:>width$.width$}"),
            };
            line += &column.after;
        }
        output::print_line(&line)
    }
}
