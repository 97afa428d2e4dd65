//! The options that describe a cluster with one pool, for a plan without a scenario file.

use super::sizes::Sizes;
use crate::error::CliError;
use clap::Args;
use tidegate_planner::scenario::{PlannedPool, Scenario, Spread};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

/// Each seed submits each job up to this much later, so that no figure hangs on a coincidence.
pub(super) const SHAKE: Millis = Millis::seconds(60);

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// The most nodes of the pool
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) nodes: Option<u32>,
    /// VM size of the nodes, from `tidegate size list` [default: the smallest that can hold each job]
    #[arg(long, value_name = "NAME")]
    pub(super) size: Option<String>,
    /// The nodes are low-priority VMs
    #[arg(long)]
    pub(super) low_priority: bool,
    /// The nodes are machines that exist already: they are always ready, and cost nothing more
    #[arg(long, conflicts_with = "low_priority")]
    pub(super) paid: bool,
}

impl NodeArgs {
    /// The cluster, and what was assumed about it.
    pub(super) fn scenario(
        &self,
        workload: &Workload,
        sizes: &Sizes,
    ) -> Result<(Scenario, Vec<String>), CliError> {
        let size = match &self.size {
            Some(name) => sizes.named(name).map_err(|error| CliError::Usage(format!("--size: {error}")))?,
            None => sizes.smallest_for(&workload.jobs).ok_or_else(|| {
                let what = "no VM size of the catalogue can hold each job; choose one with --size, and larger jobs are left out";
                CliError::Usage(what.to_owned())
            })?,
        };
        let Some(nodes) = self.nodes else {
            return Err(CliError::Usage("say how many nodes there may be, with --nodes N".to_owned()));
        };
        let mut pool = PlannedPool::new("main", size.name.clone(), nodes);
        let mut assumptions = vec![match self.size {
            Some(_) => format!("Each node is a {}.", size.name),
            None => format!(
                "Each node is a {}, the smallest size that can hold each job. `--size` names another.",
                size.name
            ),
        }];
        if self.low_priority {
            pool.tier = Tier::LowPriority;
            assumptions
                .push("The provider takes no VM away. A scenario file can say how often it does.".to_owned());
        }
        if self.paid {
            pool.min_nodes = nodes;
            pool.is_paid = true;
            assumptions
                .push("The nodes exist already, so they are always ready and cost nothing more.".to_owned());
        } else {
            pool.boot = Spread(vec![Millis::seconds(60), Millis::seconds(120), Millis::seconds(240)]);
            assumptions.push("Nodes are started when jobs wait, boot for 1 to 4 minutes, and are released after 2 idle minutes.".to_owned());
        }
        let scenario = Scenario { sizes: vec![size], pools: vec![pool], shake: SHAKE, ..Scenario::default() };
        Ok((scenario, assumptions))
    }
}
