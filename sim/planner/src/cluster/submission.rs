//! Chooses the pool of a job, and submits the job as its user did: the core learns nothing of its true run time.

mod offers;

use std::collections::BTreeSet;

use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, Scheduling, Submit};
use tidegate_scheduler::gpu_model::{self, GpuMatch};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::time::{Millis, WallMicros};

use super::ledger::pool_name;
use super::node_kinds::{EqualNodes, GpuWish, choose_gpus};
use super::outcome::Misfit;
use super::set_up::{build_vm_size, configure};
use super::teams::Teams;
use crate::scenario::{ElasticRange, PlannedPool, PricedSize, Scenario};
use crate::workload::{Workload, WorkloadJob};

/// The pools to which jobs can be submitted, with what each pool can hold.
#[derive(Debug)]
pub(super) struct PoolChoice<'a> {
    scenario: &'a Scenario,
    pools: Vec<PoolLimit<'a>>,
    /// The time that a job may take to stop.
    grace: Millis,
    needs_owners: bool,
    /// A cluster state with the scenario's pools, used to apply their defaults and limits to jobs. `None` if no pool
    /// has defaults or limits.
    rules: Option<State>,
}

#[derive(Debug)]
struct PoolLimit<'a> {
    plan: &'a PlannedPool,
    size: &'a PricedSize,
    /// The size as the core knows it.
    vm_size: VmSize,
    kinds: Vec<EqualNodes<'a>>,
    /// The maximum number of VMs that the quota allows if no other pool has any.
    within_quota: u64,
    /// The same for the limits of the account.
    within_spending: u64,
}

impl<'a> PoolChoice<'a> {
    pub(super) fn of(scenario: &'a Scenario) -> PoolChoice<'a> {
        let limit = |plan: &'a PlannedPool| {
            let size = scenario.size(&plan.size)?;
            let within_quota = scenario.within_quota(plan, size).unwrap_or(u64::MAX);
            let account = scenario.find_account(plan);
            Some(PoolLimit {
                plan,
                size,
                vm_size: build_vm_size(scenario, plan, size),
                kinds: EqualNodes::group(scenario, plan),
                within_quota,
                within_spending: account
                    .map_or(u64::MAX, |account| account.count_vms(plan.hourly_price(size))),
            })
        };
        let grace = scenario.checkpoints.as_ref().filter(|checkpoints| checkpoints.on_notice);
        // Ignore errors here. An invalid scenario is reported when its simulation is set up.
        let create = || configure(scenario, &Teams::of(&Workload::default(), scenario), WallMicros(0)).ok();
        PoolChoice {
            scenario,
            needs_owners: scenario.needs_owners(),
            rules: scenario.pools.iter().any(PlannedPool::has_rules).then(create).flatten(),
            pools: scenario.pools.iter().filter_map(limit).collect(),
            grace: grace.map_or(Millis::seconds(1), |checkpoints| checkpoints.cost),
        }
    }

    /// Returns the index of the first pool that is open to `job` and can hold it, or the reason why there is none. For a
    /// serverless job, that is its cheapest offer.
    pub(super) fn choose_pool(&self, job: &WorkloadJob) -> Result<usize, Misfit> {
        let job = &*self.scenario.scale_to_minimum(job);
        if job.instances > agreed::MEMBERS {
            return Err(Misfit::TooManyInstances);
        }
        if let Some(wish) = self.scenario.find_wish(job).filter(|_| self.scenario.is_serverless(job)) {
            return self.list_offers(job, wish, wish.tier()).map(|offers| offers[0]);
        }
        let mut misfit = Misfit::TooLarge;
        for number in open_pools(self.scenario, job) {
            match self.check_pool(job, number) {
                Ok(()) => return Ok(number),
                Err(why) => misfit = misfit.max(why),
            }
        }
        Err(misfit)
    }

    /// Checks that `job` could start in pool `number` if there were no other jobs.
    fn check_pool(&self, job: &WorkloadJob, number: usize) -> Result<(), Misfit> {
        let pool = &self.pools[number];
        let mut needs = job.needs;
        if let Some(state) = &self.rules
            && let Some((id, _)) = state.pools().nth(number)
        {
            let is_operator = self.scenario.operators.iter().any(|user| job.user.as_deref() == Some(user));
            let mut submit = self.build_submit(0, job, number);
            submit.settings = build_settings(job, pool.plan);
            // Operators' jobs get no owner: such a job belongs to the server's own user, which is exempt from limits
            // like an operator.
            submit.settings.owner = (!is_operator).then(|| "user".to_owned());
            state.apply_run_rules(id, &mut submit).map_err(|_| Misfit::BeyondPoolLimits)?;
            needs = submit.need.on(&job.needs);
        }
        pool.holds(job, &needs)?;
        let exceeds = |size: &PricedSize| {
            let each = if job.whole_node { &size.capacity } else { &needs };
            self.scenario.exceeds_run_quota(job, number, size, each)
        };
        if pool.list_hosts(job, &needs).all(exceeds) { Err(Misfit::BeyondRunQuota) } else { Ok(()) }
    }

