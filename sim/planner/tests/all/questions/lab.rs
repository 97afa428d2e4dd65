//! The questions of a lab with machines of its own: which server, and which policy.

use std::sync::Arc;

use tidegate_planner::question::{Answer, Inquiry, OfferedSize, QuestionFailure, answer};
use tidegate_planner::workload::{Workload, WorkloadJob};

use super::{cluster, inquiry, jobs, query, trace};
use crate::cluster_model::machines::{gpu_job, lab, server};
use crate::cluster_model::{HOUR, MINUTE, workload};

fn add_server(model: &str, gpus: u32, jobs: &Workload) -> Answer {
    let (scenario, jobs) = (lab(&[("RTX4090", 2), ("RTX4090", 2), ("A100", 4)]), trace(jobs));
    let offer = OfferedSize::new(server(model, gpus));
    let question = format!("+1 own:{model}:{gpus}").parse().expect("this is a question");
    let inquiry = Inquiry { new_server: Some(&offer), ..inquiry(&scenario, &jobs) };
    let answer = answer(&question, &inquiry).expect("the question can be asked");
    println!("{}{answer}", answer.headline());
    answer
}

#[test]
fn a_new_server_helps_only_if_the_waiting_jobs_fit_on_it() {
    let jobs = workload(vec![gpu_job(0, 4, HOUR); 4]);
    let large = add_server("H100", 8, &jobs);
    let waits =
        [&large.today, &large.best].map(|choice| choice.as_ref().map(|choice| choice.figures.mean_wait.p50));
    assert_eq!(waits, [Some(5400.0), Some(900.0)]);
    assert!(
        large.sentence.contains("2 x RTX4090:2 owned + 1 x A100:4 owned + 1 x H100:8 owned"),
        "{}",
        large.sentence
    );
    assert!(large.gaps().concat().contains("H100:8: {owned"), "{:?}", large.gaps());
    assert!(add_server("RTX4090", 2, &jobs).sentence.contains("not advised"));
}

#[test]
fn an_answer_says_how_many_runs_are_tied_to_another_gpu_model() {
    let ask = |model: &str, accepts_any_gpu| {
        let job = WorkloadJob { gpu_model: Some(Arc::from(model)), accepts_any_gpu, ..gpu_job(0, 4, HOUR) };
        add_server("H100", 8, &workload(vec![job; 4])).headline()
    };
    let tied = ask("A100", false);
    assert!(tied.contains("4 of 4 runs are tied to another GPU model"), "{tied}");
    // The lab has no V100, so these runs take any GPU too.
    for free in [ask("A100", true), ask("V100", false)] {
        assert!(!free.contains("are tied") && !free.contains("not advised"), "{free}");
    }
}

#[test]
fn a_job_that_fits_only_the_new_server_is_included_in_the_results() {
    // The large job comes first, because the small one would also take the most plentiful model.
    let answer = add_server("H100", 8, &workload([gpu_job(0, 8, HOUR), gpu_job(0, 4, HOUR)]));
    let never =
        [&answer.today, &answer.best].map(|choice| choice.as_ref().map(|choice| choice.figures.never_start));
    assert_eq!(never, [Some(1), Some(0)]);
}

#[test]
fn owned_machines_are_never_removed_and_servers_never_join_rented_pools() {
    let scenario = lab(&[("RTX4090", 2), ("RTX4090", 2), ("A100", 4)]);
    let missed = query("p90 wait < 20s", &scenario, &workload(vec![gpu_job(0, 4, HOUR); 4]));
    assert!(missed.expect("the question can be asked").sentence.contains("+1 own:A100:8"));
    assert_eq!(query("+1 own:A100:8", &cluster(), &jobs()), Err(QuestionFailure::NoOwnPool));
}

