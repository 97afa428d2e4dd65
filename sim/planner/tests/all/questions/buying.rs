//! What to buy: the search finds what trying everything finds, within its budget of simulations.

mod soak;

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_planner::cluster::{ClusterOutcome, simulate};
use tidegate_planner::question::{Answer, Inquiry, OfferedSize, answer};
use tidegate_planner::scenario::{
    Commitment, CommitmentKind, Evictions, PlannedPool, PricedSize, Scenario, Seeds, Spread,
};
use tidegate_planner::study::{Jobs, StudyWorkload};
use tidegate_planner::workload::generate::{JobSize, RunTimes};
use tidegate_planner::workload::{Generator, Workload, WorkloadJob};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

use super::judge::keeps;
use super::{MINUTE, inquiry, trace};

/// Sizes by name, vCPU, GPUs and cents an hour, the cheapest first.
const SIZES: [(&str, u32, u32, u64); 6] = [
    ("c2", 2, 0, 11),
    ("c4", 4, 0, 17),
    ("c8", 8, 0, 36),
    ("g1", 4, 1, 90),
    ("c32", 32, 0, 130),
    ("g8", 40, 8, 2200),
];

fn needs(vcpu: u32, gpus: u32) -> Resources {
    Resources { vcpu, memory_mib: 0, gpu_milli: gpus * 1000 }
}

fn offers() -> Vec<OfferedSize> {
    let offer = |(name, vcpu, gpus, cents): (&str, u32, u32, u64)| {
        let family = name[..1].to_owned();
        let name = name.to_owned();
        let capacity = needs(vcpu, gpus);
        OfferedSize::new(PricedSize {
            name,
            family,
            capacity,
            gpu_model: None,
            dedicated: Some(cents * 10_000),
            low_priority: None,
        })
    };
    SIZES.map(offer).to_vec()
}

/// Jobs of about an hour that come `apart` seconds apart on average. `kind` gives the needs of a job from its number.
fn workload(seed: u64, count: usize, apart: u64, kind: impl Fn(usize) -> Resources) -> Workload {
    let mut random = Random::new(seed);
    let mut now = 0;
    let job = |number| {
        now += random.exponential(apart * 1000);
        WorkloadJob {
            name: Arc::from(format!("job-{number}")),
            submitted: Micros::millis(now),
            instances: 1,
            needs: kind(number),
            runs: Micros::millis(random.exponential(60 * MINUTE).max(1)),
            ..WorkloadJob::default()
        }
    };
    Workload { jobs: (0..count).map(job).collect(), ..Workload::default() }
}

/// Pools that leave nothing to chance.
fn scenario(pools: Vec<PlannedPool>) -> Scenario {
    Scenario { sizes: offers().into_iter().map(|offer| offer.size).collect(), pools, ..Scenario::default() }
}

fn buy(question: &str, today: &Scenario, jobs: &Jobs, offers: &[OfferedSize]) -> Answer {
    let inquiry =
        Inquiry { offers, is_new: true, is_size_open: true, has_today: false, ..inquiry(today, jobs) };
    let answer = answer(&question.parse().expect("a question"), &inquiry).expect("an answer");
    println!("{}{answer}", answer.headline());
    answer
}

fn largest() -> Scenario {
    scenario(vec![PlannedPool::new("main", "g8", 1)])
}

fn run(workload: &Workload, scenario: &Scenario, seed: u64) -> ClusterOutcome {
    simulate(workload, scenario, seed, &|_| ControlFlow::Continue(())).expect("the scenario is valid")
}

/// Whether nine of ten of these jobs start within an hour.
fn start_soon(outcome: &ClusterOutcome, jobs: &[usize]) -> bool {
    let soon = jobs.iter().filter(|job| outcome.jobs[**job].waits.total() < Millis(60 * MINUTE)).count();
    soon * 10 >= jobs.len() * 9
}

fn cost(outcome: &ClusterOutcome) -> u64 {
    outcome.cost().expect("prices are known").total()
}