    pub(super) fn submission(
        &self,
        number: u32,
        job: &WorkloadJob,
        pool: usize,
        teams: &Teams<'_>,
    ) -> ClientCommand {
        let job = &*self.scenario.scale_to_minimum(job);
        let mut submit = self.build_submit(number, job, pool);
        submit.scheduling.team = job.team.as_deref().map(|team| Teams::code(teams.number(team)));
        let pool = &self.pools[pool];
        if self.needs_owners || pool.plan.has_machines() || job.range.is_some() {
            let (mut settings, wish) = (build_settings(job, pool.plan), pool.choose_gpus(job));
            settings.owner = Some(teams.encode_user(job.user.as_deref()));
            settings.require.extend(wish.model.map(|model| (GPU_LABEL.to_owned(), model.to_owned())));
            settings.gpus.min_memory_mib = wish.memory_mib;
            settings.crosses_bookings = self.scenario.crosses_bookings;
            submit.settings = settings;
        }

        let wish = self.scenario.find_wish(job);
        if self.scenario.resumes || wish.is_some_and(|wish| wish.resumes) {
            submit.settings.resumes = Some(true);
        }
        if let Some(wish) = wish {
            if let Some((expected, deadline)) = wish.find_deadline(job) {
                (submit.scheduling.expected_time, submit.scheduling.deadline) =
                    (Some(expected), Some(deadline));
            }
            submit.scheduling.dedicated_after = wish.dedicated_after;
            submit.settings.dedicated_after_time = wish.dedicated_after_time;
            if self.scenario.is_serverless(job) {
                self.add_offers(&mut submit, job, wish);
            }
        }
        ClientCommand::Submit(Box::new(submit))
    }

    fn build_submit(&self, number: u32, job: &WorkloadJob, pool: usize) -> Submit {
        let scheduling = Scheduling::default()
            .with_gang((job.instances > 1 || job.range.is_some()).then(Gang::default))
            .with_expected_time(find_requested_time(job))
            .with_protected(job.is_protected);
        let need = if job.whole_node { Need::WholeNode } else { Need::Part(job.needs) };
        Submit {
            pool: Some(pool_name(pool)),
            count: job.instances.max(1),
            priority: job.priority.unwrap_or(50),
            scheduling,
            grace: self.grace,
            ..Submit::new(number.to_string(), need, ContentId([0; 32]))
        }
    }
}

fn find_requested_time(job: &WorkloadJob) -> Option<Millis> {
    job.requested.map(|span| Millis(span.0.div_ceil(1000)))
}

/// Builds the settings that determine which of `pool`'s defaults and limits apply to `job`.
fn build_settings(job: &WorkloadJob, pool: &PlannedPool) -> JobSettings {
    let mut settings = JobSettings::default();
    settings.class = pool.find_class(job).map(str::to_owned);
    settings.stated.time_limit = find_requested_time(job);
    settings.stated.priority = job.priority.is_some();
    settings.elasticity = job.range.map(ElasticRange::to_elasticity);
    settings
}

impl<'a> PoolLimit<'a> {
    /// Chooses the GPU requirements of `job` in this pool. A pool of identical VMs offers no choice, so any GPU is
    /// accepted there.
    fn choose_gpus<'b>(&'b self, job: &'b WorkloadJob) -> GpuWish<'b> {
        if self.plan.has_machines() { choose_gpus(&self.kinds, job) } else { GpuWish::default() }
    }

