//! Fetches, names and formats tracked runs for the commands: jobs, array elements, nested runs and notebook runs.

use serde::Serialize;
use std::collections::{HashMap, HashSet};
use tidegate_api::{MetricSummary, MetricValue, Timestamp, TrackedRun};
use tidegate_client::{Client, ClientError, TrackedSelection};
use tidegate_console::error::CliError;
use tidegate_console::run_names::{SHORT_ID, is_own, is_unknown_run};
use tidegate_spec::ArrayIndices;
use tidegate_store::tracking::RUN_STATES;
use tidegate_types::sorting::CompactSort;

/// The maximum number of runs that the server returns in one page.
pub(super) const PAGE: usize = 1000;

/// A tracked run together with the name by which commands refer to it.
#[derive(Serialize)]
pub(super) struct LabelledRun {
    /// The job's name for a job's own run, `NAME[INDEX]` for an array element, and the run's ID otherwise.
    pub(super) label: String,
    /// The array value of the run's element, if the array is defined by a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) array_value: Option<String>,
    #[serde(flatten)]
    pub(super) run: TrackedRun,
}

impl LabelledRun {
    /// Labels each of `runs`. The job of each array is fetched once, since only the job has the indices and values.
    pub(super) fn all(client: &Client, runs: Vec<TrackedRun>) -> Result<Vec<LabelledRun>, CliError> {
        let mut arrays = HashMap::new();
        let mut all = Vec::new();
        for run in runs {
            let mut label = run.job.clone().unwrap_or_default();
            let mut array_value = None;
            if let Some(element) = run.element {
                if !arrays.contains_key(&label) {
                    arrays.insert(label.clone(), client.run(&label, None)?.job);
                }
                let job = &arrays[&label];
                array_value = job["tidegate"]["array"][element as usize].as_str().map(str::to_owned);
                label = format!("{label}[{}]", ArrayIndices::of_job(job).index(element));
            }
            all.push(LabelledRun {
                label: if is_own(&run) { label } else { run.id.clone() },
                array_value,
                run,
            });
        }
        Ok(all)
    }

    /// Returns the run's display name. The label or short ID is included, because names given by MLflow clients need
    /// not be unique.
    pub(super) fn title(&self) -> String {
        match &self.run.job {
            Some(job) if is_own(&self.run) && self.run.name.split('[').next() == Some(job) => {
                self.label.clone()
            }
            Some(_) if is_own(&self.run) => format!("{} ({})", self.label, self.run.name),
            _ => format!("{} ({:.SHORT_ID$})", self.run.name, self.run.id),
        }
    }

    /// Formats the `part` of metric `key` as a table cell, with all digits if `is_exact` is set. Returns `None` if the
    /// run does not have that metric.
    pub(super) fn metric(
        &self,
        key: &str,
        part: fn(&MetricSummary) -> MetricValue,
        is_exact: bool,
    ) -> Option<String> {
        self.run.metrics.get(key).map(part).map(if is_exact { exact } else { format_rounded })
    }
}

/// Fetches the tracked runs that `name` refers to: all runs of the job with that name, ordered by element; those of a
/// sweep's trials, ordered by trial; or the single run with that ID.
pub(crate) fn fetch_runs(client: &Client, name: &str) -> Result<Vec<TrackedRun>, ClientError> {
    let of_job = TrackedSelection { job: Some(name.to_owned()), ..TrackedSelection::default() };
    let mut runs = Vec::<TrackedRun>::new();
    let mut cursor = None;
    loop {
        let page = match client.tracked_runs(&of_job, PAGE, cursor) {
            Err(error) if is_unknown_run(&error) => return client.tracked_runs_named(&[name]),
            page => page?,
        };
        runs.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_none() {
            // The list omits tracked runs that an MLflow client has deleted, but the job still exists, so fetch its run
            // by name.
            if !runs.iter().any(is_own) {
                runs.extend(client.tracked_runs_named(&[name])?);
            }
            // Trial names differ only in their numbers, so sorting by length first gives numeric order.
            runs.compact_sort_by_key(|run| {
                let job = run.job.clone().map(|job| (job.len(), job));
                (job, run.element, !is_own(run), run.started.clone(), run.id.clone())
            });
            return Ok(runs);
        }
    }
}

/// Returns `true` if [`fetch_runs`] has resolved `name` to the trials of a sweep.
pub(super) fn are_trials_of(runs: &[TrackedRun], name: &str) -> bool {
    runs.iter().any(|run| run.sweep.as_deref() == Some(name))
}

/// Returns `true` if parameter `name` comes from an input in each of the `runs` that has it, so that no run has logged
/// it.
pub(super) fn is_only_input<'a>(mut runs: impl Iterator<Item = &'a TrackedRun>, name: &str) -> bool {
    runs.all(|run| run.input_params.iter().any(|input| input == name) || !run.params.contains_key(name))
}

/// Returns the cells of a row or column with rounded values, unless rounding makes different values look equal. `cells`
/// builds the cells, with exact values if its argument is `true`.
pub(super) fn disambiguate(cells: impl Fn(bool) -> Vec<Option<String>>) -> Vec<Option<String>> {
    let [rounded, exact] = [false, true].map(cells);
    let different = |cells: &[Option<String>]| cells.iter().collect::<HashSet<_>>().len();
    if different(&rounded) < different(&exact) { exact } else { rounded }
}

/// Fetches the tracked runs of `job` to which something was logged.
pub(super) fn fetch_logged_runs(client: &Client, job: &str) -> Result<Vec<TrackedRun>, ClientError> {
    Ok(fetch_runs(client, job)?.into_iter().filter(|run| !run.tags.is_empty()).collect())
}

pub(super) fn state(run: &TrackedRun) -> String {
    RUN_STATES
        .iter()
        .find(|(status, _)| *status == run.status)
        .map_or(&*run.status, |(_, label)| label)
        .to_owned()
}

/// Returns the number of seconds that `run` ran, or has run so far. Returns `None` if it has not started.
pub(super) fn seconds(run: &TrackedRun) -> Option<f64> {
    let from = run.started.as_ref().filter(|_| !run.never_started && run.status != "SCHEDULED")?.micros()?;
    let to = run.ended.clone().or_else(|| Timestamp::ago(0))?.micros()?;
    Some(to.saturating_sub(from) as f64 / 1e6)
}

/// Formats a value as the shortest text that parses back to the same number.
pub(super) fn exact(MetricValue(value): MetricValue) -> String {
    let text = format!("{value:?}");
    text.strip_suffix(".0").unwrap_or(&text).to_owned()
}

/// Formats a value with six significant digits. A large value, such as a count, keeps all its integer digits.
pub(super) fn format_rounded(MetricValue(value): MetricValue) -> String {
    let is_large = (1e5..1e12).contains(&value.abs());
    exact(MetricValue(if is_large { value.round() } else { format!("{value:.5e}").parse().unwrap_or(value) }))
}
