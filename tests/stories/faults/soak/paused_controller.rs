//! A controller is paused and then continues.

use std::{thread, time::Duration};

use anyhow::{Context, Result};
use tidegate_tests::{faults::ExpectedExecutions, wait};

use crate::faults::{CLIENTS, controllers, demand_all, start};

const STOPPED: Duration = Duration::from_secs(30);
/// Just below the time limit of a handshake.
const RESPONSE_DELAY: Duration = Duration::from_secs(4);

#[test]
fn a_leader_that_continues_after_a_pause_of_30_s_repeats_no_run() -> Result<()> {
    let Some(mut replicas) = controllers("a_leader_that_continues_after_a_pause_of_30_s_repeats_no_run")?
    else {
        return Ok(());
    };
    let model = start(&mut replicas)?;
    model.submit_during(CLIENTS, || {
        let before = replicas.wait_for_all()?;
        model.wait_for_more(20)?;
        let stopped = replicas.pause(before.at)?;
        let next = replicas.wait_for_lead_after(before.term)?;
        assert_ne!(next.at, before.at);
        // This sleep is intended: the length of the pause is the fault under test.
        thread::sleep(STOPPED);
        let acknowledged = model.acknowledged();
        stopped.resume()?;
        let after = replicas.wait_for_all()?;
        assert_eq!((after.at, after.term), (next.at, next.term), "the paused controller must not lead again");
        println!("{acknowledged} runs were acknowledged during the pause");
        model.wait_for_more(20)
    })?;
    demand_all(&replicas, &model, ExpectedExecutions::Once)?;
    replicas.finish()
}

#[test]
fn a_controller_shuts_down_despite_a_late_handshake_from_a_paused_peer() -> Result<()> {
    let Some(mut replicas) =
        controllers("a_controller_shuts_down_despite_a_late_handshake_from_a_paused_peer")?
    else {
        return Ok(());
    };
    replicas.start_all()?;
    let leader = replicas.wait_for_all()?.at;
    let [late, stopping] = [1, 2].map(|after| (leader + after) % replicas.count());
    let paused = replicas.pause(late)?;
    let dials_again = || Ok(replicas.log(stopping).contains("to another controller ended").then_some(()));
    wait::until("a new handshake with the paused controller", dials_again)?;
    // Only the first packets of the handshake arrive, so the peer measures the whole pause as the round-trip time.
    thread::sleep(RESPONSE_DELAY / 16);
    let hosts = replicas.hosts().context("the controllers have no hosts")?;
    hosts.cut_one_way(&[stopping], &[late])?;
    thread::sleep(RESPONSE_DELAY);
    paused.resume()?;
    hosts.heal()?;
    replicas.wait_for_all()?;
    assert!(replicas.stop(stopping)?.success());
    replicas.finish()
}
