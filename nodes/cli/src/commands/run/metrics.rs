//! `tidegate run metrics` prints the histories of metrics. `run show` has the first of their charts.

use super::tracked::{LabelledRun, exact, rounded, runs_of};
use crate::csv::print_csv;
use crate::error::CliError;
use crate::output::{self, OutputFormat, note};
use crate::printable::one_line;
use crate::table::{MIN_CELL, count, size, table};
use clap::Args;
use serde::Serialize;
use tidegate_api::{MetricHistories, MetricPoint, MetricSummary, Page, TrackedRun};
use tidegate_client::Client;
use tidegate_scheduler::sorting::CompactSort;

const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// `run show` has this many metrics, and this many parameters.
const SHOWN: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct RunMetricsArgs {
    /// Names of jobs, `NAME[INDEX]` for an element, or names or IDs of MLflow runs
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Only this metric; can be repeated
    #[arg(long)]
    key: Vec<String>,
    /// Print every point as CSV
    #[arg(long)]
    csv: bool,
    /// With `--csv`, include points that a later attempt replaced
    #[arg(long, requires = "csv")]
    all_attempts: bool,
}

#[derive(Serialize)]
struct HistoriesOfRun {
    label: String,
    name: String,
    #[serde(flatten)]
    histories: MetricHistories,
}

impl RunMetricsArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut runs = Vec::new();
        for name in &self.names {
            runs.extend(LabelledRun::all(client, runs_of(client, name)?)?);
            for (_, run) in crate::follow::steps::begun(client, name)? {
                runs.extend(LabelledRun::all(client, runs_of(client, &run)?)?);
            }
        }
        if let Some(key) =
            self.key.iter().find(|key| runs.iter().all(|it| !it.run.metrics.contains_key(*key)))
        {
            return Err(CliError::Usage(format!(
                "none of these runs has the metric `{key}`; without --key, all are shown"
            )));
        }
        runs.iter_mut()
            .for_each(|it| it.run.metrics.retain(|key, _| self.key.is_empty() || self.key.contains(key)));
        runs.retain(|it| !it.run.metrics.is_empty());
        if runs.is_empty() {
            note("no metric was logged");
        }
        if self.csv {
            return print_points(format, client, &runs, self.all_attempts);
        }
        let mut items = Vec::new();
        for it in runs {
            if format == OutputFormat::Table {
                let charts = charts(client, &it.run, usize::MAX)?;
                output::line(&format!("{}\n{charts}\n", one_line(&it.title())))?;
                continue;
            }
            let mut histories = MetricHistories::default();
            for key in it.run.metrics.into_keys() {
                histories.metrics.insert(key.clone(), client.metric_points(&it.run.id, &key, None)?);
            }
            items.push(HistoriesOfRun { label: it.label, name: it.run.name, histories });
        }
        format.print(&Page::whole(items), |_| String::new())
    }
}

/// Holds only one metric of one run in memory.
fn print_points(
    format: OutputFormat,
    client: &Client,
    runs: &[LabelledRun],
    all_attempts: bool,
) -> Result<(), CliError> {
    print_csv(
        format,
        ["run name metric step time_ms value attempt".split(' ').map(str::to_owned).collect()],
    )?;
    for LabelledRun { label, run, .. } in runs {
        for key in run.metrics.keys() {
            let row = |MetricPoint { step, time_ms, value, attempt }| {
                let numbers = [step.to_string(), time_ms.to_string(), exact(value), attempt.to_string()];
                [label, &run.name, key].into_iter().cloned().chain(numbers).collect()
            };
            let points = if all_attempts {
                client.points_of_all_attempts(&run.id, key)
            } else {
                client.metric_points(&run.id, key, None)
            };
            print_csv(format, points?.into_iter().map(row))?;
        }
    }
    Ok(())
}

/// The first parameters, metrics and folders of a run as paragraphs. `name` is what commands take for it.
pub(super) fn paragraphs(client: &Client, run: &TrackedRun, name: &str) -> Result<String, CliError> {
    let more = |all: usize, noun: &str, command: &str| match all.saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!(
            "\nand {}; `tidegate run {command} {name}{}` shows all",
            count(more, noun),
            client.workspace_option()
        ),
    };
    let mut text = String::new();
    if !run.params.is_empty() {
        let rows = run.params.iter().take(SHOWN).map(|(key, value)| [key.clone(), value.clone()]);
        text += &format!(
            "\n\n{}{}",
            table(["PARAMETER", "VALUE"], rows),
            more(run.params.len(), "parameter", "compare --all")
        );
    }
    if !run.metrics.is_empty() {
        text +=
            &format!("\n\n{}{}", charts(client, run, SHOWN)?, more(run.metrics.len(), "metric", "metrics"));
    }
    let folders = if run.tags.is_empty() { Vec::new() } else { client.artifact_folders(&run.id, false)? };
    if !folders.is_empty() {
        let rows =
            folders.iter().take(SHOWN).map(|it| [it.name.clone(), it.files.to_string(), size(it.bytes)]);
        let fetch = format!("`tidegate run download {name}{}` fetches all", client.workspace_option());
        text += &format!("\n\n{}\n{fetch}", table(["LOGGED FOLDER", "FILES", "SIZE"], rows));
    }
    Ok(text)
}

fn charts(client: &Client, run: &TrackedRun, most: usize) -> Result<String, CliError> {
    // Curves come before single values and before MLflow's figures of the machine.
    let mut metrics: Vec<_> = run.metrics.iter().collect();
    metrics.compact_sort_by_key(|(key, all)| (key.starts_with("system/"), all.count == 1));
    let mut rows = Vec::new();
    for (key, &MetricSummary { last, min, max, step, count }) in metrics.into_iter().take(most) {
        let values: Vec<f64> = match count {
            1 => vec![last.0],
            // No terminal cuts a chart of this width.
            _ => client
                .metric_points(&run.id, key, Some(MIN_CELL))?
                .iter()
                .map(|point| point.value.0)
                .collect(),
        };
        rows.push([key.clone(), rounded(last), rounded(min), rounded(max), step.to_string(), chart(&values)]);
    }
    Ok(table(["METRIC", "LAST", "MIN", "MAX", "STEP", "HISTORY"], rows))
}

/// One character for each value, from the lowest finite one to the highest.
fn chart(values: &[f64]) -> String {
    // The difference of two halves cannot overflow.
    let halves = || values.iter().filter(|value| value.is_finite()).map(|value| value / 2.0);
    let (low, high) = (halves().fold(f64::MAX, f64::min), halves().fold(f64::MIN, f64::max));
    let sign = |&value: &f64| match value {
        f64::INFINITY => '↑',
        f64::NEG_INFINITY => '↓',
        _ if value.is_nan() => '?',
        _ if low == high => LEVELS[3],
        _ => LEVELS[((value / 2.0 - low) / (high - low) * 7.0).round() as usize],
    };
    values.iter().map(sign).collect()
}
