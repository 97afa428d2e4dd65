//! `tidegate run compare` shows runs side by side: the settings that differ, results, time and cost.

use super::tracked::{LabelledRun, disambiguate, fetch_runs, is_only_input, seconds, state};
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use tidegate_api::{CostView, MetricSummary, MetricValue, RunDetails};
use tidegate_client::Client;
use tidegate_console::csv::print_csv;
use tidegate_console::error::CliError;
use tidegate_console::follow::trials::resolve_to_one_run;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_cost::format_run_cost;
use tidegate_console::run_names::is_own;
use tidegate_console::table::{MIN_CELL, count, span, wide_table};
use tidegate_spec::JOB_KEYS;

/// The maximum number of runs to compare. A larger number is easier to read with `run list`.
const MAX_RUNS: usize = 100;
/// The job keys that the comparison omits, because they are not settings of a single run or already have another row.
static LEFT_OUT: LazyLock<Vec<String>> = LazyLock::new(|| JOB_KEYS.paths(|key| !key.is_compared));
/// The digests that the server adds to the job of a pipeline.
const DIGESTS: [&str; 3] = ["plan", "submitted", "document"];
/// The number of trailing characters that a table keeps of a prefix that all values share.
const SHARED: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct RunCompareArgs {
    /// Names of jobs or sweeps, `NAME[INDEX]` for an element, or names or IDs of MLflow runs
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Also show settings that do not differ
    #[arg(short, long)]
    all: bool,
    /// Print CSV, without rounding
    #[arg(long)]
    csv: bool,
}

#[derive(Serialize)]
struct RunComparison {
    runs: Vec<ComparedRun>,
    /// For each setting, its value in each run.
    settings: BTreeMap<String, Vec<Option<String>>>,
}

#[derive(Serialize)]
struct ComparedRun {
    #[serde(flatten)]
    tracked: LabelledRun,
    seconds: Option<f64>,
    /// The cost of the run's whole job. `None` for a nested run.
    cost: Option<CostView>,
}

impl RunCompareArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut found = Vec::new();
        for name in &self.names {
            let of_name = fetch_runs(client, name)?;
            // If only one job is named, compare it with the tracked runs that it has started.
            let is_alone = self.names.len() == 1 && of_name.iter().filter(|run| is_own(run)).count() == 1;
            found.extend(of_name.into_iter().filter(|run| is_alone || is_own(run) || run.id == *name));
        }
        if found.len() > MAX_RUNS {
            return Err(CliError::Usage(format!(
                "{} runs are more than {MAX_RUNS}; `tidegate run list --job NAME --sort KEY` lists the elements of an array or the trials of a sweep",
                found.len()
            )));
        }
        let mut runs = Vec::new();
        let mut settings = BTreeMap::new();
        let size = found.len();
        for (at, mut tracked) in LabelledRun::all(client, found)?.into_iter().enumerate() {
            let job = tracked.run.job.as_ref().map(|job| client.run(job, None)).transpose()?;
            let mut own = collect_settings(&tracked, job.as_ref());
            if let Some(pipeline) = job.as_ref().filter(|job| job.summary.steps.is_some()) {
                add_steps(client, &pipeline.summary.name, &mut tracked, &mut own)?;
            }
            for (key, value) in own {
                settings.entry(key).or_insert_with(|| vec![None; size])[at] = Some(value);
            }
            let cost = job.and_then(|job| job.cost).filter(|_| is_own(&tracked.run));
            runs.push(ComparedRun { seconds: seconds(&tracked.run), cost, tracked });
        }
        let mut comparison = RunComparison { runs, settings };
        let known = comparison.count_settings();
        let differ = |values: &[Option<String>]| values.iter().any(|value| *value != values[0]);
        comparison.settings.retain(|_, values| self.all || size == 1 || differ(values));
        let equal = known - comparison.count_settings();
        if self.csv {
            let labels = comparison.runs.iter().map(|run| run.tracked.label.clone());
            let headings = ["run".to_owned()].into_iter().chain(labels).collect();
            return print_csv(format, [headings].into_iter().chain(comparison.rows(true)));
        }
        format.print(&comparison, |all| {
            let titles = all.runs.iter().map(|run| run.tracked.title());
            wide_table(["RUN".to_owned()].into_iter().chain(titles).collect(), all.rows(false))
        })?;
        if format == OutputFormat::Table && equal > 0 {
            note(format_args!("equal in all runs: {}, which --all shows", count(equal, "setting")));
        }
        Ok(())
    }
}

/// Adds the settings of a pipeline's steps to `settings` as `jobs.STEP.KEY`, and their metrics to `tracked` as
/// `STEP.KEY`. A step that is a sweep contributes the metrics of its best trial.
fn add_steps(
    client: &Client,
    pipeline: &str,
    tracked: &mut LabelledRun,
    settings: &mut BTreeMap<String, String>,
) -> Result<(), CliError> {
    for (step, run) in tidegate_console::follow::steps::list_started(client, pipeline)? {
        let mut own = BTreeMap::new();
        let details = client.run(&run, None)?;
        flatten("", &details.job, &mut own);
        settings.extend(own.into_iter().map(|(key, value)| (format!("jobs.{step}.{key}"), value)));
        let Some(run) = resolve_to_one_run(client, &details)? else { continue };
        let metrics = fetch_runs(client, &run)?.into_iter().filter(is_own).flat_map(|run| run.metrics);
        tracked.run.metrics.extend(metrics.map(|(key, metric)| (format!("{step}.{key}"), metric)));
    }
    Ok(())
}

