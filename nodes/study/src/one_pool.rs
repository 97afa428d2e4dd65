//! A cluster with one pool, for a study of a trace without a scenario file.

use crate::error::PlanError;
use crate::sizes::Sizes;
use tidegate_planner::question::{Ask, Question};
use tidegate_planner::scenario::{PlannedPool, PricedSize, Scenario, Spread};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

/// Each seed submits each job up to this much later, so that no figure hangs on a coincidence.
const SHAKE: Millis = Millis::seconds(60);

/// What the user has said about the pool.
pub struct OnePool {
    /// When absent, the questions must find the number.
    pub nodes: Option<u32>,
    /// When absent, it is the cheapest size that fits, or a question chooses it.
    pub size: Option<String>,
    pub tier: Tier,
    /// The machines exist already, and cost nothing more.
    pub is_paid: bool,
}

impl OnePool {
    /// Whether a question may choose the size.
    pub(crate) fn is_size_open(&self) -> bool {
        self.size.is_none() && !self.is_paid
    }

    /// The cluster, and what was assumed about it.
    pub(crate) fn scenario(
        &self,
        workload: &Workload,
        sizes: &Sizes,
        questions: &[Question],
    ) -> Result<(Scenario, Vec<String>), PlanError> {
        let answers_choose =
            !questions.is_empty() && !self.is_paid && !questions.iter().any(Question::needs_today);
        let size = self.size(workload, sizes, answers_choose)?;
        let nodes = match self.nodes {
            Some(nodes) => nodes,
            None if answers_choose => 1,
            None => return Err(PlanError::NoNodeCount),
        };
        let mut pool = PlannedPool { tier: self.tier, ..PlannedPool::new("main", size.name.clone(), nodes) };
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
        if self.tier == Tier::LowPriority {
            assumptions
                .push("The provider takes no VM away. A scenario file can say how often it does.".to_owned());
        }
        let boot = Spread(vec![Millis::seconds(60), Millis::seconds(120), Millis::seconds(240)]);
        if self.is_paid {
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

    fn size(
        &self,
        workload: &Workload,
        sizes: &Sizes,
        answers_choose: bool,
    ) -> Result<PricedSize, PlanError> {
        if let Some(name) = &self.size {
            return sizes.named(name).map_err(|error| PlanError::unknown_size("--size", error));
        }
        let offers = sizes.offers_for(workload, &[])?;
        let mut cheapest = Sizes::cheapest_for(&offers, &workload.jobs, self.tier);
        // An answer can give each kind of job a size of its own, and names the jobs that none holds.
        if cheapest.is_none() && answers_choose {
            cheapest = Sizes::cheapest_for(&offers, &[], self.tier);
        }
        cheapest.ok_or(PlanError::NoSizeFits)
    }
}
