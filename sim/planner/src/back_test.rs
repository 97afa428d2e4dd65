//! Compares a simulation's predictions with what really happened. This back-test is the first thing that the reader of
//! a plan should see.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_scheduler::sorting::CompactSort;

use serde::Serialize;

use super::cluster::ClusterOutcome;
use super::percentile::percentile;
use super::summary::text::span;
use super::workload::{Workload, WorkloadJob};

mod nodes;

pub use nodes::{ComparedAmount, ComparedNodes, RecordedNodes};

/// The maximum error, in seconds, at which a predicted start counts as correct.
const NEAR: f64 = 2.0;
/// The maximum error of a correctly predicted wait, as a fraction of the longer of the recorded and the predicted wait.
const WAIT_TOLERANCE: f64 = 0.25;
/// The error of a predicted wait, in seconds, that is always tolerated, because real starts take a moment.
const MIN_WAIT_ERROR: f64 = 10.0;

/// A comparison of recorded waits with the waits that a simulation predicts for the same jobs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BackTest {
    /// The number of jobs whose true wait is known.
    pub jobs: usize,
    /// The fraction of the jobs that started within two seconds of the predicted time, from 0 to 1.
    pub within_two_seconds: f64,
    /// The median absolute error of the predicted starts, in seconds.
    pub median_error: f64,
    /// The 90th percentile of the absolute error of the predicted starts, in seconds.
    pub p90_error: f64,
    /// The comparison for each pool. The first entry has no name and covers all pools together.
    pub pools: Vec<ComparedWaits>,
    /// The comparison of node hours and cost, or `None` if the cluster has no record of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<ComparedNodes>,
}

/// The recorded and predicted waits of a pool's jobs, in seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ComparedWaits {
    pub pool: Option<Arc<str>>,
    pub jobs: usize,
    pub happened: WaitFigures,
    pub predicted: WaitFigures,
    /// Whether the mean and the 90th percentile are both predicted to within 25 % or ten seconds.
    pub holds: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct WaitFigures {
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
}

impl BackTest {
    /// Returns a sentence for each prediction that the simulation got wrong. Every report of a plan shows these
    /// sentences.
    pub fn list_failures(&self) -> Vec<String> {
        let failed = || self.pools.iter().filter(|waits| !waits.holds);
        // If an individual pool fails, the failure of the total over all pools adds no information.
        let has_culprit = failed().any(|waits| waits.pool.is_some());
        let waits = failed()
            .filter(|waits| waits.pool.is_some() || !has_culprit)
            .map(ComparedWaits::describe_failure);
        waits.chain(self.nodes.iter().filter(|nodes| !nodes.holds).map(ComparedNodes::describe)).collect()
    }
}

impl ComparedWaits {
    /// Describes the recorded and the predicted waits, and warns the reader not to rely on the prediction.
    fn describe_failure(&self) -> String {
        let place = self.pool.as_ref().map(|pool| format!(" for pool {pool}")).unwrap_or_default();
        let [happened, predicted] = [self.happened, self.predicted]
            .map(|waits| format!("{} (p90 {})", span(waits.mean), span(waits.p90)));
        format!(
            "The back-test failed{place}: runs waited {happened} on average, and the planner predicts {predicted}. Do not rely \
             on the waits of this plan."
        )
    }
}

/// Compares the waits recorded in `workload` with those simulated in `outcome`. Returns `None` if no job both has a
/// recorded wait and started in the simulation.
pub fn back_test(workload: &Workload, outcome: &ClusterOutcome) -> Option<BackTest> {
    let waits = |(job, simulated): (&WorkloadJob, &super::cluster::SimulatedJob)| {
        let predicted = simulated.outcome.started?.since(job.submitted).0 as f64 / 1e6;
        Some((job.pool.clone(), job.waited?.0 as f64 / 1e6, predicted))
    };
    let mut by_pool: BTreeMap<Option<Arc<str>>, Vec<(f64, f64)>> = BTreeMap::new();
    for (pool, happened, predicted) in workload.jobs.iter().zip(&outcome.jobs).filter_map(waits) {
        by_pool.entry(pool).or_default().push((happened, predicted));
    }
    let all: Vec<(f64, f64)> = by_pool.values().flatten().copied().collect();
    let mut errors: Vec<f64> = all.iter().map(|(happened, predicted)| (happened - predicted).abs()).collect();
    errors.compact_sort_by(f64::total_cmp);
    let near = errors.partition_point(|error| *error <= NEAR);
    let named = by_pool.into_iter().filter_map(|(pool, waits)| Some(compare(Some(pool?), &waits)));
    Some(BackTest {
        jobs: all.len(),
        within_two_seconds: near as f64 / all.len() as f64,
        median_error: percentile(&errors, 50)?,
        p90_error: percentile(&errors, 90)?,
        pools: std::iter::once(compare(None, &all)).chain(named).collect(),
        nodes: None,
    })
}

fn compare(pool: Option<Arc<str>>, waits: &[(f64, f64)]) -> ComparedWaits {
    let figures = |value: fn(&(f64, f64)) -> f64| {
        let mut sorted: Vec<f64> = waits.iter().map(value).collect();
        sorted.compact_sort_by(f64::total_cmp);
        let at = |percent| percentile(&sorted, percent).unwrap_or_default();
        let mean = sorted.iter().sum::<f64>() / sorted.len().max(1) as f64;
        WaitFigures { mean, p50: at(50), p90: at(90) }
    };
    let (happened, predicted) = (figures(|wait| wait.0), figures(|wait| wait.1));
    let is_near =
        |one: f64, other: f64| (one - other).abs() <= (WAIT_TOLERANCE * one.max(other)).max(MIN_WAIT_ERROR);
    let holds = is_near(happened.mean, predicted.mean) && is_near(happened.p90, predicted.p90);
    ComparedWaits { pool, jobs: waits.len(), happened, predicted, holds }
}