    /// Returns the sizes of the nodes that can hold one instance of `job`, if an instance requires `needs`.
    fn list_hosts<'b>(
        &'b self,
        job: &'b WorkloadJob,
        needs: &'b Resources,
    ) -> impl Iterator<Item = &'a PricedSize> + use<'a, 'b> {
        let wish = self.choose_gpus(job);
        self.kinds.iter().filter(move |kind| kind.count_instances(job, needs, wish) > 0).map(|kind| kind.size)
    }

    /// Checks that the pool can hold all instances of `job` at once, if each instance requires `needs`.
    fn holds(&self, job: &WorkloadJob, needs: &Resources) -> Result<(), Misfit> {
        let (wish, instances) = (self.choose_gpus(job), u64::from(job.instances));
        let (mut max_on_one, mut on_all) = (0, 0_u64);
        for kind in &self.kinds {
            let each = kind.count_instances(job, needs, wish);
            max_on_one = max_on_one.max(each);
            on_all = on_all.saturating_add(each.saturating_mul(kind.count));
        }
        if max_on_one == 0 {
            Err(Misfit::TooLarge)
        } else if on_all < instances {
            Err(Misfit::TooManyAtOnce)
        } else if instances.div_ceil(max_on_one) > self.within_quota {
            Err(Misfit::BeyondQuota)
        } else if instances.div_ceil(max_on_one) > self.within_spending {
            Err(Misfit::BeyondSpending)
        } else {
            Ok(())
        }
    }
}

/// Returns, for each of `jobs`, the reason why it can never start, or `None` if it can start.
pub fn misfits(scenario: &Scenario, jobs: &[WorkloadJob]) -> Vec<Option<Misfit>> {
    let choice = PoolChoice::of(scenario);
    jobs.iter().map(|job| choice.choose_pool(job).err()).collect()
}

/// Returns the indices of the pools to which `jobs` are first submitted.
pub(crate) fn list_first_pools(scenario: &Scenario, jobs: &[WorkloadJob]) -> BTreeSet<usize> {
    let choice = PoolChoice::of(scenario);
    jobs.iter().filter_map(|job| choice.choose_pool(job).ok()).collect()
}

/// Returns the indices of the pools and offers that any of `jobs` may be submitted to.
pub fn list_usable_pools(scenario: &Scenario, jobs: &[WorkloadJob]) -> BTreeSet<usize> {
    let choice = PoolChoice::of(scenario);
    let mut usable = BTreeSet::new();
    let mut shapes = BTreeSet::new();
    for job in jobs {
        let shape = (job.needs, job.instances, job.whole_node, &job.gpu_model, &job.team, &job.pool);
        if job.rental.is_none() && !shapes.insert(shape) {
            continue;
        }
        usable.extend(choice.choose_pool(job));
        if let Some(wish) = scenario.find_wish(job).filter(|_| scenario.is_serverless(job)) {
            for tier in [wish.tier(), Tier::Dedicated] {
                usable.extend(choice.list_offers(job, wish, tier).unwrap_or_default());
            }
        }
    }
    usable
}

/// Returns the indices of the pools that are open to `job`: the pool that the job names, or else the pools of its team,
/// or else the pools without a team. If some of these can hold the job on its GPU model, the others are left out.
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
        job.gpu_model.as_ref()?;
        scenario.list_sizes(&pools[number]).into_iter().filter_map(|(size, _)| size.suits(job)).max()
    };
    let best = (0..pools.len()).filter(&is_open).filter_map(suits).max();
    (0..pools.len()).filter(is_open).filter(move |number| suits(*number) == best)
}

/// Returns an entry for each job that gets a different GPU model than it originally had: the original model, and a size
/// that the job gets instead.
pub fn list_replaced_gpus<'a>(
    scenario: &'a Scenario,
    jobs: &'a [WorkloadJob],
) -> Vec<(&'a str, &'a PricedSize)> {
    let choice = PoolChoice::of(scenario);
    let find_replacement = |job: &'a WorkloadJob| {
        let had = job.gpu_model.as_deref()?;
        let pool = &choice.pools[choice.choose_pool(job).ok()?];
        if job.accepts_any_gpu && scenario.pools.iter().all(PlannedPool::has_machines) {
            return None;
        }
        let size = pool.list_hosts(job, &job.needs).next()?;
        let is_kept = pool.choose_gpus(job).model == Some(had)
            || size.matches(Some(had)) == GpuMatch::Same
            || size.gpu_model.as_ref().is_some_and(|model| gpu_model::matches(model, 0, had));
        (!is_kept).then_some((had, size))
    };
    jobs.iter().filter_map(find_replacement).collect()
}

/// Returns each job that can start, with the VM size of the pool to which it is first submitted.
pub fn sizes_of_jobs<'a>(
    scenario: &'a Scenario,
    jobs: &'a [WorkloadJob],
) -> impl Iterator<Item = (&'a WorkloadJob, &'a PricedSize)> {
    let choice = PoolChoice::of(scenario);
    jobs.iter().filter_map(move |job| {
        Some((job, scenario.size(&scenario.pools[choice.choose_pool(job).ok()?].size)?))
    })
}