/// The least cost of all sets of sizes with all numbers of nodes. Pools share nothing, so each has its own best number.
fn cheapest_of_all(workload: &Workload) -> u64 {
    // Each bit of a set stands for one of `SIZES`.
    let of_set = |set: u32| {
        let sizes: Vec<_> =
            SIZES.iter().enumerate().filter(|(at, _)| set >> at & 1 == 1).map(|(_, size)| size).collect();
        let mut jobs = vec![Vec::new(); sizes.len()];
        for (number, job) in workload.jobs.iter().enumerate() {
            jobs[sizes.iter().position(|size| needs(size.1, size.2).fits(&job.needs))?].push(number);
        }
        if jobs.iter().any(Vec::is_empty) {
            return None;
        }
        let with =
            |nodes| scenario(sizes.iter().map(|size| PlannedPool::new(size.0, size.0, nodes)).collect());
        let outcomes: Vec<ClusterOutcome> = (1..=8).map(|nodes| run(workload, &with(nodes), 1)).collect();
        let min = |pool: usize| {
            let kept = outcomes.iter().filter(|outcome| start_soon(outcome, &jobs[pool]));
            kept.map(|outcome| outcome.pools[pool].cost.expect("a price").total()).min()
        };
        (0..sizes.len()).map(min).sum::<Option<u64>>()
    };
    (1..1 << SIZES.len()).filter_map(of_set).min().expect("some sizes hold all jobs")
}

#[test]
fn the_size_search_matches_an_exhaustive_search() {
    type NeedsOf = fn(usize) -> Resources;
    let kinds: [(&str, NeedsOf); 4] = [
        ("alike", |_| needs(2, 0)),
        ("one with eight GPUs", |job| if job == 40 { needs(8, 8) } else { needs(4, 0) }),
        ("one with many processors", |job| if job == 40 { needs(32, 0) } else { needs(2, 0) }),
        ("of three kinds", |job| [needs(1, 0), needs(4, 0), needs(2, 1)][job % 3]),
    ];
    for (seed, (name, kind)) in (1..).zip(kinds) {
        let workload = workload(seed, 80, 1200, kind);
        let best = buy("what should we buy", &largest(), &trace(&workload), &offers()).best.expect("a plan");
        let found = cost(&run(&workload, &best.scenario, 1));
        let min = cheapest_of_all(&workload);
        // Allow a small margin, because an extra node can happen to save a boot.
        assert!(found <= min + min / 200, "{name}: {} costs {found}, and the cheapest {min}", best.what);
    }
}

#[test]
fn one_large_job_gets_its_own_pool_and_config_files() {
    let workload = workload(7, 120, 900, |job| if job == 60 { needs(8, 8) } else { needs(4, 0) });
    let answer = buy("p90 wait < 1h", &largest(), &trace(&workload), &offers());
    let best = answer.best.as_ref().expect("a plan");
    let [cpu, gpu] = best.scenario.pools.as_slice() else { panic!("two pools: {}", best.what) };
    assert_eq!((&*cpu.size, &*gpu.size, gpu.max_nodes), ("c4", "g8", 1));
    let begin = format!("{} x c4 + 1 x g8, ask for {} vCPU, $", cpu.max_nodes, cpu.max_nodes * 4 + 40);
    assert!(
        answer.sentence.starts_with(&begin)
            && answer.sentence.contains("a month; nine of ten runs start within")
    );
    let files: Vec<&str> = best.files.iter().map(|file| &*file.name).collect();
    assert_eq!(
        files,
        [
            "quota-local-c-dedicated.yml",
            "quota-local-g-dedicated.yml",
            "pool-main-cpu.yml",
            "pool-main-gpu.yml"
        ]
    );
    let at = answer.curve.iter().position(|point| point.is_answer).expect("the answer is on its curve");
    assert!(answer.curve[at - 1].wait_seconds > 3600.0 && answer.curve[at + 1].wait_seconds < 3600.0);
    assert!(answer.owning.iter().all(|owning| owning.owning_pays_from.is_none()), "no price is invented");
    assert!(answer.to_string().contains("No such price is known; `--prices FILE`"));
}

#[test]
fn the_number_of_owned_nodes_matches_an_exhaustive_search() {
    let workload = workload(3, 150, 900, |_| needs(4, 0));
    let offers = [OfferedSize { owned: Some(70_000), reserved: Some(119_000), ..offers().swap_remove(1) }];
    let answer = buy("what should we buy", &largest(), &trace(&workload), &offers);
    let mixed = |(owned, rented): (u32, u32)| {
        let commitment = Some(Commitment { kind: CommitmentKind::Owned, hourly: Some(70_000) });
        let mut own = PlannedPool { min_nodes: owned, commitment, ..PlannedPool::new("own", "c4", owned) };
        own.policy.fallbacks.extend((rented > 0).then(|| "rented".to_owned()));
        let pools = [own, PlannedPool::new("rented", "c4", rented)];
        run(&workload, &scenario(pools.into_iter().filter(|pool| pool.max_nodes > 0).collect()), 1)
    };
    let all: Vec<usize> = (0..150).collect();
    let outcomes = (0..8).flat_map(|owned| (0..8).map(move |rented| (owned, rented))).skip(1).map(mixed);
    let min = outcomes.filter(|outcome| start_soon(outcome, &all)).map(|outcome| cost(&outcome)).min();
    let best = answer.best.as_ref().expect("a plan");
    assert!(best.nodes.contains("c4 owned"), "{}", best.nodes);
    assert_eq!(Some(cost(&run(&workload, &best.scenario, 1))), min);
    let text = answer.owning[0].to_string();
    assert!(
        text.contains("Reserving a c4 pays from a use of 70 %")
            && text.contains("Owning a c4 pays from a use of 41 %")
    );
}

