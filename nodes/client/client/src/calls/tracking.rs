//! Typed calls about what runs measured. A run is named by its id, or by the name of its job.

use crate::client::Client;
use crate::error::ClientError;
use crate::request::{present, segment};
use tidegate_api::{
    MetricHistories, MetricPoint, MoveTrackedRun, OutputView, Page, TrackedRun, TrackedRunKeys,
};

/// A filter for listing tracked runs. The fields are the query parameters of `GET /tracked-runs`.
#[derive(Debug, Clone, Default)]
pub struct TrackedSelection {
    pub experiment: Option<String>,
    /// A job whose tracked runs are listed: its own, those of its elements, and those that it started. For a sweep, its
    /// trials are listed.
    pub job: Option<String>,
    /// A condition such as `params.lr < 0.1`.
    pub filter: Option<String>,
    /// The sort keys, such as `metrics.loss DESC, params.lr`.
    pub order_by: Option<String>,
}

/// The points of a metric that are fetched.
#[derive(Debug, Clone, Copy)]
pub enum PointSelection {
    /// All points that no later attempt has replaced.
    Effective,
    /// All points, including the replaced ones.
    OfAllAttempts,
    /// At most this many of the effective points, including the minima and maxima.
    AtMost(usize),
}

/// The number of stored points that one request reads, unless a single metric has more.
const POINTS_PER_REQUEST: u64 = 50_000;

/// Splits the wanted ones of sorted `metrics`, each with its number of points, into groups of neighbours that one
/// request can fetch as a range.
fn group_keys<'a>(
    metrics: impl Iterator<Item = (&'a str, u64)>,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<Vec<&'a str>> {
    let mut groups: Vec<Vec<&str>> = Vec::new();
    // The number of points that the last group can still take.
    let mut space = 0;
    for (key, count) in metrics {
        if !is_wanted(key) {
            space = 0;
        } else if let Some(group) = groups.last_mut()
            && count <= space
        {
            group.push(key);
            space -= count;
        } else {
            groups.push(vec![key]);
            space = POINTS_PER_REQUEST.saturating_sub(count);
        }
    }
    groups
}

impl Client {
    /// Lists one page of tracked runs: jobs, their elements, and runs that were logged from elsewhere. `cursor` is the
    /// `next_cursor` of the previous page.
    pub fn tracked_runs(
        &self,
        which: &TrackedSelection,
        limit: usize,
        cursor: Option<String>,
    ) -> Result<Page<TrackedRun>, ClientError> {
        self.search_tracked_runs(which, None, limit, cursor)
    }

    /// Lists tracked runs like [`Client::tracked_runs`], but only those whose name or job name contains `text`.
    pub fn search_tracked_runs(
        &self,
        which: &TrackedSelection,
        text: Option<String>,
        limit: usize,
        cursor: Option<String>,
    ) -> Result<Page<TrackedRun>, ClientError> {
        let TrackedSelection { experiment, job, filter, order_by } = which.clone();
        let has_job = job.is_some();
        let query = present([
            ("trials", has_job.then(|| "true".to_owned())),
            ("experiment", experiment),
            ("job", job),
            ("text", text),
            ("filter", filter),
            ("order_by", order_by),
            ("limit", Some(limit.to_string())),
            ("cursor", cursor),
        ]);
        self.unescaped().get("/tracked-runs", &query)
    }

    /// Counts the matching tracked runs. Returns `None` if `which` selects a job.
    pub fn count_tracked_runs(
        &self,
        which: &TrackedSelection,
        text: Option<String>,
    ) -> Result<Option<u64>, ClientError> {
        let TrackedSelection { experiment, job: None, filter, .. } = which.clone() else {
            return Ok(None);
        };
        let query = present([("experiment", experiment), ("text", text), ("filter", filter)]);
        Ok(Some(self.get::<TrackedRunKeys>("/tracked-runs:keys", &query)?.total))
    }

    /// Returns the tracked runs with exactly these `names`, in the same order. `NAME[3]` names an element of an array.
    pub fn tracked_runs_named(&self, names: &[&str]) -> Result<Vec<TrackedRun>, ClientError> {
        let page: Page<TrackedRun> = self.unescaped().get("/tracked-runs", &[("runs", names.join(","))])?;
        Ok(page.items)
    }

    /// Calls `visit` with the points of each metric of `run` that `is_wanted`, in the order of keys. Points are ordered
    /// by step. Neighbouring metrics share a request, and only the points of one request are in memory at a time.
    pub fn visit_metrics<E: From<ClientError>>(
        &self,
        run: &TrackedRun,
        is_wanted: impl Fn(&str) -> bool,
        which: PointSelection,
        mut visit: impl FnMut(&str, Vec<MetricPoint>) -> Result<(), E>,
    ) -> Result<(), E> {
        let path = format!("/tracked-runs/{}/metrics", segment(&run.id));
        let counts = run.metrics.iter().map(|(key, summary)| (key.as_str(), summary.count));
        for keys in group_keys(counts, is_wanted) {
            let mut query = present([
                ("first_key", keys.first().map(|key| (*key).to_owned())),
                ("last_key", keys.last().map(|key| (*key).to_owned())),
            ]);
            match which {
                PointSelection::Effective => {}
                PointSelection::OfAllAttempts => query.push(("replaced", true.to_string())),
                PointSelection::AtMost(max) => query.push(("max_points", max.to_string())),
            }

            let mut found: MetricHistories = self.unescaped().get(&path, &query)?;
            for key in keys {
                visit(key, found.metrics.remove(key).unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// Returns the folders of a run's artifacts and logged models. Their blobs can be read after a call with
    /// `for_download` set.
    pub fn artifact_folders(&self, run: &str, for_download: bool) -> Result<Vec<OutputView>, ClientError> {
        let path = format!("/tracked-runs/{}/artifacts", segment(run));
        Ok(self.get::<Page<OutputView>>(&path, &[("download", for_download.to_string())])?.items)
    }

    /// Moves a tracked run to `experiment`, which is created if it does not exist.
    pub fn move_tracked_run(&self, run: &str, experiment: &str) -> Result<(), ClientError> {
        let body = MoveTrackedRun { experiment: experiment.to_owned() };
        self.command_with(&format!("/tracked-runs/{}/move", segment(run)), &[], &body)
    }

    /// Permanently deletes the metrics, parameters, tags and artifacts of a tracked run.
    pub fn delete_tracked_run(&self, run: &str) -> Result<(), ClientError> {
        self.delete(&format!("/tracked-runs/{}", segment(run)), &[])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_metrics_share_a_request_until_it_is_full() {
        let half = POINTS_PER_REQUEST / 2;
        let metrics =
            [("a", half), ("b", half), ("c", 1), ("d", 1), ("e", 1), ("f", 9 * half), ("g", 1), ("h", 1)];
        let groups = group_keys(metrics.into_iter(), |key| key != "d");
        assert_eq!(groups.iter().map(|keys| keys.concat()).collect::<Vec<_>>(), ["ab", "c", "e", "f", "gh"]);
    }
}