#[test]
fn each_policy_is_reported_with_its_gain_and_who_loses() {
    let of = |user: &str, job| WorkloadJob { user: Some(Arc::from(user)), ..job };
    let jobs =
        workload([of("ann", gpu_job(0, 1, 10 * HOUR)), of("ben", gpu_job(130 * MINUTE, 1, 10 * MINUTE))]);
    let answer = query("which policy", &lab(&[("A100", 1)]), &jobs).expect("the question can be asked");
    assert!(answer.sentence.starts_with("With `yield_after: 2h` under"), "{}", answer.sentence);
    assert!(
        answer.headline().starts_with("Let long runs give way after two hours: "),
        "{}",
        answer.headline()
    );
    assert!(answer.headline.details[0].starts_with("Set `yield_after: 2h` under"));
    let means: Vec<f64> = answer.policies.iter().map(|effect| effect.queue_mean).collect();
    assert_eq!(means, [14_100.0, 14_100.0, 900.5, 14_100.0, 900.5]);
    let yielding = &answer.policies[2];
    assert_eq!(
        [yielding.short_runs, yielding.long_runs].map(|times| times.map(|times| times.p99)),
        [Some(1201.0), Some(600.0)]
    );
    assert_eq!(answer.tabulate_comparison().len(), 8);
    assert!(answer.headline().contains("It is worse for user ann (10m00s instead of 0s)"));
    assert!(answer.headline().contains("assumed to save a checkpoint every 30 minutes"));
}

#[test]
fn priced_servers_are_ranked_by_the_waits_that_they_end_for_their_money() {
    let job =
        WorkloadJob { gpu_model: Some(Arc::from("A100")), accepts_any_gpu: true, ..gpu_job(0, 4, 2 * HOUR) };
    let (scenario, jobs) = (lab(&[("A100", 4)]), trace(&workload(vec![job; 3])));
    let servers = [("RTX4090", 2, 1), ("H100", 8, 5), ("L40S", 4, 3)].map(|(model, gpus, dollars)| {
        OfferedSize { owned: Some(dollars * 1_000_000), ..OfferedSize::new(server(model, gpus)) }
    });
    let ask = |question: &str| {
        answer(&question.parse().unwrap(), &Inquiry { servers: &servers, ..inquiry(&scenario, &jobs) })
            .unwrap()
    };
    let bought = ask("what should we buy");
    // The three jobs wait 0, 2 and 4 hours today. One more place ends four of these hours, and two end all six.
    let ranking =
        Vec::from_iter(bought.servers.iter().map(|server| (server.what.as_str(), server.mean_wait)));
    assert_eq!(
        ranking,
        [
            ("+1 own:L40S:4", 2400.0),
            ("+1 own:H100:8", 0.0),
            ("+2 own:L40S:4", 0.0),
            ("+1 own:RTX4090:2", 7200.0)
        ]
    );
    assert!(bought.sentence.starts_with("Buy +1 own:H100:8 for $3,65"), "{}", bought.sentence);
    let advised = Vec::from_iter(bought.servers.iter().map(|server| server.is_recommended));
    assert_eq!(advised, [false, true, false, false]);
    let budget = ask("cost < 3000/month").sentence;
    assert!(budget.starts_with("Buy +1 own:L40S:4"), "{budget}");
}

/// Builds a lab with one server of 8 GPUs, on which four trainings of a day queue up, and 60 short tests on one GPU.
fn ask_mixed_lab(question: &str, offers: &[(&str, u32, u64)]) -> Answer {
    let trainings = vec![gpu_job(0, 8, 24 * HOUR); 4];
    let tests = (1..=60).map(|number| gpu_job(number * HOUR, 1, 10 * MINUTE));
    let jobs = trace(&workload(Vec::from_iter(trainings.into_iter().chain(tests))));
    let servers = Vec::from_iter(offers.iter().map(|(model, gpus, dollars)| OfferedSize {
        owned: Some(dollars * 1_000_000),
        ..OfferedSize::new(server(model, *gpus))
    }));
    let scenario = lab(&[("A100", 8)]);
    let inquiry = Inquiry { servers: &servers, new_server: servers.first(), ..inquiry(&scenario, &jobs) };
    answer(&question.parse().unwrap(), &inquiry).unwrap()
}