fn collect_settings(tracked: &LabelledRun, job: Option<&RunDetails>) -> BTreeMap<String, String> {
    let mut all = BTreeMap::from([("experiment".to_owned(), tracked.run.experiment.clone())]);
    if let Some(job) = job {
        flatten("", &job.job, &mut all);
        all.insert("pool".to_owned(), job.summary.pool.clone());
    }
    all.extend(tracked.array_value.clone().map(|value| ("array value".to_owned(), value)));
    all.extend(tracked.run.params.iter().map(|(key, value)| (format!("params.{key}"), value.clone())));
    let tags = tracked
        .run
        .tags
        .iter()
        .filter(|(key, _)| !key.starts_with("mlflow.") && !key.starts_with("tidegate."));
    all.extend(tags.map(|(key, value)| (format!("tags.{key}"), value.clone())));
    all
}

/// Flattens a job's JSON `value` into `all`, under the dotted keys that `submit --set` accepts.
fn flatten(key: &str, value: &Value, all: &mut BTreeMap<String, String>) {
    match value {
        _ if DIGESTS.contains(&key) || LEFT_OUT.iter().any(|path| path == key) => {}
        Value::Object(fields) if !fields.is_empty() => {
            let dot = if key.is_empty() { "" } else { "." };
            fields.iter().for_each(|(name, value)| flatten(&format!("{key}{dot}{name}"), value, all));
        }
        _ => {
            drop(all.insert(key.to_owned(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        }
    }
}

impl RunComparison {
    /// Returns `true` if `key` is a setting `params.NAME` that merely repeats `inputs.NAME`, because no run has logged
    /// that parameter.
    fn repeats_input(&self, key: &str) -> bool {
        let runs = self.runs.iter().map(|run| &run.tracked.run);
        key.strip_prefix("params.").is_some_and(|name| is_only_input(runs, name))
    }

    fn count_settings(&self) -> usize {
        self.settings.keys().filter(|key| !self.repeats_input(key)).count()
    }

    /// Builds the rows of the comparison. If `is_csv` is set, numbers have all their digits and no unit.
    fn rows(&self, is_csv: bool) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        let absent = if is_csv { "" } else { "-" };
        let mut add = |name: &str, cells: Vec<Option<String>>| {
            let cells = cells.into_iter().map(|cell| cell.unwrap_or_else(|| absent.to_owned()));
            rows.push([name.to_owned()].into_iter().chain(cells).collect());
        };
        let each =
            |cell: &dyn Fn(&ComparedRun) -> Option<String>| self.runs.iter().map(cell).collect::<Vec<_>>();
        let (repeated, settings): (Vec<_>, Vec<_>) =
            self.settings.iter().partition(|(key, _)| self.repeats_input(key));
        for (key, values) in settings {
            add(key, if is_csv { values.clone() } else { from_difference(values) });
        }
        let metrics = || self.runs.iter().map(|run| &run.tracked.run.metrics);
        for key in metrics().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let row = |part: fn(&MetricSummary) -> MetricValue| {
                disambiguate(|is_exact| each(&|run| run.tracked.metric(key, part, is_exact || is_csv)))
            };
            add(&format!("metrics.{key}"), row(|all| all.last));
            if metrics().any(|all| all.get(key).is_some_and(|metric| metric.count > 1)) {
                add(&format!("min(metrics.{key})"), row(|all| all.min));
                add(&format!("max(metrics.{key})"), row(|all| all.max));
            }
        }
        add("state", each(&|run| Some(state(&run.tracked.run))));
        add("started", each(&|run| run.seconds.and(run.tracked.run.started.clone()).map(|at| at.0)));
        let time = |seconds: f64| if is_csv { seconds.to_string() } else { span(seconds) };
        add(if is_csv { "seconds" } else { "duration" }, each(&|run| run.seconds.map(time)));
        // CSV gets a plain number, unless the cost is zero because the VM size has no price.
        let cost = |cost: &CostView| {
            if is_csv && cost.total > 0.0 { cost.total.to_string() } else { format_run_cost(cost) }
        };
        let of = |is_element: bool| {
            each(&|run| {
                run.cost.as_ref().filter(|_| run.tracked.run.element.is_some() == is_element).map(cost)
            })
        };
        add("cost", of(false));
        if of(true).iter().any(Option::is_some) {
            add("cost of the whole array", of(true));
        }
        // In CSV, append the repeated parameters last, so that programs find every parameter under `params.` and the
        // other rows keep their positions.
        for (key, values) in repeated.into_iter().filter(|_| is_csv) {
            add(key, values.clone());
        }
        rows
    }
}

/// Shortens long values so that they begin shortly before the first character in which they differ, because a terminal
/// truncates the end of a long cell.
fn from_difference(values: &[Option<String>]) -> Vec<Option<String>> {
    // A short prefix is enough to tell digests apart.
    let short = |text: &String| match text.split_once(":sha256-") {
        Some((kind @ ("tree" | "blob"), digits)) if digits.len() == 64 => {
            format!("{kind}:sha256-{digits:.12}…")
        }
        _ => text.clone(),
    };
    let values: Vec<_> = values.iter().map(|value| value.as_ref().map(short)).collect();
    let texts: Vec<Vec<char>> = values.iter().flatten().map(|text| text.chars().collect()).collect();
    let differs = |at: &usize| texts.iter().any(|text| text.get(*at) != texts[0].get(*at));
    let longest = texts.iter().map(Vec::len).max().unwrap_or(0);
    match (0..longest).find(differs).filter(|first| *first > SHARED + 1 && longest > MIN_CELL) {
        Some(first) => {
            let end = |text: &String| ['…'].into_iter().chain(text.chars().skip(first - SHARED)).collect();
            values.iter().map(|value| value.as_ref().map(end)).collect()
        }
        None => values,
    }
}
