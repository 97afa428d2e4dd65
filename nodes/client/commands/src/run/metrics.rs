//! `tidegate run metrics` prints the histories of metrics. `run show` uses this module to show the first few charts.

use super::tracked::{LabelledRun, are_trials_of, exact, fetch_runs, format_rounded};
use super::try_pattern::try_patterns;
use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use tidegate_api::{MetricHistories, MetricPoint, MetricSummary, Page, TrackedRun};
use tidegate_client::{Client, PointSelection, TrackedSelection};
use tidegate_console::csv::print_csv;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps::list_started;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::paging::FetchCounter;
use tidegate_console::printable::one_line;
use tidegate_console::table::{MIN_CELL, count, size, table};
use tidegate_types::sorting::CompactSort;

const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The maximum number of metrics, and of parameters, that `run show` prints.
const SHOWN: usize = 20;
/// The number of the experiment's newest runs with which a run's parameters are compared.
const COMPARED_RUNS: usize = 50;
/// The name suffixes of the parameters that users usually look for first.
const COMMON_PARAMETERS: [&str; 10] = [
    "learning_rate",
    "lr",
    "batch_size",
    "epochs",
    "max_steps",
    "optim",
    "optimizer",
    "weight_decay",
    "seed",
    "name_or_path",
];

#[derive(Debug, Args)]
pub(crate) struct RunMetricsArgs {
    /// Names of jobs, `NAME[INDEX]` for an element, or names or IDs of MLflow runs
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Only show this metric; can be repeated
    #[arg(long)]
    key: Vec<String>,
    /// Print every point as CSV
    #[arg(long)]
    csv: bool,
    /// With `--csv`, include points that a later attempt replaced
    #[arg(long, requires = "csv")]
    all_attempts: bool,
    /// Show what this pattern would read from the run's log, as `submit --metric-pattern` does; can be repeated
    #[arg(long, alias = "metric-pattern", allow_hyphen_values = true, conflicts_with_all = ["key", "all_attempts"])]
    pattern: Vec<String>,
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
        if !self.pattern.is_empty() {
            let [name] = &self.names[..] else {
                return Err(CliError::Usage("--pattern reads the log of one run; name only one".to_owned()));
            };
            return try_patterns(format, client, name, &self.pattern, self.csv);
        }
        let mut runs = Vec::new();
        for name in &self.names {
            let own = fetch_runs(client, name)?;
            let steps = if are_trials_of(&own, name) { Vec::new() } else { list_started(client, name)? };
            runs.extend(LabelledRun::all(client, own)?);
            for (_, run) in steps {
                runs.extend(LabelledRun::all(client, fetch_runs(client, &run)?)?);
            }
        }
        if let Some(key) =
            self.key.iter().find(|key| runs.iter().all(|tracked| !tracked.run.metrics.contains_key(*key)))
        {
            return Err(CliError::Usage(format!(
                "none of these runs has the metric `{key}`; without --key, all are shown"
            )));
        }
        let is_wanted = |key: &str| self.key.is_empty() || self.key.iter().any(|wanted| wanted == key);
        runs.retain(|tracked| tracked.run.metrics.keys().any(|key| is_wanted(key)));
        if runs.is_empty() {
            note("no metric was logged");
        }
        if self.csv {
            let which =
                if self.all_attempts { PointSelection::OfAllAttempts } else { PointSelection::Effective };
            return print_points(format, client, &runs, &is_wanted, which);
        }
        let mut items = Vec::new();
        let mut counter = FetchCounter::start("points");
        for tracked in runs {
            if format == OutputFormat::Table {
                let mut curves = curves(&tracked.run);
                curves.retain(|curve| is_wanted(curve.key));
                let charts = render_charts(client, &tracked.run, curves)?;
                output::print_line(&format!("{}\n{charts}\n", one_line(&tracked.title())))?;
                continue;
            }
            let mut histories = MetricHistories::default();
            client.visit_metrics(&tracked.run, is_wanted, PointSelection::Effective, |key, points| {
                counter.add(points.len());
                histories.metrics.insert(key.to_owned(), points);
                Ok::<_, CliError>(())
            })?;
            items.push(HistoriesOfRun { label: tracked.label, name: tracked.run.name, histories });
        }
        drop(counter);
        format.print(&Page::whole(items), |_| String::new())
    }
}