#[test]
fn the_default_target_is_not_met_while_most_of_the_work_waits() {
    let answer = ask_mixed_lab("what should we buy", &[("RTX4090", 2, 1), ("A100", 8, 4)]);
    assert!(answer.sentence.starts_with("Buy +4 own:A100:8"), "{}", answer.headline());
    let small = Vec::from_iter(answer.servers.iter().filter(|server| server.what.contains("RTX4090")));
    assert!(!small.is_empty() && small.iter().all(|server| !server.meets_targets));
}

#[test]
fn advice_names_the_runs_that_a_purchase_does_not_help() {
    let answer = ask_mixed_lab("p90 wait < 1h", &[("RTX4090", 2, 1), ("A100", 8, 4)]);
    let screen = answer.headline();
    assert!(screen.starts_with("Buy +1 own:RTX4090:2"), "{screen}");

    // The trainings wait 0, 1, 2 and 3 days, and have 768 of the 778 GPU hours.
    let advised = answer.servers.iter().find(|server| server.is_recommended).unwrap();
    let weighted = advised.waits.as_ref().unwrap().weighted_mean;
    assert!((weighted - 1.5 * 86_400.0 * 768.0 / 778.0).abs() < 1.0, "{weighted}");
    for text in [
        "but runs with 8 GPUs still wait",
        "Not helped: 4 runs with 8 GPUs, which have 99 % of the GPU hours. Mean wait 1d12h",
        "yes, but runs with 8 GPUs wait",
        "To help runs of every size, buy +4 own:A100:8",
        "equally fast",
        "> +1 own:RTX4090:2",
    ] {
        assert!(screen.contains(text), "{text}: {screen}");
    }
}

#[test]
fn every_headline_has_the_largest_runs_and_the_weighted_wait() {
    for question in ["+1 own:RTX4090:2", "which policy", "worst wait < 1min", "cost < 1000/month", "nodes"] {
        let details = ask_mixed_lab(question, &[("RTX4090", 2, 1)]).headline.details.join("\n");
        for text in ["largest runs, with 8 GPUs", "Weighted by GPU hours", "4 runs with 8 GPUs"] {
            assert!(details.contains(text), "{question}: {text}: {details}");
        }
    }
}

#[test]
fn the_advised_count_is_the_fewest_that_meets_the_target() {
    let servers = [OfferedSize { owned: Some(1_000_000), ..OfferedSize::new(server("L40S", 4)) }];
    for needed in [5, 7, 11] {
        let jobs = trace(&workload(vec![gpu_job(0, 4, 2 * HOUR); needed + 1]));
        let scenario = lab(&[("A100", 4)]);
        let inquiry = Inquiry { servers: &servers, ..inquiry(&scenario, &jobs) };
        let sentence = answer(&"worst wait < 1h".parse().unwrap(), &inquiry).unwrap().sentence;
        assert!(sentence.starts_with(&format!("Buy +{needed} own:L40S:4")), "{sentence}");
    }
}

#[test]
fn small_servers_are_tried_on_although_large_runs_keep_the_mean_wait_up() {
    // Each further server ends less than 2% of all waiting, and five of them start all tests at once.
    let trainings = vec![gpu_job(0, 8, 200 * HOUR); 10];
    let tests = (0..100).map(|number| gpu_job((1 + number / 10 * 24) * HOUR, 1, 2 * HOUR));
    let jobs = trace(&workload(Vec::from_iter(trainings.into_iter().chain(tests))));
    let servers = [OfferedSize { owned: Some(1_000_000), ..OfferedSize::new(server("RTX4090", 2)) }];
    let scenario = lab(&[("A100", 8)]);
    let inquiry = Inquiry { servers: &servers, ..inquiry(&scenario, &jobs) };
    let sentence = answer(&"p90 wait < 1h".parse().unwrap(), &inquiry).unwrap().sentence;
    assert!(sentence.starts_with("Buy +5 own:RTX4090:2"), "{sentence}");
}
