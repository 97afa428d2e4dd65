//! Compares the node hours and the cost of a simulation with those that a cluster has recorded.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_scheduler::time::Millis;

use crate::cluster::{ClusterOutcome, PoolOutcome};
use crate::scenario::{PlannedPool, Scenario};
use crate::summary::Unit;
use crate::summary::text::value;

const HOUR: f64 = 3_600_000.0;
/// The maximum relative error at which a prediction is still trusted.
const TOLERANCE: f64 = 0.1;

/// The node usage that a real cluster has recorded.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordedNodes {
    /// The bill for the VMs of `pools` between the workload times `from` and `until`, in hours and dollars.
    Billed { pools: Vec<String>, from: Millis, until: Millis, hours: f64, cost: f64 },
    /// The time for which the nodes of each pool had runs, by pool name. Used if there is no bill.
    Busy(BTreeMap<String, Millis>),
}

/// Node hours and dollars, as recorded and as simulated.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ComparedNodes {
    /// Whether the figures are the billed hours of rented VMs. If `false`, they are the hours in which nodes had runs,
    /// at the plan's prices.
    pub is_billed: bool,
    pub node_hours: ComparedAmount,
    /// The cost in dollars, or `None` if a price is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<ComparedAmount>,
    /// Whether node hours and cost are both predicted to within 10 %.
    pub holds: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct ComparedAmount {
    pub happened: f64,
    pub predicted: f64,
}

impl ComparedAmount {
    fn holds(self) -> bool {
        (self.predicted - self.happened).abs() <= TOLERANCE * self.happened
    }
}

impl RecordedNodes {
    /// Compares the recorded node hours and cost with those of `outcome`, which must be a simulation of the recorded
    /// runs under `scenario`.
    pub fn compare(&self, scenario: &Scenario, outcome: &ClusterOutcome) -> ComparedNodes {
        // Sums the hours and dollars over all pools.
        let sum = |time: &dyn Fn(&PlannedPool, &PoolOutcome) -> f64| {
            let of_pool = |(plan, pool): (&PlannedPool, &PoolOutcome)| {
                let hours = time(plan, pool) / HOUR;
                let price = scenario.size(&plan.size).and_then(|size| plan.hourly_price(size));
                (hours, price.or((hours == 0.0).then_some(0)).map(|price| hours * price as f64 / 1e6))
            };
            let pools = || scenario.pools.iter().zip(&outcome.pools).map(of_pool);
            (pools().map(|(hours, _)| hours).sum::<f64>(), pools().map(|(_, cost)| cost).sum::<Option<f64>>())
        };
        let (happened, predicted) = match self {
            RecordedNodes::Billed { pools, from, until, hours, cost } => {
                let ended = Millis(outcome.ended.0 / 1000);
                let billed = sum(&|plan, pool| {
                    if pools.contains(&plan.name) {
                        sum_vm_time(plan, pool, *from, *until, outcome.window.first_job, ended)
                    } else {
                        0.0
                    }
                });
                ((*hours, Some(*cost)), billed)
            }
            RecordedNodes::Busy(pools) => (
                sum(&|plan, _| pools.get(&plan.name).map_or(0.0, |time| time.0 as f64)),
                sum(&|_, pool| pool.busy as f64),
            ),
        };
        let node_hours = ComparedAmount { happened: happened.0, predicted: predicted.0 };
        let cost =
            happened.1.zip(predicted.1).map(|(happened, predicted)| ComparedAmount { happened, predicted });
        let holds = node_hours.holds() && cost.is_none_or(ComparedAmount::holds);
        ComparedNodes { is_billed: matches!(self, RecordedNodes::Billed { .. }), node_hours, cost, holds }
    }
}

/// Returns the total time for which a pool's VMs existed between `from` and `until`, in VM-milliseconds. The pool's
/// `min_nodes` VMs also count before the first job (`first`) and after the end of the simulation (`ended`).
fn sum_vm_time(
    plan: &PlannedPool,
    pool: &PoolOutcome,
    from: Millis,
    until: Millis,
    first: Millis,
    ended: Millis,
) -> f64 {
    let simulated = pool.series.points().map(|(begins, [vms, ..])| {
        let begins = first.after(begins);
        let ends = begins.after(pool.series.width()).min(ended).min(until);
        vms as f64 / 1000.0 * ends.since(begins.max(from)).0 as f64
    });
    let around = first.min(until).since(from).after(until.since(ended.max(from)));
    simulated.sum::<f64>() + f64::from(plan.min_nodes) * around.0 as f64
}

impl ComparedNodes {
    /// Describes the comparison in sentences.
    pub fn describe(&self) -> String {
        let [happened, predicted] = [
            (self.node_hours.happened, self.cost.map(|cost| cost.happened)),
            (self.node_hours.predicted, self.cost.map(|cost| cost.predicted)),
        ]
        .map(|(hours, cost)| {
            let cost = cost.map(|cost| format!(" ({})", value(Unit::Dollars, cost)));
            let time =
                if hours < 1.0 { value(Unit::Seconds, hours * 3600.0) } else { value(Unit::Hours, hours) };
            time + &cost.unwrap_or_default()
        });
        let what = if self.is_billed { "rented VMs were billed" } else { "nodes had runs" };
        let doubt = if self.holds {
            ""
        } else {
            " That is off by more than 10 %: do not rely on the costs of this plan."
        };
        format!("Node hours and cost: {what} for {happened}, and the planner predicts {predicted}.{doubt}")
    }
}