/// Prints the points of the runs' wanted metrics as CSV, as they arrive.
fn print_points(
    format: OutputFormat,
    client: &Client,
    runs: &[LabelledRun],
    is_wanted: &dyn Fn(&str) -> bool,
    which: PointSelection,
) -> Result<(), CliError> {
    print_csv(
        format,
        ["run name metric step time_ms value attempt".split(' ').map(str::to_owned).collect()],
    )?;
    // On a terminal, the rows themselves show the progress.
    let mut counter = (!io::stdout().is_terminal()).then(|| FetchCounter::start("points"));
    for LabelledRun { label, run, .. } in runs {
        client.visit_metrics(run, is_wanted, which, |key, points| {
            if let Some(counter) = &mut counter {
                counter.add(points.len());
            }
            let row = |MetricPoint { step, time_ms, value, attempt }| {
                let numbers = [step.to_string(), time_ms.to_string(), exact(value), attempt.to_string()];
                [label.as_str(), run.name.as_str(), key]
                    .into_iter()
                    .map(str::to_owned)
                    .chain(numbers)
                    .collect()
            };
            print_csv(format, points.into_iter().map(row))
        })?;
    }
    Ok(())
}

/// Formats the first parameters, metrics and artifact folders of `run` as paragraphs. `name` is the name by which the
/// suggested commands refer to the run.
pub(super) fn format_paragraphs(client: &Client, run: &TrackedRun, name: &str) -> Result<String, CliError> {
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
        let rows = select_parameters(client, run)?;
        text += &format!(
            "\n\n{}{}",
            table(["PARAMETER", "VALUE"], rows),
            more(run.params.len(), "parameter", "compare --all")
        );
    }
    if !run.metrics.is_empty() {
        let mut curves = fold_twins(client, run, curves(run))?;
        let rest = more(curves.len(), "metric", "metrics");
        curves.truncate(SHOWN);
        text += &format!("\n\n{}{rest}", render_charts(client, run, curves)?);
    }
    let folders = if run.tags.is_empty() { Vec::new() } else { client.artifact_folders(&run.id, false)? };
    if !folders.is_empty() {
        let rows = folders
            .iter()
            .take(SHOWN)
            .map(|folder| [folder.name.clone(), folder.files.to_string(), size(folder.bytes)]);
        let fetch = format!("`tidegate run download {name}{}` fetches all", client.workspace_option());
        text += &format!("\n\n{}\n{fetch}", table(["LOGGED FOLDER", "FILES", "SIZE"], rows));
    }
    Ok(text)
}

/// Returns up to `SHOWN` parameters of `run` as rows. If not all fit, those in which other runs of the experiment
/// differ come first, followed by those in `COMMON_PARAMETERS`.
fn select_parameters(client: &Client, run: &TrackedRun) -> Result<Vec<[String; 2]>, CliError> {
    let mut rows: Vec<_> = run.params.iter().map(|(key, value)| [key.clone(), value.clone()]).collect();
    if rows.len() > SHOWN {
        let experiment =
            TrackedSelection { experiment: Some(run.experiment.clone()), ..TrackedSelection::default() };
        let others = client.tracked_runs(&experiment, COMPARED_RUNS, None)?.items;
        rows.compact_sort_by_key(|[key, _]| {
            !COMMON_PARAMETERS.iter().any(|common| ends_with_segments(key, common))
        });
        rows.compact_sort_by_key(|[key, value]| {
            others.iter().filter_map(|other| other.params.get(key)).all(|other| other == value)
        });
        rows.truncate(SHOWN);
    }
    Ok(rows)
}

/// Returns `true` if the last segments of `name` equal the segments of `ending`, regardless of which separators are
/// used.
fn ends_with_segments(name: &str, ending: &str) -> bool {
    const SEPARATORS: [char; 4] = ['/', '_', '.', '-'];
    let mut segments = name.rsplit(SEPARATORS);
    ending.rsplit(SEPARATORS).all(|segment| segments.next() == Some(segment))
}

/// A row of the table of metrics.
struct ShownCurve<'a> {
    key: &'a str,
    title: String,
    summary: MetricSummary,
}

