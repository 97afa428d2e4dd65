//! Draws elastic runs: a pool of VMs with long trainings and their short rivals for every fourth simulation, and ranges for runs
//! that were drawn for other pools. They have generators of their own, so they shift no other draw.

use super::Draw;
use super::shared_nodes::PREFIX;
use crate::workload::{ClientAction, PlannedRequest, WorkloadMix};
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::job::Elasticity;
use tidegate_scheduler::message::Assignment;
use tidegate_scheduler::resources::{Need, Resources, Tier};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

const POOL: &str = "elastic";
const VCPU: u32 = 4;
const RIVALS: u32 = 10;
/// The name of a run whose members save their checkpoints together contains this.
pub(super) const IN_STEP: &str = "-in-step";

/// Returns how often an attempt saves a checkpoint, if all members of its run do so together.
pub(in crate::workload) fn find_save_interval(assignment: &Assignment) -> Option<Micros> {
    assignment.run.contains(IN_STEP).then(|| Micros::seconds(8 + assignment.slot.run.0 % 13))
}

/// Makes a job a gang that may have up to `extra` more members.
fn add_range(job: &mut Submit, extra: u32, random: &mut Random) {
    let step = if extra > 1 && random.below(4) == 0 { 2 } else { 1 };
    let mut range = Elasticity::new(job.count + extra - extra % step);
    range.step = step;
    range.restart_time = Millis::seconds(random.scale(1..=10));
    job.settings.elasticity = Some(range);
    job.settings.starts_once = false;
    job.scheduling.gang.get_or_insert_default();
    job.scheduling.max_concurrent = None;
}

/// Makes one in three gangs elastic, and one in `odds` of the other small runs. Returns whether this job is one of them.
fn draw_range(seed: u64, job: &mut Submit, odds: u64) -> bool {
    let mut random = Random::stream(seed, &format!("range of {}", job.name));
    let Submit { count, scheduling, .. } = &job;
    let is_drawn = (1..=3).contains(count)
        && scheduling.serverless.is_none()
        && random.below(if scheduling.gang.is_some() { 3 } else { odds }) == 0;
    if is_drawn {
        add_range(job, random.between(1..=4) as u32, &mut random);
    }
    is_drawn
}

/// Makes some jobs of a pool of machines elastic. Most of those save regularly.
pub(super) fn change_lab_job(seed: u64, job: &mut Submit) {
    if draw_range(seed, job, 5) && Random::stream(seed, &format!("saves of {}", job.name)).below(6) > 0 {
        job.name.push_str(IN_STEP);
    }
}

/// Makes some runs with an owner in the ordinary pools elastic in every fourth simulation. Clients also hold, change, cancel and retry those.
pub(super) fn add_ranges(seed: u64, planned: &mut [PlannedRequest]) {
    if Random::stream(seed, "has ranges").below(4) > 0 {
        return;
    }
    for request in planned {
        if let ClientAction::Command { command: ClientCommand::Submit(job), .. } = &mut request.action
            && job.settings.owner.is_some()
        {
            draw_range(seed, job, 10);
        }
    }
}

pub(super) fn draw(seed: u64, mix: &WorkloadMix, span: Micros) -> Vec<PlannedRequest> {
    let mut random = Random::stream(seed, "elastic pool");
    if random.below(4) > 0 {
        return Vec::new();
    }
    let sizes = random.clone();
    let mut draw = Draw { random, sizes, mix, span, planned: Vec::new(), runs: Vec::new(), commands: 0 };
    let nodes = draw.pick(&[3, 4, 4, 5]);
    draw.add_elastic_pool(nodes);
    for (number, at) in [Micros::seconds(15), Micros(span.0 / 2)].into_iter().enumerate() {
        draw.add_training(number, at, nodes);
    }
    (0..RIVALS).for_each(|number| draw.add_rival(number));
    draw.planned
}

impl Draw<'_> {
    fn add_elastic_pool(&mut self, nodes: u32) {
        // In region `sim`, this pool competes with the ordinary pools for quota.
        let pool = PoolSettings::new(POOL, super::size(VCPU, 0, 0), nodes)
            .with_region(self.choose(&[POOL, POOL, "sim"]).into())
            .with_tier(self.choose(&[Tier::LowPriority, Tier::LowPriority, Tier::Dedicated]))
            .with_idle_time_before_scale_down(Millis::seconds(self.random.scale(2..=60)))
            .with_order(self.order())
            .with_policy(self.draw_policy(u64::MAX));
        self.push_command(Micros::seconds(3), ClientCommand::ApplyPool(Box::new(pool)));
        if self.random.below(3) == 0 {
            let key =
                RunQuotaKey::new(DEFAULT_WORKSPACE, QuotaUnit::Vcpus, QuotaHolder::Everyone).in_pool(POOL);
            let allowance = Allowance::capped(u64::from(VCPU * (nodes - 1)));
            self.push_setup(
                3,
                &ClientCommand::SetRunQuota(Box::new(RunQuotaChange::new(key, Some(allowance)))),
            );
        }
    }

    fn draw_elastic_pool_run(&mut self, name: String, vcpus: &[u32]) -> Submit {
        let need = match self.pick(vcpus) {
            VCPU => Need::WholeNode,
            vcpu => Need::Part(Resources { vcpu, ..Resources::default() }),
        };
        Submit {
            pool: Some(POOL.into()),
            count: self.pick(&[1, 1, 2]),
            priority: self.choose(&[25, 50, 50, 90]),
            retries: 2,
            grace: Millis::seconds(self.random.between(1..=6)),
            ..Submit::new(name, need, ContentId([0xdd; 32]))
        }
    }

    fn add_training(&mut self, number: usize, at: Micros, nodes: u32) {
        let seconds = self.random.between(200..=900);
        let saves = if self.random.below(8) > 0 { IN_STEP } else { "" };
        let name = format!("{PREFIX}{seconds}-training-{number}{saves}");
        let mut submit = self.draw_elastic_pool_run(name, &[2, VCPU, VCPU]);
        submit.scheduling.gang = Some(self.draw_gang());
        submit.scheduling.expected_time = self.random.flip().then(|| Millis::seconds(seconds));
        submit.scheduling.protected = self.random.below(4) == 0;
        let extra = self.pick(&[nodes - 2, nodes - 1, nodes]);
        let mut job = submit;
        add_range(&mut job, extra, &mut self.random);
        self.push_command(at, ClientCommand::Submit(Box::new(job)));
    }

    fn add_rival(&mut self, number: u32) {
        let (at, seconds) = (self.draw_moment(), self.random.between(5..=40));
        let mut submit =
            self.draw_elastic_pool_run(format!("{PREFIX}{seconds}-rival-{number}"), &[1, 3, VCPU, VCPU]);
        submit.scheduling.gang = (submit.count > 1 && self.random.flip()).then(|| self.draw_gang());
        submit.scheduling.expected_time = self.random.flip().then(|| Millis::seconds(seconds + 3));
        self.push_command(at, ClientCommand::Submit(Box::new(submit)));
    }
}
