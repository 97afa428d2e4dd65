//! Writes the metrics of a run, of its elements and of its nested runs as event files.

use super::append;
use crate::run::tracked::fetch_runs;
use anyhow::Context as _;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use tidegate_api::{MetricPoint, TrackedRun};
use tidegate_client::{Client, PointSelection};
use tidegate_console::array_index::fetch_indices;
use tidegate_console::error::CliError;
use tidegate_console::run_names::{SHORT_ID, is_own, is_unknown_run};
use tidegate_spec::ArrayIndices;
use tidegate_store::event_files::EventScalar;

pub(super) struct ScalarWriter {
    client: Client,
    pub(super) name: String,
    /// `true` if `name` is a submitted run. Otherwise it is a single tracked run: an element, a nested run, or the run
    /// of a notebook.
    pub(super) is_job: bool,
    folder: PathBuf,
    /// The points written so far, keyed by tracked run id and metric key.
    written: HashMap<String, HashMap<String, WrittenPoints>>,
    /// The indices of each array, keyed by the array's name.
    indices: HashMap<String, ArrayIndices>,
}

#[derive(Default)]
struct WrittenPoints {
    /// The metric's number of points and its last step when it was last read. `None` before the first read.
    summary: Option<(u64, i64)>,
    /// The step, the time in milliseconds and the bits of the `f64` value of each point.
    points: Vec<(i64, i64, u64)>,
}

impl WrittenPoints {
    /// Encodes the records that bring the chart of the metric `key` up to date with `all`.
    ///
    /// When a step is repeated, TensorBoard drops its points from that step on. So all points are written again from
    /// the first one that differs, whether it arrived late or belongs to a later attempt.
    fn encode_records(&mut self, key: &str, all: Vec<MetricPoint>) -> Vec<u8> {
        // If the script logs no steps, number the points. Otherwise the chart would collapse to a single point.
        let is_counted = all.iter().all(|point| point.step == 0);
        let numbered = all.iter().zip(0..).map(|(point, number)| {
            (if is_counted { number } else { point.step }, point.time_ms, point.value.0.to_bits())
        });
        let before = std::mem::replace(&mut self.points, numbered.collect());
        let same = before.iter().zip(&self.points).take_while(|(before, now)| before == now).count();
        let record = |&(step, time_ms, bits): &(i64, i64, u64)| {
            EventScalar { tag: key.to_owned(), step, time_ms, value: f64::from_bits(bits) }.to_record()
        };
        self.points[same..].iter().flat_map(record).collect()
    }
}

impl ScalarWriter {
    pub(super) fn new(client: &Client, name: &str, folder: &Path) -> Result<Self, CliError> {
        let is_job = match client.run_status(name) {
            Err(error) if is_unknown_run(&error) => false,
            status => status.map(|_| true)?,
        };
        let client = client.clone();
        let name = name.to_owned();
        let folder = folder.to_owned();
        Ok(Self { client, name, is_job, folder, written: HashMap::new(), indices: HashMap::new() })
    }

    /// Writes the new points to the event files. Returns `true` once no more points can appear.
    pub(super) fn update(&mut self) -> Result<bool, CliError> {
        let is_over = self.is_job && self.client.run_status(&self.name)?.state.is_over();
        for run in fetch_runs(&self.client, &self.name)? {
            let shown_name = self.resolve_name(&run)?;
            let written = self.written.entry(run.id.clone()).or_default();
            let summarize = |key: &str| Some((run.metrics[key].count, run.metrics[key].step));
            let mut changed: HashSet<&str> = run.metrics.keys().map(String::as_str).collect();
            changed.retain(|key| written.get(*key).is_none_or(|known| known.summary != summarize(key)));

            let has_changed = |key: &str| changed.contains(key);
            self.client.visit_metrics(&run, has_changed, PointSelection::Effective, |key, points| {
                let written = written.entry(key.to_owned()).or_default();
                let records = written.encode_records(key, points);
                written.summary = summarize(key);
                append(&self.folder, &shown_name, &records).context("cannot write an event file")?;
                Ok::<_, CliError>(())
            })?;
        }
        Ok(is_over)
    }

    fn resolve_name(&mut self, run: &TrackedRun) -> Result<PathBuf, CliError> {
        let mut name = PathBuf::from(run.job.as_deref().unwrap_or_default());
        if let (Some(job), Some(element)) = (&run.job, run.element) {
            if !self.indices.contains_key(job) {
                self.indices.insert(job.clone(), fetch_indices(&self.client, job)?);
            }
            name.push(self.indices[job].index(element).to_string());
        }
        if !is_own(run) {
            let own: String = run.name.replace('/', "_").chars().take(50).collect();
            name.push(format!("{own} ({:.SHORT_ID$})", run.id));
        }
        Ok(name)
    }
}
