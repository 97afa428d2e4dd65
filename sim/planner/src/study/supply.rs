//! What a pool had and what its jobs asked for, over time.

use serde::Serialize;

use crate::cluster::ClusterOutcome;
use crate::scenario::Scenario;

/// The nodes of a pool, and the demand of its jobs in nodes. All lists have one value for each span of time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PoolSupply {
    pub pool: String,
    /// When the lists begin, in seconds since the beginning of the workload: with the first job.
    pub from_seconds: f64,
    /// The time that each value is the average of, in seconds.
    pub every_seconds: f64,
    pub nodes: Vec<f64>,
    /// Demand of running jobs.
    pub running: Vec<f64>,
    /// Demand of waiting jobs.
    pub waiting: Vec<f64>,
    pub max_nodes: u32,
    /// The most nodes within the narrowest quota, if the pool had it for itself. Absent without a quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within_quota: Option<u64>,
}

impl PoolSupply {
    /// Whether any job wanted a node, or the pool had one.
    fn was_used(&self) -> bool {
        [&self.nodes, &self.running, &self.waiting].into_iter().flatten().any(|value| *value > 0.0)
    }
}

pub(super) fn collect_supply(scenario: &Scenario, outcome: &ClusterOutcome) -> Vec<PoolSupply> {
    let pools = scenario.pools.iter().zip(&outcome.pools);
    let supply = pools.map(|(plan, pool)| {
        let points: Vec<[u64; 3]> = pool.series.points().map(|(_, values)| values).collect();
        let list = |at: usize| points.iter().map(|values| values[at] as f64 / 1000.0).collect();
        PoolSupply {
            pool: plan.name.clone(),
            from_seconds: outcome.window.first_job.0 as f64 / 1000.0,
            every_seconds: pool.series.width().0 as f64 / 1000.0,
            nodes: list(0),
            running: list(1),
            waiting: list(2),
            max_nodes: plan.max_nodes,
            within_quota: scenario.size(&plan.size).and_then(|size| scenario.within_quota(plan, size)),
        }
    });
    supply.filter(PoolSupply::was_used).collect()
}
