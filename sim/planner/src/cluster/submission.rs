//! Chooses the pool of a job, and submits the job as its user did: the core learns nothing of its true run time.

use tidegate_scheduler::command::{ClientCommand, Scheduling, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::time::Millis;

use super::ledger::pool_name;
use super::outcome::Misfit;
use super::teams::Teams;
use crate::scenario::{PlannedPool, PricedSize, Scenario};
use crate::workload::WorkloadJob;

/// The pools that jobs can go to, with what they can hold.
#[derive(Debug)]
pub(super) struct PoolChoice<'a> {
    scenario: &'a Scenario,
    pools: Vec<PoolLimit<'a>>,
    /// How long a job may take to stop.
    grace: Millis,
}

#[derive(Debug)]
struct PoolLimit<'a> {
    plan: &'a PlannedPool,
    capacity: Resources,
    /// The most VMs within the quota, if no other pool has any.
    within_quota: u64,
}

impl<'a> PoolChoice<'a> {
    pub(super) fn of(scenario: &'a Scenario) -> PoolChoice<'a> {
        let limit = |plan: &'a PlannedPool| {
            let size = scenario.size(&plan.size)?;
            let within_quota = scenario.within_quota(plan, size).unwrap_or(u64::MAX);
            Some(PoolLimit { plan, capacity: size.capacity, within_quota })
        };
        let grace = scenario.checkpoints.as_ref().filter(|checkpoints| checkpoints.on_notice);
        PoolChoice {
            scenario,
            pools: scenario.pools.iter().filter_map(limit).collect(),
            grace: grace.map_or(Millis::seconds(1), |checkpoints| checkpoints.cost),
        }
    }

    /// The number of the pool for a job.
    pub(super) fn choose_pool(&self, job: &WorkloadJob) -> Result<usize, Misfit> {
        if job.instances > agreed::MEMBERS {
            return Err(Misfit::TooManyInstances);
        }
        let mut misfit = Misfit::TooLarge;
        for number in open_pools(self.scenario, job) {
            match self.pools[number].holds(job) {
                Ok(()) => return Ok(number),
                Err(why) => misfit = misfit.max(why),
            }
        }
        Err(misfit)
    }

    pub(super) fn submission(
        &self,
        number: u32,
        job: &WorkloadJob,
        pool: usize,
        teams: &Teams<'_>,
    ) -> ClientCommand {
        let scheduling = Scheduling {
            team: job.team.as_deref().map(|team| Teams::code(teams.number(team))),
            gang: (job.instances > 1).then(Gang::default),
            expected_time: job.requested.map(|span| Millis(span.0.div_ceil(1000))),
            ..Scheduling::default()
        };
        let need = if job.whole_node { Need::WholeNode } else { Need::Part(job.needs) };
        ClientCommand::Submit(Box::new(Submit {
            pool: Some(pool_name(pool)),
            count: job.instances.max(1),
            priority: job.priority.unwrap_or(50),
            scheduling,
            grace: self.grace,
            ..Submit::new(number.to_string(), need, ContentId([0; 32]))
        }))
    }
}

impl PoolLimit<'_> {
    /// Whether the pool can hold all instances of a job at once.
    fn holds(&self, job: &WorkloadJob) -> Result<(), Misfit> {
        if !self.capacity.fits(&job.needs) {
            return Err(Misfit::TooLarge);
        }
        let each = if job.whole_node { 1 } else { self.capacity.times(&job.needs) };
        let vms = u64::from(job.instances).div_ceil(each);
        if vms > u64::from(self.plan.max_nodes) {
            Err(Misfit::TooManyAtOnce)
        } else if vms > self.within_quota {
            Err(Misfit::BeyondQuota)
        } else {
            Ok(())
        }
    }
}

/// Why each of these jobs can never start, if it cannot.
pub(crate) fn misfits(scenario: &Scenario, jobs: &[WorkloadJob]) -> Vec<Option<Misfit>> {
    let choice = PoolChoice::of(scenario);
    jobs.iter().map(|job| choice.choose_pool(job).err()).collect()
}

/// The numbers of the pools that are open to a job: the one that it names, or else those of its team, or else those without a
/// team. If some of these can hold it on its model of GPU, the others are closed.
pub(crate) fn open_pools(scenario: &Scenario, job: &WorkloadJob) -> impl Iterator<Item = usize> {
    let pools = &scenario.pools;
    let is_named = |pool: &PlannedPool| {
        job.pool.as_deref().is_some_and(|name| name == pool.name || Some(name) == pool.instead_of.as_deref())
    };
    let names_one = pools.iter().any(is_named);
    let has_pool = |team: &&str| pools.iter().any(|pool| pool.team.as_deref() == Some(*team));
    let team = job.team.as_deref().filter(has_pool);
    let is_open = move |number: &usize| {
        if names_one { is_named(&pools[*number]) } else { pools[*number].team.as_deref() == team }
    };
    let suits = move |number: usize| {
        job.gpu_model.as_ref().and_then(|_| scenario.size(&pools[number].size)?.suits(job))
    };
    let best = (0..pools.len()).filter(&is_open).filter_map(suits).max();
    (0..pools.len()).filter(is_open).filter(move |number| suits(*number) == best)
}

/// Each job that can start, with the size of its first pool.
pub fn sizes_of_jobs<'a>(
    scenario: &'a Scenario,
    jobs: &'a [WorkloadJob],
) -> impl Iterator<Item = (&'a WorkloadJob, &'a PricedSize)> {
    let choice = PoolChoice::of(scenario);
    jobs.iter().filter_map(move |job| {
        Some((job, scenario.size(&scenario.pools[choice.choose_pool(job).ok()?].size)?))
    })
}
