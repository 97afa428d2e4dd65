//! Traces of spot VMs: how many were available over time, and what they cost. These traces contain no jobs; a simulated
//! cloud uses them for evictions.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::Arc;

use serde::Deserialize;

use super::trace::table::{Header, Row, Table};
use super::trace::values::Values;
use super::trace::{JsonText, Lines, RowRefusal, TraceError, json, text};
use super::{RowCounts, RowRule};
use tidegate_sim_base::Micros;

const NO_SPAN: RowRule = RowRule("it ends before it begins");
const NO_VALUE: RowRule = RowRule("a value is missing");
const OVERLAP: RowRule = RowRule("it begins before the row above it ends");

/// The named series in a spot trace file, for example one for each zone and size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpotTraces {
    /// The number of available VMs, by series name.
    pub available: BTreeMap<Arc<str>, Series>,
    /// The hourly price of a VM in millionths of a US dollar, by series name.
    pub prices: BTreeMap<Arc<str>, Series>,
    pub rows: RowCounts,
}

/// A number that changes over time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Series {
    steps: Vec<SeriesStep>,
}

/// A period during which a series has a constant value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesStep {
    /// The start of the step, relative to the beginning of the trace.
    pub from: Micros,
    pub until: Micros,
    pub value: u64,
}

impl Series {
    /// Returns the steps in chronological order. They do not overlap, and neighbours either differ in value or have a
    /// gap between them.
    pub fn steps(&self) -> &[SeriesStep] {
        &self.steps
    }

    /// Returns the value at `moment`, or `None` if the trace has a gap there or has ended.
    pub fn at(&self, moment: Micros) -> Option<u64> {
        let next = self.steps.partition_point(|step| step.from <= moment);
        let step = self.steps[..next].last()?;
        (moment < step.until).then_some(step.value)
    }

    /// Returns the end of the last step, or 0 if the series is empty.
    pub fn end(&self) -> Micros {
        self.steps.last().map_or(Micros(0), |step| step.until)
    }

    /// Appends `step`, merging it into the last step if it continues the same value. Returns `false` and does nothing
    /// if `step` begins before the last step ends.
    fn push(&mut self, step: SeriesStep) -> bool {
        match self.steps.last_mut() {
            Some(last) if step.from < last.until => return false,
            Some(last) if step.from == last.until && step.value == last.value => last.until = step.until,
            _ => self.steps.push(step),
        }
        true
    }
}

/// The error message for a spot trace that is read as a trace of jobs.
pub(crate) const NO_JOBS: &str = "this is a spot trace: when VMs were available, not which jobs ran";

/// Returns `true` if `header` has the columns of a spot trace.
pub(crate) fn is_header(header: &Header) -> bool {
    header.has(&["starts"]) && header.has(&["ends"]) && header.has(&["available", "usdperh"])
}

/// Reads a trace in the form of SkyPilot's `spot-traces` (JSON), or a table with the columns `trace`, `start_s`, `end_s`, and
/// `available` or `usd_per_h`. Both may be gzipped. A file without a byte order mark is in `encoding`, by default UTF-8.
pub fn read_spot(
    reader: impl BufRead,
    encoding: Option<text::TraceEncoding>,
) -> Result<SpotTraces, TraceError> {
    let text = text::decode(reader, encoding)?;
    if text.begins_as_json() {
        return read_ticks(text.reader());
    }

    // Read the first lines here, so that invalid bytes in them are not reported as wrong columns.
    let mut lines = Lines::new(text.reader());
    lines.look()?;
    let table = Table::open(lines, &is_header).map_err(|error| TraceError {
        problem:
            "a trace of spot VMs has the columns `trace`, `start_s`, `end_s`, and `available` or `usd_per_h`"
                .into(),
        ..error
    })?;
    read_steps(table)
}

fn read_steps<R: BufRead>(mut table: Table<R>) -> Result<SpotTraces, TraceError> {
    let find = |name| table.header().find(&[name]);
    let name = find("trace");
    let from = find("starts");
    let until = find("ends");
    let available = find("available");
    let price = find("usdperh");
    let mut values = Values::new(None, table.separator());
    let mut row = Row::new();
    let mut traces = SpotTraces::default();
    let mut first = None;
    while table.next(&mut row)? {
        let cell = |column: Option<usize>| {
            table.read_cell(&row, column.unwrap_or(usize::MAX)).map_err(RowRefusal::Trace)
        };
        let mut read = || -> Result<(), RowRefusal> {
            let from = values.parse_duration(&cell(from)?)?.ok_or(NO_VALUE)?;
            let until = values.parse_duration(&cell(until)?)?.ok_or(NO_VALUE)?;
            if from < 0 || until <= from {
                return Err(NO_SPAN.into());
            }
            let from = Micros(from.unsigned_abs());
            let until = Micros(until.unsigned_abs());
            let name = cell(name)?.text;
            for (column, is_price) in [(available, false), (price, true)] {
                if column.is_none() {
                    continue;
                }
                let value = if is_price {
                    values.parse_number(&cell(column)?)?.map(dollars)
                } else {
                    values.count(&cell(column)?)?.map(u64::from)
                };
                let series = if is_price { &mut traces.prices } else { &mut traces.available };
                let step = SeriesStep { from, until, value: value.ok_or(NO_VALUE)? };
                if !series.entry(Arc::from(&*name)).or_default().push(step) {
                    return Err(OVERLAP.into());
                }
            }
            Ok(())
        };
        match read() {
            Ok(()) => traces.rows.use_row(),
            Err(RowRefusal::Row(reason)) => traces.rows.leave_out(row.line, reason),
            Err(RowRefusal::Value(reason, error)) => {
                traces.rows.leave_out(row.line, reason);
                first.get_or_insert(error);
            }
            Err(RowRefusal::Trace(error)) => return Err(error.with_row(table.last())),
        }
    }
    values.check()?;
    if traces.available.is_empty() && traces.prices.is_empty() {
        Err(first.unwrap_or_else(|| TraceError::new("the trace has no rows that can be used")))
    } else {
        Ok(traces)
    }
}

