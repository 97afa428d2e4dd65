//! The search keeps to its budget of simulations on a large workload.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Mutex;

use tidegate_planner::question::{Inquiry, SearchProgress, answer};
use tidegate_planner::scenario::{Scenario, Spread};
use tidegate_scheduler::time::Millis;

use super::{largest, needs, offers, run, workload};
use crate::questions::judge::keeps;
use crate::questions::{MINUTE, inquiry, trace};

#[test]
fn a_question_on_ten_thousand_jobs_takes_at_most_thirty_simulations() {
    let workload = workload(5, 10_000, 60, |job| needs([4, 4, 2][job % 3], 0));
    let mut offers = offers();
    offers[1].reserved = Some(110_000);
    let mut today = Scenario { shake: Millis(MINUTE), ..largest() };
    today.pools[0].boot = Spread([1, 2, 4].map(|minutes| Millis(minutes * MINUTE)).to_vec());
    // Progress is reported as an integer before each simulation, so the distinct values count the simulations.
    let started = Mutex::new(BTreeSet::new());
    let watch = |progress: SearchProgress| {
        started.lock().expect("no panic").insert(progress.done as u32);
        ControlFlow::Continue(())
    };
    let jobs = trace(&workload);
    let inquiry =
        Inquiry { offers: &offers, is_new: true, threads: 1, watch: &watch, ..inquiry(&today, &jobs) };
    let answer = answer(&"what should we buy".parse().expect("a question"), &inquiry).expect("an answer");
    println!("{}{answer}", answer.headline());
    let json = serde_json::to_value(&answer).expect("an answer can be written");
    assert_eq!(json["simulations"], started.lock().expect("no panic").len());
    assert!(answer.simulations <= 30 && answer.ended_early > 0 && answer.curve.len() >= 4);
    let best = answer.best.expect("a plan");
    assert!(
        keeps(&answer.targets, &workload, &run(&workload, &best.scenario, 1001)),
        "another seed keeps it"
    );
}
