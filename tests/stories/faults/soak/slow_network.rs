//! A bad network: packets between all hosts are lost or late.

use std::time::Duration;

use anyhow::{Context, Result};
use tidegate_tests::faults::ExpectedExecutions;

use crate::faults::{CLIENTS, controllers, demand_all, start};

const LOST_PER_MILLE: u32 = 50;
/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(50);

#[test]
fn a_slow_and_lossy_network_loses_no_run() -> Result<()> {
    let Some(mut replicas) = controllers("a_slow_and_lossy_network_loses_no_run")? else { return Ok(()) };
    let model = start(&mut replicas)?;
    model.submit_during(CLIENTS, || {
        let before = replicas.wait_for_all()?;
        let hosts = replicas.hosts().context("the controllers do not run in hosts")?;
        hosts.set_loss(LOST_PER_MILLE)?;
        hosts.set_delay(DELAY)?;
        model.wait_for_more(60)?;
        // The leader is killed while the network is still slow and lossy.
        let leader = replicas.leader()?;
        println!("{} elections were caused by loss and delay", leader.term - before.term);
        replicas.kill(leader.at)?;
        replicas.wait_for_lead_after(leader.term)?;
        model.wait_for_more(30)?;
        replicas.start(leader.at)?;
        replicas.wait_until_ready(leader.at)?;
        model.wait_for_more(30)?;
        let hosts = replicas.hosts().context("the controllers do not run in hosts")?;
        hosts.set_delay(Duration::ZERO)?;
        hosts.set_loss(0)?;
        replicas.wait_for_all().map(drop)
    })?;
    demand_all(&replicas, &model, ExpectedExecutions::OneResult)?;
    replicas.finish()
}
