//! Network partitions that leave a majority: the majority continues, and the minority acknowledges nothing.

mod soak;

use anyhow::{Context, Result};
use tidegate_tests::{
    Replicas,
    faults::{ExpectedExecutions, NetworkHosts},
};

use crate::faults::{CLIENTS, CONTROLLERS, controllers, demand_all, start};

/// Minimum number of runs that must be acknowledged during each partition.
const MORE: usize = 15;

/// Cuts the network around the controller with this index.
type PartitionFn = fn(&Replicas, usize) -> Result<()>;

/// The partitions, with a description of what happens to the controller.
const CUTS: [(&str, PartitionFn); 4] = [
    ("is cut off in both directions", |replicas, at| hosts(replicas)?.cut_off(at)),
    ("can only receive", |replicas, at| {
        let hosts = hosts(replicas)?;
        hosts.cut_one_way(&[at], &hosts.others(at))
    }),
    ("can only send", |replicas, at| {
        let hosts = hosts(replicas)?;
        hosts.cut_one_way(&hosts.others(at), &[at])
    }),
    ("reaches the nodes but no other controller", |replicas, at| {
        let others: Vec<usize> = (0..CONTROLLERS).filter(|other| *other != at).collect();
        hosts(replicas)?.cut(&[at], &others)
    }),
];

fn hosts(replicas: &Replicas) -> Result<&NetworkHosts> {
    replicas.hosts().context("the controllers do not run in hosts")
}

#[test]
fn partitions_of_the_leader_neither_lose_nor_repeat_runs() -> Result<()> {
    let Some(mut replicas) = controllers("partitions_of_the_leader_neither_lose_nor_repeat_runs")? else {
        return Ok(());
    };
    let model = start(&mut replicas)?;
    model.submit_during(CLIENTS, || {
        for (what, cut) in CUTS {
            let before = replicas.wait_for_all()?;
            cut(&replicas, before.at)?;
            let after =
                replicas.wait_for_lead_after(before.term).with_context(|| format!("the leader {what}"))?;
            assert_ne!(after.at, before.at, "the leader {what}");
            model.wait_for_more(MORE).with_context(|| format!("the leader {what}"))?;
            hosts(&replicas)?.heal()?;
        }
        replicas.wait_for_all().map(drop)
    })?;
    demand_all(&replicas, &model, ExpectedExecutions::Once)?;
    replicas.finish()
}
