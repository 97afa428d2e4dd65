//! The result of a drill: evicted nodes, and the state of the stopped runs.

use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_api::{PoolView, RunState};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::table::{count, pairs, span, table};

#[derive(Debug, Serialize)]
pub(super) struct DrillReport {
    pool: String,
    /// The random seed, which repeats the drill when passed as `--seed`.
    seed: u64,
    /// The duration of the drill in seconds.
    seconds: f64,
    /// Evicted nodes, in the order of their evictions.
    nodes: Vec<EvictedNode>,
    runs: Vec<StoppedRun>,
}

#[derive(Debug, Serialize)]
pub(super) struct EvictedNode {
    pub(super) node: String,
    /// The time of the eviction, in seconds since the start of the drill.
    pub(super) after_seconds: f64,
    /// The names of the runs that were active on the node. For arrays, the name includes the element's index.
    pub(super) runs: Vec<String>,
}

/// A run that the drill has stopped at least once.
#[derive(Debug, Serialize)]
pub(super) struct StoppedRun {
    run: String,
    /// The number of the run's attempts that the drill stopped.
    times: usize,
    /// The run's state at the end of the drill.
    state: RunState,
}

impl DrillReport {
    /// Builds the report of a drill that lasted `took`, fetching the current state of each stopped run.
    pub(super) fn of(
        client: &Client,
        pool: &PoolView,
        seed: u64,
        took: Duration,
        nodes: Vec<EvictedNode>,
    ) -> Result<DrillReport, CliError> {
        let mut times: BTreeMap<&str, usize> = BTreeMap::new();
        for run in nodes.iter().flat_map(|evicted| &evicted.runs) {
            // Count an array element such as `name[3]` towards its run.
            *times.entry(run.split('[').next().unwrap_or(run)).or_default() += 1;
        }
        let client = client.in_workspace(Some(pool.workspace.clone()));
        let stopped = |(run, times): (&str, usize)| {
            let details = client.run(run, None)?;
            Ok(StoppedRun { run: run.to_owned(), times, state: details.summary.state })
        };
        let runs = times.into_iter().map(stopped).collect::<Result<_, CliError>>()?;
        Ok(DrillReport { pool: pool.name.clone(), seed, seconds: took.as_secs_f64(), nodes, runs })
    }

    pub(super) fn page(&self) -> String {
        let mut states: BTreeMap<RunState, usize> = BTreeMap::new();
        for run in &self.runs {
            *states.entry(run.state).or_default() += 1;
        }
        let now: Vec<String> = states.iter().map(|(state, count)| format!("{count} {state}")).collect();
        let head = pairs([
            ("pool", Some(self.pool.clone())),
            ("evicted", Some(format!("{} in {}", count(self.nodes.len(), "node"), span(self.seconds)))),
            ("stopped", Some(count(self.runs.len(), "run"))),
            ("states", Some(now.join(", "))),
            ("seed", Some(self.seed.to_string())),
        ]);
        if self.runs.is_empty() {
            return head;
        }
        let row = |run: &StoppedRun| [run.run.clone(), run.times.to_string(), run.state.to_string()];
        format!("{head}\n\n{}", table(["RUN", "STOPPED", "NOW"], self.runs.iter().map(row)))
    }
}

/// Formats the evicted nodes as a table, in the order of their evictions.
pub(super) fn nodes(evicted: &[EvictedNode]) -> String {
    let row =
        |evicted: &EvictedNode| [evicted.node.clone(), span(evicted.after_seconds), evicted.runs.join(", ")];
    table(["NODE", "AFTER", "RUNS"], evicted.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drill_report_lists_evicted_nodes_and_their_runs() {
        let evicted = |node: &str, after_seconds, runs: &[&str]| EvictedNode {
            node: node.into(),
            after_seconds,
            runs: runs.iter().map(|run| (*run).to_owned()).collect(),
        };
        let stopped = |run: &str, times, state| StoppedRun { run: run.into(), times, state };
        let report = DrillReport {
            pool: "cheap".into(),
            seed: 17,
            seconds: 724.0,
            nodes: vec![evicted("n3", 12.0, &["train"]), evicted("n7", 600.0, &["train", "many[3]"])],
            runs: vec![stopped("many", 1, RunState::Running), stopped("train", 2, RunState::Completed)],
        };
        insta::assert_snapshot!(format!("{}\n\n{}", report.page(), nodes(&report.nodes)));
    }
}