#[test]
fn extra_nodes_are_recommended_if_they_lower_the_cost() {
    let mut workload = workload(9, 60, 1800, |_| needs(4, 0));
    workload.jobs.iter_mut().step_by(4).for_each(|job| job.instances = 8);
    let answer = buy("what should we buy, p90 wait < 1d", &largest(), &trace(&workload), &offers()[1..2]);
    let with = |nodes| cost(&run(&workload, &scenario(vec![PlannedPool::new("main", "c4", nodes)]), 1));
    let min = (8..=40).map(with).min().expect("costs");
    let found = cost(&run(&workload, &answer.best.expect("a plan").scenario, 1));
    assert!(found <= min + min / 50 && with(8) > found, "{found}, {min}, {}", with(8));
}

#[test]
fn a_recommendation_for_generated_jobs_holds_for_other_seeds() {
    let generator = Generator {
        length: Micros::seconds(86_400),
        begins: None,
        hourly: vec![4.0],
        runs: RunTimes::Exponential(Micros::seconds(3600)),
        overestimate: 1,
        sizes: vec![(1, JobSize { instances: 1, needs: needs(4, 0) })],
        teams: Vec::new(),
        users: Vec::new(),
    };
    let jobs = Jobs { source: StudyWorkload::Drawn(Arc::new(generator)), load: 100 };
    let today = Scenario { seeds: Seeds { first: 1, count: 2 }, ..largest() };
    let answer = buy("p90 wait < 30min", &today, &jobs, &offers()[1..2]);
    let best = answer.best.expect("a plan");
    let is_kept = |seed: &u64| {
        let workload = jobs.for_seed(*seed).expect("jobs can be drawn");
        keeps(&answer.targets, &workload, &run(&workload, &best.scenario, *seed))
    };
    let kept = (1001..1041).filter(is_kept).count();
    assert!(best.figures.met == 62 && best.figures.seeds == 62, "{}", answer.sentence);
    assert!(kept >= 38, "{kept} of 40 other draws keep it");
}

#[test]
fn the_summary_promises_no_more_than_the_target() {
    let mut today = largest();
    today.pools[0].boot = Spread(vec![Millis::seconds(130)]);
    let jobs = trace(&workload(1, 5, 86_400, |_| needs(4, 0)));
    let answer = buy("p90 wait < 150s", &today, &jobs, &offers()[1..2]);
    assert!(answer.sentence.ends_with("start within 2min30s."), "{}", answer.sentence);
}

#[test]
fn low_priority_nodes_are_not_recommended_if_runs_never_finish_on_them() {
    let mut workload = workload(2, 3, 3600, |_| needs(4, 0));
    workload.jobs.iter_mut().for_each(|job| job.runs = Micros::seconds(20 * 86_400));
    let evictions = vec![Evictions::Exponential { mean: Millis(1440 * MINUTE) }];
    let pool = PlannedPool { tier: Tier::LowPriority, evictions, ..PlannedPool::new("spot", "c4", 3) };
    let mut today = Scenario { seeds: Seeds { first: 1, count: 1 }, ..scenario(vec![pool]) };
    today.sizes[1].low_priority = Some(1);
    let jobs = trace(&workload);
    let offers = [OfferedSize::new(today.sizes[1].clone())];
    let bought = buy("what should we buy", &today, &jobs, &offers);
    assert_eq!(bought.best.expect("a plan").nodes, "3 x c4");
    let question = "p90 wait < 1h".parse().expect("a question");
    let queried = answer(&question, &inquiry(&today, &jobs)).expect("an answer");
    assert!(
        queried.sentence.contains("late or more") && queried.sentence.ends_with("had not ended: 3."),
        "{}",
        queried.sentence
    );
    assert!(queried.others.iter().any(|other| other.nodes == "3 x c4"), "{queried}");
}
