//! Machines that joined, while the network is cut, controllers die, agents hang and machines sleep: no two attempts of an
//! element ever run at the same moment, unless the run survives silence.

mod client;
mod cluster;
mod controller;
mod faults;
mod links;
mod machine;

use cluster::MachineCluster;
use tidegate_scheduler::State;
use tidegate_sim_base::Micros;

/// How long faults happen.
const FAULTS: Micros = Micros::seconds(400);
/// How long the runs may take afterwards.
const REST: Micros = Micros::seconds(1200);

#[test]
fn no_two_attempts_of_a_leased_run_overlap() {
    let mut lost = 0;
    let mut overlaps = 0;
    let mut thaws = 0;
    for seed in 0..12 {
        let mut cluster = MachineCluster::new(seed);
        cluster.run_until(FAULTS);
        cluster.heal();
        let end = FAULTS.after(REST);
        while cluster.problems().is_empty() && cluster.now() < end && !cluster.has_ended() {
            cluster.run_until(cluster.now().after(Micros::seconds(1)));
        }
        assert!(cluster.problems().is_empty(), "seed {seed}: {:?}\n{}", cluster.problems(), cluster.log());
        let open = cluster.leading_state().map_or_else(String::new, waiting);
        assert!(cluster.has_ended(), "seed {seed}: not ended: {open}\n{}", cluster.log());
        lost += cluster.lost();
        overlaps += cluster.allowed_overlaps();
        thaws += cluster.thaws();
    }
    // Make sure that the faults were severe enough for the test to prove anything.
    assert!(lost > 20, "only {lost} attempts were lost");
    assert!(overlaps > 0, "no run that survives silence has overlapped");
    assert!(thaws > 5, "only {thaws} attempts were thawed");
}

#[test]
fn renewing_the_lease_of_lost_attempts_is_detected() {
    let overlaps = |seed| {
        let mut cluster = MachineCluster::new(seed);
        cluster.names_lost_attempts = true;
        cluster.run_until(FAULTS);
        cluster.problems().iter().any(|problem| problem.contains("runs as"))
    };
    assert!((0..12).any(overlaps));
}

fn waiting(state: &State) -> String {
    let open = state.runs().iter().filter(|(_, run)| run.ended.is_none());
    open.map(|(_, run)| format!("{}: {:?}; ", run.name, run.elements.counts())).collect()
}
