//! A region with teams that share dedicated VMs within their quotas, and low-priority VMs that are evicted.

use std::sync::Arc;

use tidegate_planner::Micros;
use tidegate_planner::Random;
use tidegate_planner::scenario::{
    Checkpoints, Evictions, PlannedPool, PlannedQuota, PricedSize, Scenario, Spread,
};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;

const TEAMS: u32 = 10;
/// Each VM has this many vCPU, and 8 GPUs.
const VCPU: u32 = 96;
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// GPUs of a job, on average.
const MEAN_GPUS: u64 = 6;

/// Half of the VMs are dedicated, in a pool for each team. A team owns two thirds of what its pool may have, and borrows
/// the rest. The other half are low-priority.
pub(crate) fn scenario(nodes: u32) -> Scenario {
    let size = PricedSize {
        name: "8-gpus".into(),
        family: "gpu".into(),
        capacity: Resources { vcpu: VCPU, memory_mib: 900 << 10, gpu_milli: 8000 },
        gpu_model: None,
        dedicated: Some(27_000_000),
        low_priority: Some(9_000_000),
    };
    let max = nodes / 2 / TEAMS;
    let own = |team: u32| PlannedPool {
        team: Some(team_name(team)),
        min_nodes: max / 10,
        ..PlannedPool::new(team_name(team), "8-gpus", max)
    };
    let spot = PlannedPool {
        tier: Tier::LowPriority,
        evictions: vec![Evictions::Exponential { mean: Millis(40 * HOUR) }],
        notice: Millis::seconds(30),
        boot: Spread([60, 120, 400].map(Millis::seconds).to_vec()),
        ..PlannedPool::new("spot", "8-gpus", nodes / 2)
    };
    let quota = |team: Option<u32>, tier, vcpu: u32, borrow: u32| PlannedQuota {
        region: String::new(),
        family: Some("gpu".into()),
        tier,
        team: team.map(team_name),
        vcpu: vcpu.into(),
        borrow: borrow.into(),
        lend: None,
    };
    let of_teams =
        (0..TEAMS).map(|team| quota(Some(team), Tier::Dedicated, VCPU * max * 2 / 3, VCPU * max / 3));
    let of_region = [
        quota(None, Tier::Dedicated, VCPU * max * TEAMS * 9 / 10, 0),
        quota(None, Tier::LowPriority, VCPU * nodes / 2 * 9 / 10, 0),
    ];
    Scenario {
        sizes: vec![size],
        pools: (0..TEAMS).map(own).chain([spot]).collect(),
        quotas: of_teams.chain(of_region).collect(),
        checkpoints: Some(Checkpoints {
            interval: Some(Millis(HOUR / 2)),
            cost: Millis::seconds(20),
            ..Checkpoints::default()
        }),
        resolution: Millis::seconds(10),
        ..Scenario::default()
    }
}

/// The same VMs in one pool that all teams share, without quotas.
pub(crate) fn one_pool(nodes: u32) -> Scenario {
    Scenario { pools: vec![PlannedPool::new("all", "8-gpus", nodes)], quotas: Vec::new(), ..scenario(nodes) }
}

/// The same jobs, but each with its own memory and time limit.
pub(crate) fn unlike(mut workload: Workload) -> Workload {
    let mut random = Random::stream(1, "unlike");
    for job in &mut workload.jobs {
        job.needs.memory_mib = random.between(job.needs.memory_mib / 4..=job.needs.memory_mib);
        job.requested = Some(Micros(random.between(job.runs.0..=4 * job.runs.0)));
    }
    workload
}

fn team_name(team: u32) -> String {
    format!("team-{team}")
}

/// Jobs that keep this percentage of the GPUs busy on average, and more by day than by night.
pub(crate) fn workload(jobs: usize, nodes: u32, percent: u64) -> Workload {
    let mut random = Random::stream(1, "region");
    // The mean time between two submissions, in milliseconds times `scale`, given that a job takes an hour on average.
    let pause = |scale: u64| HOUR * MEAN_GPUS * 100 * scale / (8 * u64::from(nodes) * percent);
    let mut micros = 0;
    let jobs = (0..jobs).map(|number| {
        let is_day = micros / 1000 % DAY > DAY / 2;
        micros += random.exponential(pause(1000) * if is_day { 3 } else { 6 } / 4);
        let (instances, gpus) = match random.below(100) {
            0..45 => (1, 1),
            45..60 => (1, 2),
            60..70 => (1, 4),
            70..92 => (1, 8),
            _ => (random.between(2..=8) as u32, 8),
        };
        let runs = random.exponential(HOUR).max(60_000);
        let team = random.below(TEAMS.into()) as u32;
        WorkloadJob {
            name: Arc::from(number.to_string()),
            submitted: Micros(micros),
            instances,
            needs: Resources {
                vcpu: 12 * gpus,
                memory_mib: u64::from(gpus) * (100 << 10),
                gpu_milli: 1000 * gpus,
            },
            // Users request time limits in whole hours, and usually overestimate.
            requested: Some(Micros::millis((runs * random.between(1..=4)).div_ceil(HOUR) * HOUR)),
            runs: Micros::millis(runs),
            team: Some(Arc::from(team_name(team))),
            pool: random.flip().then(|| Arc::from("spot")),
            ..WorkloadJob::default()
        }
    });
    Workload { jobs: jobs.collect(), ..Workload::default() }
}
