//! The supply of nodes in a pool and the demand of its jobs, over time.

use serde::Serialize;

use crate::cluster::ClusterOutcome;
use crate::scenario::Scenario;

/// The nodes of a pool, and the demand of its jobs measured in nodes. Each list has one value for each interval of
/// `every_seconds`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PoolSupply {
    pub pool: String,
    /// The start of the lists, which is the arrival of the first job, in seconds since the beginning of the workload.
    pub from_seconds: f64,
    /// The length of the interval that each value averages, in seconds.
    pub every_seconds: f64,
    pub nodes: Vec<f64>,
    /// Demand of running jobs.
    pub running: Vec<f64>,
    /// Demand of waiting jobs.
    pub waiting: Vec<f64>,
    /// The maximum number of nodes. An offer has none, and gives its peak.
    pub max_nodes: u32,
    /// The maximum number of nodes that the lowest quota allows if no other pool uses it, or `None` if no quota
    /// applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within_quota: Option<u64>,
}

impl PoolSupply {
    /// Returns `true` if the pool ever had a node or any demand.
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
            max_nodes: if plan.is_offer { pool.max_vms } else { plan.max_nodes },
            within_quota: scenario.size(&plan.size).and_then(|size| scenario.within_quota(plan, size)),
        }
    });
    supply.filter(PoolSupply::was_used).collect()
}
