//! A question without an answer says why there is none.

use tidegate_planner::scenario::{PlannedPool, Scenario, Spread};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;

use super::{MINUTE, cluster, jobs, query};

fn why(question: &str, scenario: &Scenario) -> String {
    let answer = query(question, scenario, &jobs()).expect("the question can be asked");
    assert_eq!(answer.best, None);
    answer.why_none.expect("a reason")
}

#[test]
fn a_wait_target_below_the_boot_time_needs_always_ready_nodes() {
    let boot = Spread(vec![Millis(5 * MINUTE)]);
    let mut scenario = cluster();
    scenario.pools[0] =
        PlannedPool { boot, idle: Millis(0), ..PlannedPool::new("main", "Standard_D8s_v3", 6) };
    let answer = query("p90 wait < 2min", &scenario, &jobs()).expect("the question can be asked");
    let why = answer.notes.join(" ");
    assert!(why.contains("`headroom`"), "what was not tried is named");
    assert!(why.contains("p90 wait of jobs in pool main is 5min") && why.contains("to boot"), "{why}");
    let ready = answer.best.filter(|choice| choice.what.contains("always ready")).expect("an answer");
    assert!(ready.commands.iter().any(|command| command.contains("min_instances=")), "{:?}", ready.commands);
    assert_eq!(ready.figures.met, ready.figures.seeds);
}

#[test]
fn a_cost_target_below_the_cost_of_the_work_is_infeasible() {
    let mut scenario = cluster();
    scenario.sizes[0].low_priority = None;
    let why = why("cost < 200/week", &scenario);
    assert!(why.contains("work of a week takes $"), "{why}");
}

#[test]
fn prepaid_machines_meet_any_cost_target() {
    let mut scenario = cluster();
    scenario.pools[0].is_paid = true;
    scenario.seeds.count = 1;
    let answer = query("cost < 10/month", &scenario, &jobs()).expect("the question can be asked");
    assert_eq!(answer.best.expect("those of today").scenario.pools[0].max_nodes, 6);
}

#[test]
fn a_cost_without_prices_is_unknown() {
    let mut scenario = cluster();
    scenario.sizes[0].dedicated = None;
    let reason = why("cost < 500/week", &scenario);
    assert!(reason.contains("no price: Standard_D8s_v3 (dedicated)"), "{reason}");
    let answer = query("p90 wait < 1h", &scenario, &jobs()).expect("the question can be asked");
    assert_eq!(answer.best.expect("nodes").figures.cost, None);
    assert!(answer.notes.iter().any(|note| note.contains("Standard_D8s_v3")), "{:?}", answer.notes);
}

#[test]
fn a_job_that_can_never_start_is_reported_first() {
    let large = WorkloadJob {
        name: "huge".into(),
        needs: Resources { vcpu: 9, ..Resources::default() },
        ..jobs().jobs[7].clone()
    };
    let mut workload = jobs();
    workload.jobs.insert(7, large.clone());
    let answer = query("p90 wait < 1h", &cluster(), &workload).expect("the question can be asked");
    assert!(answer.to_string().starts_with("1 job can never start, such as huge: no VM"), "{answer}");
    assert!(answer.best.is_some(), "the others are planned for");
    let alone = Workload { jobs: vec![large], ..Workload::default() };
    let answer = query("p90 wait < 1h", &cluster(), &alone).expect("the question can be asked");
    assert_eq!(answer.why_none.as_deref(), Some("no job in question can ever start"));
}

#[test]
fn an_unknown_name_in_a_question_lists_the_valid_names() {
    let error = |question| query(question, &cluster(), &jobs()).expect_err("it is not there").to_string();
    assert_eq!(error("p90 wait < 1h for team nlp"), "there is no team nlp; there are: speech, vision");
    let mut named = jobs();
    named.jobs[0].pool = Some("gpu".into());
    let message =
        query("p90 wait < 1h for pool gpu", &cluster(), &named).expect_err("no such pool").to_string();
    assert!(message.starts_with("jobs name the pool gpu, but the plan has only: main"), "{message}");
    let message = error("+8 vcpu of standardNDv2Family");
    assert!(message.ends_with("there are: standardDSv3Family"), "{message}");
    let message =
        query("nodes", &cluster(), &Workload::default()).expect_err("there are no jobs").to_string();
    assert!(message.starts_with("there are no jobs"), "{message}");
}
