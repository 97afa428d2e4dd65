//! The disks of controllers fill up.

mod soak;

use anyhow::{Context, Result};
use serde_json::Value;
use tidegate_tests::{Replicas, faults::ExpectedExecutions, wait};

use crate::faults::{CLIENTS, CONTROLLERS, controllers, demand_all, start};

const TEST_NAME: &str = "leadership_moves_away_from_full_disks";
/// Size of each controller's disk: the space reserved for the log, and a little more.
const MIB: u32 = 224;

/// The reason why the leader accepts no new runs, if there is one.
fn fetch_refusal(replicas: &Replicas) -> Result<Option<String>> {
    let status: Value = replicas.status(replicas.leader()?.at)?;
    Ok(status["refusing"].as_str().map(str::to_owned))
}

#[test]
fn leadership_moves_away_from_full_disks() -> Result<()> {
    let Some(mut replicas) = controllers(TEST_NAME)? else { return Ok(()) };
    for at in 0..CONTROLLERS {
        if !replicas.put_on_small_disk(at, TEST_NAME, MIB)? {
            return Ok(());
        }
    }
    let model = start(&mut replicas)?;
    model.submit_during(CLIENTS, || {
        let before = replicas.wait_for_all()?;
        let follower = (before.at + 1) % CONTROLLERS;
        replicas.disk(follower)?.fill()?;
        model.wait_for_more(60).context("while the disk of a follower is full")?;
        assert_eq!(fetch_refusal(&replicas)?, None);
        replicas.disk(follower)?.empty()?;
        let leader = replicas.wait_for_all()?;

        replicas.disk(leader.at)?.fill()?;
        let next = wait::until("another controller to lead", || {
            let now = replicas.leader()?;
            Ok((now.at != leader.at).then_some(now))
        })?;
        model.wait_for_more(60).context("after leadership has moved to a controller with free disk space")?;

        // With two of three disks full, no majority can store new runs. Leadership must still move to the only
        // controller with free space.
        replicas.disk(next.at)?.fill()?;
        let last = (0..CONTROLLERS)
            .find(|at| ![leader.at, next.at].contains(at))
            .context("there is no third controller")?;
        wait::until_value(
            "the only controller with free disk space to lead",
            || Ok(replicas.leader()?.at),
            |at| *at == last,
        )?;

        // All disks are full: the leader stays the same and gives the reason why it accepts no new runs.
        replicas.disk(last)?.fill()?;
        let reason = wait::until("the leader to refuse new runs", || fetch_refusal(&replicas))?;
        println!("the leader refuses: {reason}");
        assert!(reason.contains("no space left") || reason.contains("is full"), "{reason}");
        assert_eq!(replicas.leader()?.at, last);
        for at in 0..CONTROLLERS {
            replicas.disk(at)?.empty()?;
        }
        let id = replicas.id(leader.at).to_string();
        replicas.wait_for_all()?;
        replicas.tidegate(leader.at, &["controller", "lead", &id])?.succeeded()?;
        wait::until_value("new runs to be accepted", || fetch_refusal(&replicas), Option::is_none)?;
        model.wait_for_more(30).context("after disk space was freed")
    })?;
    demand_all(&replicas, &model, ExpectedExecutions::Once)?;
    replicas.finish()
}
