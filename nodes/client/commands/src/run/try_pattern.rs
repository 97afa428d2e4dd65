//! `tidegate run metrics --pattern` shows the metrics that patterns would have read from a run's log.

use super::metrics::chart;
use super::tracked::{exact, format_rounded};
use serde::Serialize;
use std::collections::BTreeMap;
use tidegate_api::MetricValue;
use tidegate_client::{Client, LogAttempts, RunLogReader, RunOutputStream};
use tidegate_console::csv::print_csv;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps;
use tidegate_console::output::OutputFormat;
use tidegate_console::printable::one_line;
use tidegate_console::table::{MIN_CELL, table};
use tidegate_spec::shell::quoted;
use tidegate_spec::text_metrics::{MetricPattern, PrintedStream, find_likely_lines, parse_metric_patterns};

/// The number of bytes at the end of each stream that are searched for lines that look like a metric.
const TAIL_BYTES: usize = 64 << 10;

#[derive(Serialize)]
struct TriedPoint {
    step: i64,
    value: MetricValue,
}

#[derive(Default, Serialize)]
struct TriedMetrics {
    metrics: BTreeMap<String, Vec<TriedPoint>>,
    /// The ends of both streams.
    #[serde(skip)]
    tail: String,
}

/// Prints what the patterns `texts` find in the logs of all attempts of the run `name`. Nothing is logged.
pub(super) fn try_patterns(
    format: OutputFormat,
    client: &Client,
    name: &str,
    texts: &[String],
    as_csv: bool,
) -> Result<(), CliError> {
    let patterns =
        parse_metric_patterns(texts).map_err(|error| CliError::Usage(format!("--pattern: {error}")))?;
    if steps::is_pipeline(client, name) {
        return Err(CliError::Usage(format!(
            "run {name} has no log of its own; name a step or a trial that `tidegate run show {name}` lists"
        )));
    }
    let found = TriedMetrics::read(client, name, &patterns)?;
    for (text, pattern) in texts.iter().zip(&patterns) {
        if !pattern.metrics().any(|metric| found.has(metric)) {
            return Err(found.explain_miss(name, text, pattern).into());
        }
    }

    if !as_csv {
        return format.print(&found, TriedMetrics::render);
    }
    let rows = found.metrics.iter().flat_map(|(metric, points)| {
        points.iter().map(|point| vec![metric.clone(), point.step.to_string(), exact(point.value)])
    });
    print_csv(format, [["metric", "step", "value"].map(str::to_owned).to_vec()].into_iter().chain(rows))
}

impl TriedMetrics {
    fn read(client: &Client, name: &str, patterns: &[MetricPattern]) -> Result<Self, CliError> {
        let mut found = Self::default();
        for stream in [RunOutputStream::Stdout, RunOutputStream::Stderr] {
            let mut printed = PrintedStream::default();
            let mut tail = Vec::new();
            let mut add = |bytes: Vec<u8>| {
                for point in printed.read(patterns, &bytes) {
                    let tried = TriedPoint { step: point.step.unwrap_or(0), value: MetricValue(point.value) };
                    found.metrics.entry(point.name).or_default().push(tried);
                }
                tail.extend(bytes);
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
                Ok::<(), CliError>(())
            };
            RunLogReader::new(client, (name, None), LogAttempts::All, stream)
                .read_present(None, |_, bytes| add(bytes))?;
            add(b"\n".to_vec())?;
            found.tail.push_str(&String::from_utf8_lossy(&tail));
        }
        Ok(found)
    }

    /// Returns `true` if any rank has printed `metric`.
    fn has(&self, metric: &str) -> bool {
        self.metrics.keys().any(|key| key == metric || (key.starts_with("rank") && key.ends_with(metric)))
    }

    fn explain_miss(&self, run: &str, text: &str, pattern: &MetricPattern) -> anyhow::Error {
        let mut message = format!("no line in the log of {run} matches {}", quoted(text));
        let likely = pattern.metrics().last().map(|metric| find_likely_lines(&self.tail, metric));
        for line in likely.unwrap_or_default() {
            message += &format!("\n  it has the line: {}", one_line(&line.text));
            if let Some(pattern) = line.pattern {
                message += &format!("\n    which this reads: {}", one_line(&quoted(&pattern)));
            }
        }
        anyhow::anyhow!(message)
    }

    fn render(&self) -> String {
        let row = |(metric, points): (&String, &Vec<TriedPoint>)| {
            let values = || points.iter().map(|point| point.value.0);
            let last = points.iter().max_by_key(|point| point.step)?;
            let shown: Vec<f64> = values().step_by(points.len().div_ceil(MIN_CELL)).collect();
            Some([
                metric.clone(),
                points.len().to_string(),
                format_rounded(last.value),
                format_rounded(MetricValue(values().reduce(f64::min)?)),
                format_rounded(MetricValue(values().reduce(f64::max)?)),
                last.step.to_string(),
                chart(&shown),
            ])
        };
        let rows: Vec<_> = self.metrics.iter().filter_map(row).collect();
        table(["METRIC", "POINTS", "LAST", "MIN", "MAX", "STEP", "HISTORY"], rows)
    }
}
