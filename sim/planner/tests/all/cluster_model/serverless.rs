//! Serverless jobs: the offers that they get, their limits, and their moves to cheaper VMs.

use tidegate_planner::cluster::{ClusterOutcome, Fate, Misfit};
use tidegate_planner::scenario::{
    Checkpoints, Evictions, PlannedAccount, PlannedDeadline, PlannedPool, PlannedQuota, PlannedZone,
    PricedSize, RentalWish, Scenario, TraceStep,
};
use tidegate_planner::summary::{Figure, Group, summarize_cluster};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Random;

use super::{HOUR, MINUTE, job, pool, simulated, size, spans, workload};

const BOOT: u64 = 3 * MINUTE;
const IDLE: u64 = 2 * MINUTE;
const SAVES: u64 = 30 * MINUTE;
const DOLLAR: u64 = 1_000_000;

fn priced(vcpu: u32, gpus: u32, cents: u64) -> PricedSize {
    let price = cents * DOLLAR / 100;
    let name = format!("c{vcpu}g{gpus}");
    PricedSize {
        family: "all".into(),
        dedicated: Some(price),
        low_priority: Some(price / 4),
        ..size(&name, vcpu, gpus)
    }
}

fn list_sizes() -> Vec<PricedSize> {
    vec![priced(2, 0, 10), priced(4, 0, 19), priced(16, 0, 70), priced(8, 1, 300), priced(64, 8, 2200)]
}

fn offering(sizes: &[PricedSize]) -> Scenario {
    let account = PlannedAccount {
        region: String::new(),
        max_vms: 1000,
        max_hourly_cost: None,
        max_monthly_cost: None,
    };
    let mut scenario =
        Scenario { serverless: Some(RentalWish::default()), accounts: vec![account], ..Scenario::default() };
    scenario.add_offers(&pool(1000, BOOT), sizes);
    scenario
}

fn saving(scenario: Scenario) -> Scenario {
    let checkpoints =
        Checkpoints { interval: Some(Millis(SAVES)), restore: Millis(MINUTE), ..Checkpoints::default() };
    Scenario { checkpoints: Some(checkpoints), resumes: true, ..scenario }
}

/// Returns a recording in which there are no VMs from `from` until `until`.
fn outage(from: u64, until: u64) -> Evictions {
    let steps = [(0, 100), (from, 0), (until, 100)]
        .map(|(from, available)| TraceStep { from: Millis(from), available });
    let steps = steps[usize::from(from == 0)..].to_vec();
    Evictions::Trace { steps, length: Millis(1000 * HOUR), times: 1, begins: Some(Millis(0)) }
}

/// Offers one size at $1 as a low-priority VM with `evictions`, and at $4 as a dedicated one.
fn on_spot(wish: RentalWish, evictions: Evictions) -> Scenario {
    let sizes = [priced(1, 0, 400)];
    let mut scenario = saving(offering(&sizes));
    scenario.add_offers(
        &PlannedPool { tier: Tier::LowPriority, evictions: vec![evictions], ..pool(1000, BOOT) },
        &sizes,
    );
    Scenario { serverless: Some(RentalWish { is_low_priority: true, ..wish }), ..scenario }
}

fn sized(submitted: u64, (vcpu, gpus): (u32, u32), runs: u64) -> WorkloadJob {
    let needs = Resources { vcpu, memory_mib: 0, gpu_milli: 1000 * gpus };
    WorkloadJob { needs, requested: None, ..job(submitted, 1, runs) }
}

fn draw_jobs(seed: u64, pause: u64) -> Workload {
    let mut random = Random::new(seed);
    let shapes = [(1, 0), (2, 0), (3, 0), (9, 0), (2, 1), (8, 1), (9, 1), (8, 4)];
    let draw = |number| {
        let shape = shapes[random.below(shapes.len() as u64) as usize];
        sized(number * pause, shape, MINUTE + random.below(20 * HOUR))
    };
    workload((0..30).map(draw))
}

fn bill(outcome: &ClusterOutcome) -> u64 {
    outcome.cost().expect("all prices are known").total()
}

/// Returns the bill if each job has the cheapest VM that fits it to itself.
fn price_alone(jobs: &Workload) -> u64 {
    let price = |job: &WorkloadJob| {
        let fitting = list_sizes().into_iter().filter(|size| size.capacity.fits(&job.needs));
        fitting.filter_map(|size| size.dedicated).min().expect("a size fits")
            * (BOOT + job.runs.0 / 1000 + IDLE)
    };
    jobs.jobs.iter().map(price).sum::<u64>() / HOUR
}

