//! Network partitions that cut off a follower or a node.

use anyhow::{Context, Result};
use tidegate_tests::{faults::ExpectedExecutions, wait};

use super::{CUTS, MORE, hosts};
use crate::faults::{CLIENTS, CONTROLLERS, NODES, controllers, demand_all, nodes, start};

#[test]
fn partitions_of_a_follower_or_a_node_do_not_affect_clients() -> Result<()> {
    let Some(mut replicas) = controllers("partitions_of_a_follower_or_a_node_do_not_affect_clients")? else {
        return Ok(());
    };
    let model = start(&mut replicas)?;
    model.submit_during(CLIENTS, || {
        for (what, cut) in CUTS {
            let before = replicas.wait_for_all()?;
            cut(&replicas, (before.at + 1) % CONTROLLERS)?;
            model.wait_for_more(MORE).with_context(|| format!("a follower {what}"))?;
            hosts(&replicas)?.heal()?;
            let after = replicas.wait_for_all()?;
            // An isolated follower uses Raft's pre-vote, which does not raise the term, so it causes no election when
            // it returns.
            assert_eq!(after, before, "a follower {what}");
        }
        // The leader and one node are cut off from each other, but the node reaches the other controllers.
        let leader = replicas.leader()?;
        let worker = CONTROLLERS + NODES - 1;
        hosts(&replicas)?.cut(&[leader.at], &[worker])?;
        model.wait_for_more(3 * MORE)?;
        hosts(&replicas)?.heal()?;
        // The node is cut off from all other hosts.
        hosts(&replicas)?.cut_off(worker)?;
        wait::until_value("the node to be silent", || nodes(&replicas, "silent"), |silent| *silent == 1)?;
        model.wait_for_more(MORE)?;
        hosts(&replicas)?.heal()?;
        wait::until_value(
            "the node to be heard again",
            || nodes(&replicas, "silent"),
            |silent| *silent == 0,
        )?;
        model.wait_for_more(MORE)
    })?;
    // The runs on the node continued there while it was cut off.
    demand_all(&replicas, &model, ExpectedExecutions::Once)?;
    replicas.finish()
}