/// Converts `price` from dollars to millionths of a dollar.
fn dollars(price: f64) -> u64 {
    (price.clamp(0.0, 1e9) * 1e6).round() as u64
}

/// A trace as SkyPilot publishes it: a value for each tick.
#[derive(Deserialize)]
struct Ticks {
    metadata: SpotMetadata,
    data: Vec<u32>,
    #[serde(default)]
    prices: Vec<f64>,
}

#[derive(Deserialize)]
struct SpotMetadata {
    gap_seconds: f64,
}

fn read_ticks(reader: impl BufRead) -> Result<SpotTraces, TraceError> {
    let line = std::cell::Cell::new(1);
    let ticks: Ticks =
        serde_json::from_reader(JsonText::new(reader, &line)).map_err(|error| json::error(&error))?;
    let gap = ticks.metadata.gap_seconds;
    if !(0.001..=1e6).contains(&gap) {
        return Err(TraceError::new(format!(
            "`gap_seconds` is {gap}; it is the time between two values, such as 300"
        )));
    }
    let gap = (gap * 1e6).round() as u64;
    let series = |values: &mut dyn Iterator<Item = u64>| {
        let mut series = Series::default();
        for (at, value) in values.enumerate() {
            let from = (at as u64).saturating_mul(gap);
            series.push(SeriesStep { from: Micros(from), until: Micros(from.saturating_add(gap)), value });
        }
        BTreeMap::from([(Arc::from(""), series)])
    };
    let prices = if ticks.prices.is_empty() {
        BTreeMap::new()
    } else {
        series(&mut ticks.prices.iter().copied().map(dollars))
    };
    Ok(SpotTraces {
        available: series(&mut ticks.data.iter().copied().map(u64::from)),
        prices,
        rows: RowCounts { used: ticks.data.len() as u64, ..RowCounts::default() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(from: u64, until: u64, value: u64) -> SeriesStep {
        SeriesStep { from: Micros::seconds(from), until: Micros::seconds(until), value }
    }

    #[test]
    fn a_spot_table_yields_one_series_per_trace() {
        let text =
            "trace,start_s,end_s,available\na,0,10,1\nb,0,5,0\na,10,30,1\na,40,50,0\na,45,60,1\na,9,9,1\n";
        let traces = read_spot(text.as_bytes(), None).unwrap();
        let a = &traces.available["a"];
        assert_eq!(a.steps(), [step(0, 30, 1), step(40, 50, 0)]);
        assert_eq!(
            [0, 29, 30, 45, 50].map(|at| a.at(Micros::seconds(at))),
            [Some(1), Some(1), None, Some(0), None]
        );
        assert_eq!(a.end(), Micros::seconds(50));
        assert_eq!((traces.rows.used, traces.rows.total()), (4, 6));
        assert_eq!(traces.rows.left_out[&OVERLAP].first_lines, [6]);
    }

    #[test]
    fn spot_trace_ticks_are_converted_to_steps() {
        let text =
            r#"{"metadata": {"gap_seconds": 300}, "data": [0, 16, 16], "prices": [1.2754, 1.2754, 1.3]}"#;
        let traces = read_spot(text.as_bytes(), None).unwrap();
        assert_eq!(traces.available[""].steps(), [step(0, 300, 0), step(300, 900, 16)]);
        assert_eq!(traces.prices[""].steps(), [step(0, 600, 1_275_400), step(600, 900, 1_300_000)]);
        assert_eq!(traces.rows.total(), 3);
    }

    #[test]
    fn a_job_table_is_refused_as_a_spot_trace() {
        let error = read_spot(&b"job_id,submit_s,procs,run_s\n0,0,1,5\n"[..], None).unwrap_err();
        assert!(error.to_string().starts_with("line 1: a trace of spot VMs has the columns"), "{error}");
    }
}