fn count_hours(outcome: &ClusterOutcome, tier: Tier) -> f64 {
    let pools = outcome
        .pools
        .iter()
        .filter(|pool| pool.name.ends_with("-low-priority") == (tier == Tier::LowPriority));
    pools.map(|pool| pool.vm_time.total()).sum::<u64>() as f64 / HOUR as f64
}

#[test]
fn a_job_that_is_alone_pays_for_the_cheapest_size_that_fits() {
    for seed in 1..=3 {
        let jobs = draw_jobs(seed, 24 * HOUR);
        let paid = bill(&simulated(&jobs, &offering(&list_sizes()), seed));
        assert!(
            paid.abs_diff(price_alone(&jobs)) < 100,
            "seed {seed}: {paid} instead of {}",
            price_alone(&jobs)
        );
    }
}

#[test]
fn jobs_that_share_vms_pay_less_than_alone_and_move_only_at_saves() {
    for seed in 1..=3 {
        let jobs = draw_jobs(seed, 20 * MINUTE);
        let outcome = simulated(&jobs, &saving(offering(&list_sizes())), seed);
        assert!(
            bill(&outcome) < price_alone(&jobs),
            "seed {seed}: {} of {}",
            bill(&outcome),
            price_alone(&jobs)
        );
        assert!(outcome.jobs.iter().any(|job| job.moves > 0), "seed {seed}");
        for (job, simulated) in jobs.jobs.iter().zip(&outcome.jobs) {
            // Runs that save at the same moment leave one after the other.
            assert_eq!(simulated.fate, Fate::Completed, "seed {seed}");
            assert!(simulated.lost.0 <= u64::from(simulated.moves) * MINUTE, "seed {seed}: {simulated:?}");
            assert!(
                u64::from(simulated.moves) <= job.runs.0.div_ceil(1000 * SAVES),
                "seed {seed}: {simulated:?}"
            );
        }
    }
}

#[test]
fn a_job_without_gpus_never_rents_a_vm_with_some() {
    let jobs = workload([sized(0, (32, 0), HOUR)]);
    assert_eq!(simulated(&jobs, &offering(&list_sizes()), 1).jobs[0].fate, Fate::NeverFits(Misfit::TooLarge));
}

#[test]
fn a_job_without_gpus_uses_the_spare_cpus_of_a_gpu_vm_only_while_its_gpu_is_in_use() {
    let jobs = workload([sized(0, (2, 1), 10 * HOUR), sized(0, (4, 0), 30 * HOUR)]);
    let outcome = simulated(&jobs, &saving(offering(&list_sizes())), 1);
    let hours = |name: &str| {
        outcome.pools.iter().find(|pool| pool.name == name).map(|pool| pool.vm_time.total() / HOUR)
    };

    // It moves in once the other job has run for an hour, and out when that job ends.
    assert_eq!((hours("serverless-c8g1"), hours("serverless-c4g0")), (Some(10), Some(1 + 20)));
    assert_eq!((outcome.jobs[1].moves, outcome.jobs[1].lost), (2, Millis(0)));
}

#[test]
fn half_empty_vms_of_a_named_pool_are_merged_only_if_jobs_say_that_they_resume() {
    // Each VM gets a short and a long job.
    let jobs = workload(
        [(0, HOUR), (0, 20 * HOUR), (10 * MINUTE, HOUR), (10 * MINUTE, 20 * HOUR)]
            .map(|(at, runs)| sized(at, (1, 0), runs)),
    );
    let merging = saving(super::scenario(2, pool(10, BOOT)));
    let [merged, apart] =
        [true, false].map(|resumes| simulated(&jobs, &Scenario { resumes, ..merging.clone() }, 1));

    let moves = |outcome: &ClusterOutcome| outcome.jobs.iter().map(|job| job.moves).sum::<u32>();
    assert_eq!((moves(&merged), moves(&apart)), (1, 0));
    assert_eq!(bill(&apart) / DOLLAR, 40);
    assert!((21..=22).contains(&(bill(&merged) / DOLLAR)), "{}", bill(&merged));
}

#[test]
fn a_spot_job_waits_out_an_outage_unless_it_allows_dedicated_vms() {
    let jobs = workload([sized(0, (1, 0), 10 * HOUR)]);
    let outcome = simulated(&jobs, &on_spot(RentalWish::default(), outage(2 * HOUR, 5 * HOUR)), 1);
    assert_eq!((outcome.jobs[0].fate, count_hours(&outcome, Tier::Dedicated)), (Fate::Completed, 0.0));
    assert!(spans(&jobs, &outcome)[0].1 > 13 * HOUR);
}

