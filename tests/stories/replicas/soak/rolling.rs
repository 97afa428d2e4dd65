//! A rolling upgrade: all controllers are restarted one after another under load.

use std::time::Instant;

use anyhow::{Context, Result};
use tidegate_tests::faults::SubmitResponse;

use crate::replicas::{cluster, demand_all};

#[test]
fn a_rolling_restart_loses_no_run_and_delays_none_for_long() -> Result<()> {
    let (mut replicas, model) = cluster(3)?;
    model.submit_during(3, || {
        for at in 0..replicas.count() {
            model.wait_for_more(20)?;
            let started = Instant::now();
            let status = replicas.stop(at)?;
            println!("controller {at} stopped in {:.3?}", started.elapsed());
            assert!(status.success(), "controller {at} ended with {status}:\n{}", replicas.log(at));
            model.wait_for_more(20).with_context(|| format!("without controller {at}"))?;
            let started = Instant::now();
            replicas.start(at)?;
            replicas.wait_for_all()?;
            println!("controller {at} was back and caught up after {:.3?}", started.elapsed());
        }
        model.wait_for_more(20)
    })?;
    demand_all(&replicas, &model)?;

    // At least one of the stopped controllers was the leader, which hands leadership over before it stops.
    let terms = replicas.leads()?.len();
    assert!((2..=6).contains(&terms), "{:?}", replicas.leads()?);
    let mut refused = 0;
    let mut silent = 0;
    for one in model.submissions() {
        refused += one.tries.iter().filter(|one| matches!(one.response, SubmitResponse::Later(_))).count();
        silent += one.tries.iter().filter(|one| matches!(one.response, SubmitResponse::Nothing(_))).count();
    }
    println!("{terms} terms; {refused} requests were temporarily refused, {silent} got no response");
    replicas.finish()
}