impl ShownCurve<'_> {
    /// Returns `true` if `self` and `other` are the same curve from two reporters, such as `loss` from MLflow and
    /// `train/loss` from TensorBoard.
    fn is_twin(&self, other: &Self, client: &Client, run: &TrackedRun) -> Result<bool, CliError> {
        // Compare as `f32`, because TensorBoard event files store single precision.
        let coarse = |value: f64| (value as f32).to_bits();
        let outline = |summary: MetricSummary| (summary.step, summary.count, coarse(summary.last.0));
        let is_named_alike =
            ends_with_segments(self.key, other.key) || ends_with_segments(other.key, self.key);
        if !is_named_alike || outline(self.summary) != outline(other.summary) {
            return Ok(false);
        }
        let values = fetch_values(client, run, [self.key, other.key].into())?;
        let [own, others] = [self.key, other.key].map(|key| values[key].iter().copied().map(coarse));
        Ok(own.eq(others))
    }
}

/// Fetches at most `MIN_CELL` values of each metric in `keys`, so that a chart is never truncated in a terminal.
fn fetch_values(
    client: &Client,
    run: &TrackedRun,
    keys: BTreeSet<&str>,
) -> Result<BTreeMap<String, Vec<f64>>, CliError> {
    // The summary of a single point is enough.
    if keys.iter().all(|key| run.metrics[*key].count == 1) {
        return Ok(keys.into_iter().map(|key| (key.to_owned(), vec![run.metrics[key].last.0])).collect());
    }

    let mut values = BTreeMap::new();
    let mut counter = FetchCounter::start("metrics");
    let is_wanted = |key: &str| keys.contains(key);
    client.visit_metrics(run, is_wanted, PointSelection::AtMost(MIN_CELL), |key, points| {
        counter.add(1);
        values.insert(key.to_owned(), points.iter().map(|point| point.value.0).collect());
        Ok::<_, CliError>(())
    })?;
    Ok(values)
}

/// Returns the metrics of `run` in display order: curves first, then single values, then MLflow's system metrics.
fn curves(run: &TrackedRun) -> Vec<ShownCurve<'_>> {
    let all = run.metrics.iter().map(|(key, &summary)| ShownCurve { key, title: key.clone(), summary });
    let mut curves: Vec<_> = all.collect();
    curves.compact_sort_by_key(|curve| (curve.key.starts_with("system/"), curve.summary.count == 1));
    curves
}

/// Merges each duplicate of one of the first `SHOWN` curves, which `run show` displays, into that curve's row.
fn fold_twins<'a>(
    client: &Client,
    run: &TrackedRun,
    curves: Vec<ShownCurve<'a>>,
) -> Result<Vec<ShownCurve<'a>>, CliError> {
    let mut rows: Vec<ShownCurve<'a>> = Vec::new();
    'curves: for curve in curves {
        for row in rows.iter_mut().take(SHOWN) {
            if row.is_twin(&curve, client, run)? {
                row.title = format!("{} = {}", row.title, curve.key);
                continue 'curves;
            }
        }
        rows.push(curve);
    }
    Ok(rows)
}

fn render_charts(client: &Client, run: &TrackedRun, curves: Vec<ShownCurve<'_>>) -> Result<String, CliError> {
    let values = fetch_values(client, run, curves.iter().map(|curve| curve.key).collect())?;
    let mut rows = Vec::new();
    for curve in curves {
        let MetricSummary { last, min, max, step, .. } = curve.summary;
        let history = chart(&values[curve.key]);
        rows.push([
            curve.title,
            format_rounded(last),
            format_rounded(min),
            format_rounded(max),
            step.to_string(),
            history,
        ]);
    }
    Ok(table(["METRIC", "LAST", "MIN", "MAX", "STEP", "HISTORY"], rows))
}

/// Renders `values` as a sparkline with one character per value, scaled from the lowest finite value to the highest.
pub(super) fn chart(values: &[f64]) -> String {
    // Halve the values, so that the difference between two of them cannot overflow.
    let halves = || values.iter().filter(|value| value.is_finite()).map(|value| value / 2.0);
    let low = halves().fold(f64::MAX, f64::min);
    let high = halves().fold(f64::MIN, f64::max);
    let sign = |&value: &f64| match value {
        f64::INFINITY => '↑',
        f64::NEG_INFINITY => '↓',
        _ if value.is_nan() => '?',
        _ if low == high => LEVELS[3],
        _ => LEVELS[((value / 2.0 - low) / (high - low) * 7.0).round() as usize],
    };
    values.iter().map(sign).collect()
}
