//! Writes the metrics of a run, of its elements and of its nested runs as event files.

use super::append;
use crate::error::CliError;
use anyhow::Context as _;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use tidegate_api::{MetricHistories, MetricPoint, Page, TrackedRun};
use tidegate_client::{Client, ClientError};
use tidegate_store::event_files::EventScalar;
use tidegate_store::tracking::job_of_run_id;

pub(super) struct ScalarWriter {
    client: Client,
    pub(super) name: String,
    /// Otherwise it was logged from outside, as from a notebook.
    pub(super) is_job: bool,
    folder: PathBuf,
    /// By the id of a tracked run and the key of a metric.
    written: HashMap<(String, String), WrittenPoints>,
}

#[derive(Default)]
struct WrittenPoints {
    /// The metric's number of points and its last step, when they were read.
    summary: Option<(u64, i64)>,
    /// Step, time and value of each.
    points: Vec<(i64, i64, u64)>,
}

impl WrittenPoints {
    /// The records that bring a chart up to date. TensorBoard drops its points from a step on when that step comes again. So all
    /// are written from the first one that differs, be it late or of a later attempt.
    fn records(&mut self, key: &str, all: Vec<MetricPoint>) -> Vec<u8> {
        // A script that names no steps would get a chart of one point.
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
        let (client, name, folder) = (client.clone(), name.to_owned(), folder.to_owned());
        let mut writer = Self { client, name, is_job: true, folder, written: HashMap::new() };
        match writer.client.run_status(&writer.name) {
            Ok(_) => Ok(writer),
            Err(error) => {
                writer.is_job = false;
                if writer.tracked_runs().is_ok_and(|runs| !runs.is_empty()) {
                    Ok(writer)
                } else {
                    Err(error.into())
                }
            }
        }
    }

    /// Writes the new points. Returns whether no more can come.
    pub(super) fn update(&mut self) -> Result<bool, CliError> {
        let is_over = self.is_job && self.client.run_status(&self.name)?.state.is_over();
        for run in self.tracked_runs()? {
            for (key, metric) in &run.metrics {
                let written = self.written.entry((run.id.clone(), key.clone())).or_default();
                let summary = Some((metric.count, metric.step));
                if written.summary == summary {
                    continue;
                }
                let found: MetricHistories =
                    self.client.get(&format!("/tracked-runs/{}/metrics", run.id), &[("key", key.clone())])?;
                let records = written.records(key, found.metrics.into_values().flatten().collect());
                written.summary = summary;
                append(&self.folder, &self.shown_name(&run), &records)
                    .context("cannot write an event file")?;
            }
        }
        Ok(is_over)
    }

    fn tracked_runs(&self) -> Result<Vec<TrackedRun>, ClientError> {
        let (mut runs, mut cursor) = (Vec::new(), None);
        loop {
            let mut query = vec![(if self.is_job { "job" } else { "runs" }, self.name.clone())];
            query.extend(cursor.map(|cursor| ("cursor", cursor)));
            let page: Page<TrackedRun> = self.client.get("/tracked-runs", &query)?;
            runs.extend(page.items);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(runs);
            }
        }
    }

    fn shown_name(&self, run: &TrackedRun) -> PathBuf {
        let mut name = PathBuf::from(if self.is_job { &self.name } else { "" });
        name.extend(run.element.map(|element| element.to_string()));
        if !self.is_job || job_of_run_id(&run.id).is_none() {
            let own: String = run.name.replace('/', "_").chars().take(50).collect();
            name.push(format!("{own}-{}", run.id.get(26..).unwrap_or_default()));
        }
        name
    }
}
