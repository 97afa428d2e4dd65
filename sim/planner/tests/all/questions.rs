//! Questions to the capacity planner: the commands of an answer do what it promises, and a question without an answer says
//! why.

mod buying;
mod changes;
mod judge;
mod lab;
mod no_answer;
mod promises;
mod typed_commands;

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_planner::question::{Answer, Inquiry, QuestionFailure, SearchProgress, answer};
use tidegate_planner::scenario::{PlannedPool, PlannedQuota, PricedSize, Scenario, Seeds};
use tidegate_planner::study::{Jobs, StudyWorkload};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

const MINUTE: u64 = 60_000;

/// Two and a half days of jobs that keep five nodes of 8 vCPU busy on average. Each third one is of team vision.
fn jobs() -> Workload {
    let mut random = Random::new(4);
    let mut now = 0;
    let jobs = (0..300).map(|number| {
        now += random.exponential(12 * MINUTE);
        let runs = random.exponential(60 * MINUTE).max(1);
        WorkloadJob {
            name: Arc::from(format!("job-{number}")),
            submitted: Micros::millis(now),
            instances: 1,
            needs: Resources { vcpu: 8, memory_mib: 0, gpu_milli: 0 },
            requested: Some(Micros::millis(2 * runs)),
            runs: Micros::millis(runs),
            team: Some(Arc::from(if number % 3 == 0 { "vision" } else { "speech" })),
            ..WorkloadJob::default()
        }
    });
    Workload { jobs: jobs.collect(), ..Workload::default() }
}

/// Six nodes that are always there, and no more quota.
fn cluster() -> Scenario {
    let size = PricedSize {
        name: "Standard_D8s_v3".into(),
        family: "standardDSv3Family".into(),
        capacity: Resources { vcpu: 8, memory_mib: 32_768, gpu_milli: 0 },
        gpu_model: None,
        dedicated: Some(384_000),
        low_priority: Some(76_800),
    };
    let quota = PlannedQuota {
        region: String::new(),
        family: Some(size.family.clone()),
        tier: Tier::Dedicated,
        team: None,
        vcpu: 48,
        borrow: 0,
        lend: None,
    };
    let pool = PlannedPool { min_nodes: 6, ..PlannedPool::new("main", &size.name, 6) };
    let sizes = vec![size];
    let pools = vec![pool];
    let quotas = vec![quota];
    let seeds = Seeds { first: 1, count: 10 };
    Scenario { sizes, pools, quotas, seeds, shake: Millis(10 * MINUTE), ..Scenario::default() }
}

fn unwatched(_: SearchProgress) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn trace(workload: &Workload) -> Jobs {
    Jobs { source: StudyWorkload::Trace(Arc::new(workload.clone())), load: 100 }
}

/// A question about a cluster that has these pools.
fn inquiry<'a>(scenario: &'a Scenario, jobs: &'a Jobs) -> Inquiry<'a> {
    Inquiry {
        scenario,
        jobs,
        offers: &[],
        new_server: None,
        servers: &[],
        is_new: false,
        is_size_open: false,
        has_today: true,
        threads: 2,
        watch: &unwatched,
    }
}

fn query(question: &str, scenario: &Scenario, workload: &Workload) -> Result<Answer, QuestionFailure> {
    let question = question.parse().unwrap_or_else(|error| panic!("{error}"));
    let answer = answer(&question, &inquiry(scenario, &trace(workload)));
    match &answer {
        Ok(answer) => println!("{}{answer}", answer.headline()),
        Err(error) => println!("{question}: {error}"),
    }
    answer
}
