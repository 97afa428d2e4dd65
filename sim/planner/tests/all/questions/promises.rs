//! What an answer promises holds with other seeds, and not with one node or one step of quota less.

mod soak;

use std::ops::ControlFlow;

use tidegate_planner::cluster::simulate_seeds;
use tidegate_planner::question::{Choice, Inquiry, SearchProgress, Target, answer};
use tidegate_planner::scenario::{Scenario, Seeds};
use tidegate_sim_base::Micros;

use super::judge::keeps;
use super::typed_commands::apply;
use super::{cluster, inquiry, jobs, query, trace};

/// In how many of 20 other seeds the commands of a choice keep the targets.
fn count_kept(choice: &Choice, targets: &[Target], scenario: &Scenario) -> usize {
    let workload = jobs();
    let applied = apply(scenario, &choice.commands, &choice.scenario);
    assert_eq!(applied, choice.scenario, "the commands make the scenario that was simulated");
    let applied = Scenario { seeds: Seeds { first: 1001, count: 20 }, ..applied };
    let judge = |outcome| keeps(targets, &workload, &outcome);
    let kept = simulate_seeds(&workload, &applied, 2, &|_| ControlFlow::Continue(()), judge);
    kept.expect("the scenario is valid").into_iter().filter(|kept| *kept).count()
}

#[test]
fn an_answer_does_not_depend_on_the_number_of_threads() {
    let workload = jobs();
    let scenario = cluster();
    let question = "p90 wait < 1h".parse().expect("a question");
    let [one, four] = [1, 4].map(|threads| {
        let answer = answer(&question, &Inquiry { threads, ..inquiry(&scenario, &trace(&workload)) });
        serde_json::to_string(&answer.expect("an answer")).expect("an answer can be written")
    });
    assert_eq!(one, four);
}

#[test]
fn a_stopped_search_returns_its_best_result_so_far() {
    let workload = jobs();
    let scenario = cluster();
    let question = "p90 wait < 1h".parse().expect("a question");
    let stops = |progress: SearchProgress| {
        if progress.done >= 8.0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let stopped =
        answer(&question, &Inquiry { threads: 1, watch: &stops, ..inquiry(&scenario, &trace(&workload)) })
            .expect("something was found");
    let best = stopped.best.expect("the best until then");
    println!("{}", best.what);
    assert!(!stopped.is_complete);
    assert!(count_kept(&best, &question.targets, &scenario) > 10);
}

#[test]
fn an_unsustainable_workload_gets_a_total_instead_of_a_monthly_cost() {
    let mut workload = jobs();
    workload.jobs.truncate(6);
    for (number, job) in (0..).zip(&mut workload.jobs) {
        job.submitted = Micros::seconds(number * 6 * 3600);
        job.runs = Micros::seconds(3 * 86_400);
        job.requested = None;
    }
    let scenario = Scenario { seeds: Seeds { first: 1, count: 2 }, ..cluster() };
    let answer = query("p90 wait < 1h", &scenario, &workload).expect("an answer");
    let sentence = &answer.sentence;
    assert!(
        sentence.contains(" for these runs, ") && sentence.contains("they need about 12 nodes"),
        "{sentence}"
    );
    assert_eq!(answer.cost_is_for(), "for these runs");
}
