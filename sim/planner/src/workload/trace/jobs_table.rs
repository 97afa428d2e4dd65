//! Reads tables with one job per row: custom ones, and the output of `sacct` and `bjobs`.

use std::io::BufRead;

use super::super::{RowRule, Workload, spot};
use super::fields::JobField::{Duration, End, GpuShare, Start, Submit};
use super::reader::JobReader;
use super::systems::{JobSystem, LSF, SGE, SLURM, TABLE};
use super::table::{Header, Row, Table};
use super::{Lines, TraceError, TraceOptions, headerless};

const RAGGED: RowRule =
    RowRule("it has more or fewer values than there are columns; does a value contain the separator?");

/// Reads a table of jobs from `lines`. If `system` is `None`, the scheduler is detected from the column names.
pub(crate) fn read<R: BufRead>(
    mut lines: Lines<R>,
    system: Option<&'static JobSystem>,
    options: &TraceOptions,
) -> Result<Workload, TraceError> {
    let named = Some(options.columns.header.clone()).filter(|names| !names.is_empty());
    let guessed = if named.is_none() { headerless::infer_sacct_names(lines.look()?)? } else { None };
    let note = guessed.as_ref().map(|names| {
        format!(
            "The file has no names of columns. By their values they are {}; `--columns` takes the list of `sacct -o`.",
            names.join(",")
        )
    });
    let mut table = match named.or(guessed) {
        Some(names) => Table::with_names(lines, names)?,
        None => Table::open(lines, &|header| spot::is_header(header) || is_header(header, options))?,
    };
    if system.is_none() && options.columns.is_empty() && spot::is_header(table.header()) {
        return Err(TraceError::at(table.header().line, spot::NO_JOBS));
    }
    let system = system.unwrap_or_else(|| best_system(table.header(), options));
    let mut reader = JobReader::new(system, options, table.separator());
    let mut columns: Vec<(usize, usize)> = Vec::new();
    for (at, name) in table.header().all().iter().enumerate() {
        // If two columns have the same name, use the first.
        let new =
            reader.register_column(name).filter(|column| columns.iter().all(|(_, known)| known != column));
        columns.extend(new.map(|column| (at, column)));
    }
    let mut row = Row::new();
    while table.next(&mut row)? {
        take(&table, &row, &columns, &mut reader).map_err(|error| error.with_row(table.last()))?;
    }
    let mut workload = reader.finish(table.header().line)?;
    workload.notes.extend(note);
    Ok(workload)
}

fn take<R: BufRead>(
    table: &Table<R>,
    row: &Row,
    columns: &[(usize, usize)],
    reader: &mut JobReader<'_>,
) -> Result<(), TraceError> {
    if table.is_ragged(row) {
        return reader.leave_out(row.line, RAGGED);
    }
    if table.is_no_data(row) {
        return reader.leave_out(row.line, RowRule::NO_JOB);
    }
    for (at, column) in columns {
        reader.put_at(row.line, *column, &table.read_cell(row, *at)?.text)?;
    }
    reader.end_row(row.line)
}

fn build_reader<'a>(system: &'static JobSystem, header: &Header, options: &'a TraceOptions) -> JobReader<'a> {
    let mut reader = JobReader::new(system, options, b',');
    for name in header.all() {
        reader.register_column(name);
    }
    reader
}

/// Returns the schedulers that may have printed a table with this `header`.
fn candidates(header: &Header) -> impl Iterator<Item = &'static JobSystem> {
    let is_marked = |system: &&JobSystem| system.markers.split(' ').any(|marker| header.has(&[marker]));
    [&SGE, &LSF, &SLURM]
        .into_iter()
        .filter(is_marked)
        .filter(|_| header.has(&["jobid", "jobidraw", "jobnumber"]))
}

/// Returns `true` if `header` looks like the header of a table of jobs. Columns that are still missing are reported
/// later with their own message.
fn is_header(header: &Header, options: &TraceOptions) -> bool {
    let table = build_reader(&TABLE, header, options);
    let timed = table.has(Submit) || table.has(Start);
    let lasting = table.has(Duration) || table.has(End);
    usize::from(table.has_sizes()) + usize::from(timed) + usize::from(lasting) >= 2
        || (table.has_sizes() && table.has(GpuShare))
        || candidates(header).next().is_some()
        || options.columns.chosen().any(|(name, ..)| header.has(&[&super::table::plain(name)]))
}

/// Returns the system that recognises the most columns of `header`. Marker columns alone cannot decide, because custom
/// tables have columns such as `job_id` and `exit_code` too.
fn best_system(header: &Header, options: &TraceOptions) -> &'static JobSystem {
    let systems = std::iter::once(&TABLE).chain(candidates(header));
    systems.max_by_key(|system| build_reader(system, header, options).understood()).unwrap_or(&TABLE)
}
