//! Describes what was read from a trace, in sentences for the terminal and the page.

use serde::Serialize;
use tidegate_sim_base::Micros;

use super::text::{number, span};
use super::{JobsPart, ReasonPart};
use crate::cluster::sizes_of_jobs;
use crate::scenario::Scenario;
use crate::workload::reading::{TraceReading, UsedColumn, WorkHours};
use crate::workload::{Workload, WorkloadJob};

/// The maximum number of ignored columns that a sentence names. The JSON output lists all of them.
const MAX_IGNORED: usize = 20;

/// How a trace was interpreted, and how much of its work is simulated.
#[derive(Clone, Debug, Serialize)]
pub struct ReadingPart {
    #[serde(flatten)]
    pub trace: TraceReading,
    /// The hours of work that are simulated, after repairs. This excludes jobs that can never start in the scenario of
    /// the answer (or else of the first plan), and jobs that arrive after its end.
    pub hours_simulated: WorkHours,
}

impl ReadingPart {
    /// Describes how `workload` was read. Returns `None` for generated jobs. If `scenario` is `None`, all jobs count as
    /// simulated.
    fn of(workload: &Workload, scenario: Option<&Scenario>) -> Option<ReadingPart> {
        if workload.reading.format.is_empty() {
            return None;
        }
        let end = scenario.and_then(|scenario| scenario.length).map(|length| Micros::millis(length.0));
        let stops = scenario.is_some_and(|scenario| scenario.stops_at_requested);
        let mut hours_simulated = WorkHours::default();
        let add = |job: &WorkloadJob| {
            let runs = if stops { job.runs_within_limit() } else { job.runs };
            let left = end.map_or(runs, |end| Micros(end.0.saturating_sub(job.submitted.0)));
            hours_simulated += WorkHours::of(job).during(runs.min(left));
        };
        match scenario {
            Some(scenario) => sizes_of_jobs(scenario, &workload.jobs).map(|(job, _)| job).for_each(add),
            None => workload.jobs.iter().for_each(add),
        }
        Some(ReadingPart { trace: workload.reading.clone(), hours_simulated })
    }
}

impl JobsPart {
    /// Adds the details of how `workload` was read. Only the work that `scenario` can run counts as simulated.
    pub fn simulated_in(self, scenario: Option<&Scenario>, workload: &Workload) -> JobsPart {
        JobsPart { read: ReadingPart::of(workload, scenario), ..self }
    }

    /// Returns a sentence about the jobs that had not ended when the trace was taken, or `None` if there are none.
    pub fn backlog(&self) -> Option<String> {
        let backlog = self.read.as_ref()?.trace.backlog;
        let longest = span(backlog.longest_wait_seconds);
        let parts = [
            (backlog.waiting, format!("still waited, for up to {longest} so far")),
            (backlog.running, "still ran".to_owned()),
        ];
        let parts = parts.iter().filter(|(jobs, _)| *jobs > 0);
        let parts: Vec<String> =
            parts.map(|(jobs, what)| format!("{} {what}", number(*jobs as f64))).collect();
        (!parts.is_empty()).then(|| format!("Backlog: when the jobs were listed, {}.", parts.join(", and ")))
    }

    /// Returns lines that describe the trace's format, its columns with their units, and its hours of work.
    pub fn describe_reading(&self) -> Vec<String> {
        let Some(ReadingPart { trace, .. }) = &self.read else { return Vec::new() };
        let dates = self.from.as_ref().zip(self.until.as_ref());
        let dates =
            dates.map_or_else(String::new, |(from, until)| format!(", submitted from {from} to {until}"));
        let rows = if self.rows == 1 { "row" } else { "rows" };
        let mut lines = vec![format!("{} {rows} of {}{dates}", number(self.rows as f64), trace.format)];
        if !trace.columns_used.is_empty() {
            let used: Vec<String> = trace.columns_used.iter().map(column).collect();
            lines.push(format!("columns used: {}", used.join(", ")));
        }
        if !trace.columns_ignored.is_empty() {
            let (named, more) = trace.columns_ignored.split_at(trace.columns_ignored.len().min(MAX_IGNORED));
            let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            lines.push(format!(
                "columns ignored: {}{more}; `--columns FIELD=COLUMN` uses one",
                named.join(", ")
            ));
        }
        lines.extend(self.hours());
        lines
    }

    /// Returns a line for each resource with its hours in the trace and in the simulation, GPUs first.
    pub fn hours(&self) -> Vec<String> {
        let Some(ReadingPart { trace, hours_simulated: simulated }) = &self.read else { return Vec::new() };
        let mut lines = Vec::new();
        let file = trace.hours_in_file;
        let hours = [
            ("GPU", file.gpu, simulated.gpu),
            ("vCPU", file.vcpu, simulated.vcpu),
            ("node", file.node, simulated.node),
        ];
        for (what, file, simulated) in hours.into_iter().filter(|(_, file, _)| *file > 0.0) {
            // Round first, because summing in a different order changes the last bits.
            let [file, simulated] = [file, simulated].map(|hours| number((hours * 100.0).round() / 100.0));
            lines.push(format!("{what} hours: {file} recorded, {simulated} simulated"));
        }
        lines
    }

    /// Returns a line for each rule that has repaired or left out rows, with the first line numbers affected.
    pub fn rules(&self) -> Vec<String> {
        let rule = |done: &str, part: &ReasonPart| {
            if part.lines.is_empty() {
                return format!("{} {done}: {}", number(part.rows as f64), part.reason);
            }
            let lines: Vec<String> = part.lines.iter().map(u64::to_string).collect();
            let more = if part.rows > lines.len() as u64 { ", ..." } else { "" };
            let noun = if part.rows == 1 { "line" } else { "lines" };
            format!(
                "{} {done}: {} ({noun} {}{more})",
                number(part.rows as f64),
                part.reason,
                lines.join(", ")
            )
        };
        let repaired = self.rows_repaired.iter().map(|part| rule("repaired", part));
        repaired.chain(self.rows_left_out.iter().map(|part| rule("left out", part))).collect()
    }
}

/// Formats a used column in the syntax of `--columns`, so that a reader sees how to change the mapping.
fn column(UsedColumn { column, field, units }: &UsedColumn) -> String {
    let name = if column == field { column.clone() } else { format!("{field}={column}") };
    if units.is_empty() { name } else { format!("{name} ({})", units.join(", ")) }
}