#[test]
fn a_job_on_a_dedicated_vm_returns_to_spot_at_its_first_save_after_the_outage() {
    let jobs = workload([sized(0, (1, 0), 10 * HOUR)]);
    let wish = RentalWish { dedicated_after_time: Some(Millis(10 * MINUTE)), ..RentalWish::default() };
    let outcome = simulated(&jobs, &on_spot(wish, outage(2 * HOUR, 5 * HOUR)), 1);

    let hours = count_hours(&outcome, Tier::Dedicated);
    assert!((2.8..3.5).contains(&hours), "{hours}");
    let job = &outcome.jobs[0];
    assert_eq!((job.fate, job.stops, job.moves), (Fate::Completed, 2, 1));
    assert!(job.lost < Millis(SAVES), "only the eviction loses work: {job:?}");
}

#[test]
fn a_deadline_is_met_on_dedicated_vms_if_spot_is_out_of_stock() {
    let jobs = workload([sized(0, (1, 0), 10 * HOUR)]);
    let count_missed = |scenario: &Scenario| {
        let figures = summarize_cluster(&jobs, scenario, &simulated(&jobs, scenario, 1));
        figures[&Group::All][&Figure::MissedDeadlines].value
    };
    let wish = RentalWish { deadline: Some(PlannedDeadline::Percent(150)), ..RentalWish::default() };
    let mut scenario = on_spot(wish, outage(0, 100 * HOUR));
    assert_eq!(count_missed(&scenario), 0.0);

    scenario.pools.retain(|pool| pool.tier == Tier::LowPriority);
    assert_eq!(count_missed(&scenario), 1.0);
}

#[test]
fn an_evicted_job_continues_in_another_zone() {
    let zone = |name: &str, evictions| PlannedZone { name: name.into(), stock_outs: None, evictions };
    let zones = vec![zone("a", vec![outage(2 * HOUR, 50 * HOUR)]), zone("b", Vec::new())];
    let scenario =
        saving(super::scenario(1, PlannedPool { tier: Tier::LowPriority, zones, ..pool(1, BOOT) }));
    let jobs = workload([sized(0, (1, 0), 10 * HOUR)]);
    let outcome = simulated(&jobs, &scenario, 1);
    assert_eq!((outcome.pools[0].evictions, outcome.pools[0].refused), (1, 0));
    assert!(spans(&jobs, &outcome)[0].1 < 11 * HOUR);
}

#[test]
fn the_limits_of_an_account_bound_its_vms() {
    let jobs = workload(vec![sized(0, (1, 0), HOUR); 12]);
    let count_vms = |change: fn(&mut PlannedAccount)| {
        let mut scenario = offering(&[priced(1, 0, 100)]);
        change(&mut scenario.accounts[0]);
        let outcome = simulated(&jobs, &scenario, 1);
        (outcome.pools[0].max_vms, outcome.jobs[11].fate)
    };
    assert_eq!(count_vms(|_| {}), (12, Fate::Completed));
    assert_eq!(count_vms(|account| account.max_vms = 5), (5, Fate::Completed));
    assert_eq!(count_vms(|account| account.max_hourly_cost = Some(3 * DOLLAR + 1)), (3, Fate::Completed));
    assert_eq!(
        count_vms(|account| account.max_hourly_cost = Some(DOLLAR / 2)),
        (0, Fate::NeverFits(Misfit::BeyondSpending))
    );
}

#[test]
fn jobs_beyond_the_monthly_limit_wait_for_the_next_month() {
    let mut scenario = saving(offering(&[priced(1, 0, 100)]));
    scenario.accounts[0].max_monthly_cost = Some(15 * DOLLAR);
    let jobs = workload([0, 12 * HOUR, 24 * HOUR].map(|at| sized(at, (1, 0), 8 * HOUR)));
    let outcome = simulated(&jobs, &scenario, 1);

    // The workload begins on the first of January.
    let [first, .., last] = spans(&jobs, &outcome)[..] else { panic!("three jobs") };
    assert_eq!((first.0, last.0), (BOOT, 30 * 24 * HOUR + BOOT));
}

#[test]
fn the_quota_of_a_team_limits_only_its_own_serverless_jobs() {
    let mut scenario = offering(&[priced(1, 0, 100)]);
    let team = Some("nlp".to_owned());
    scenario.quotas.push(PlannedQuota {
        region: String::new(),
        family: None,
        tier: Tier::Dedicated,
        team,
        vcpu: 1,
        borrow: 0,
        lend: None,
    });
    let of_team = |team: &str| WorkloadJob { team: Some(team.into()), ..sized(0, (1, 0), HOUR) };
    let jobs = workload(["nlp", "nlp", "vision", "vision"].map(of_team));
    let starts =
        Vec::from_iter(spans(&jobs, &simulated(&jobs, &scenario, 1)).into_iter().map(|(start, _)| start));
    assert_eq!(starts, [BOOT, BOOT + HOUR, BOOT, BOOT]);
}
