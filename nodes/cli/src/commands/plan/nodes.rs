//! The options that describe a cluster with one pool, for a plan without a scenario file.

use super::sizes::Sizes;
use crate::error::CliError;
use clap::Args;
use tidegate_planner::question::{Ask, Question};
use tidegate_planner::scenario::{PlannedPool, Scenario, Spread};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

/// Each seed submits each job up to this much later, so that no figure hangs on a coincidence.
pub(super) const SHAKE: Millis = Millis::seconds(60);

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// Maximum number of nodes in the pool; not needed when you ask what to buy
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) nodes: Option<u32>,
    /// VM size of the nodes [default: the cheapest that fits every job, unless a question chooses one]
    #[arg(long, value_name = "NAME")]
    pub(super) size: Option<String>,
    /// VM sizes that an answer may choose from [default: all that suit any program]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "size")]
    pub(super) sizes: Vec<String>,
    /// Simulate spot VMs
    #[arg(long = "spot", alias = "low-priority")]
    pub(super) low_priority: bool,
    /// Simulate machines that you already own, which are always ready and cost nothing extra
    #[arg(long, conflicts_with = "low_priority")]
    pub(super) paid: bool,
}

impl NodeArgs {
    /// Whether an option describes the pool.
    pub(super) fn are_given(&self) -> bool {
        self.nodes.is_some() || self.size.is_some() || self.low_priority || self.paid
    }

    /// Whether a question may choose the size.
    pub(super) fn is_size_open(&self) -> bool {
        self.size.is_none() && !self.paid
    }

    /// The cluster, and what was assumed about it. Without `--nodes`, the questions must find them.
    pub(super) fn scenario(
        &self,
        workload: &Workload,
        sizes: &Sizes,
        questions: &[Question],
    ) -> Result<(Scenario, Vec<String>), CliError> {
        let is_chosen = !questions.is_empty() && !self.paid && !questions.iter().any(Question::needs_today);
        let tier = if self.low_priority { Tier::LowPriority } else { Tier::Dedicated };
        let size = match &self.size {
            Some(name) => sizes.named(name).map_err(|error| CliError::Usage(format!("--size: {error}")))?,
            None => {
                let offers = sizes.offers_for(workload, &self.sizes, &[])?;
                // An answer can give each kind of job a size of its own, and names the jobs that none holds.
                let any = || Sizes::cheapest_for(&offers, &[], tier).filter(|_| is_chosen);
                Sizes::cheapest_for(&offers, &workload.jobs, tier).or_else(any).ok_or_else(|| {
                    let what =
                        "no VM size can hold each job; choose one with --size, and larger jobs are left out";
                    CliError::Usage(what.to_owned())
                })?
            }
        };
        let Some(nodes) = self.nodes.or(is_chosen.then_some(1)) else {
            let what = "say how many nodes there may be, with --nodes N, or ask \"what should we buy\"";
            return Err(CliError::Usage(what.to_owned()));
        };
        let mut pool = PlannedPool { tier, ..PlannedPool::new("main", size.name.clone(), nodes) };
        let mut assumptions = Vec::new();
        match (&self.size, self.nodes) {
            (Some(_), _) => assumptions.push(format!("Each node is a {}.", size.name)),
            (None, Some(_)) => assumptions.push(format!(
                "Each of the {nodes} nodes is a {}, the cheapest size that can hold each job. `--size` names another, and \
                 \"what should we buy\" finds a size for each kind of job.",
                size.name
            )),
            (None, None) => {}
        }
        if self.low_priority {
            assumptions
                .push("The provider takes no VM away. A scenario file can say how often it does.".to_owned());
        }
        let boot = Spread(vec![Millis::seconds(60), Millis::seconds(120), Millis::seconds(240)]);
        if self.paid {
            pool.min_nodes = nodes;
            pool.is_paid = true;
            assumptions
                .push("The nodes exist already, so they are always ready and cost nothing more.".to_owned());
            if questions.iter().any(|question| question.ask == Ask::Buy) {
                pool.boot = boot;
                assumptions.push("Rented nodes beside them boot for 1 to 4 minutes, and are released after 2 idle minutes.".to_owned());
            }
        } else {
            pool.boot = boot;
            assumptions.push("Nodes are started when jobs wait, boot for 1 to 4 minutes, and are released after 2 idle minutes.".to_owned());
        }
        let scenario = Scenario { sizes: vec![size], pools: vec![pool], shake: SHAKE, ..Scenario::default() };
        Ok((scenario, assumptions))
    }
}
