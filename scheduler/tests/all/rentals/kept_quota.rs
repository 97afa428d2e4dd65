//! The quota of the VMs on which a gang's distant reservation counts.

use crate::manual_cluster::{ManualCluster, limit, pool, run};
use tidegate_scheduler::command::{Scheduling, Submit};
use tidegate_scheduler::forecast::{self, Fork};
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::time::Millis;

#[test]
fn a_run_of_another_pool_is_told_for_which_gang_the_quota_is_kept() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("wide", 4, 0, 3));
    cluster.apply_pool(pool("other", 4, 0, 3));
    cluster.execute(limit(Some(12))).unwrap();

    let for_a_day = Scheduling::default().with_expected_time(Some(Millis::seconds(86_400)));
    let together = Scheduling::default().with_gang(Some(Gang::default()));
    for (name, pool, count, scheduling) in [
        ("long", "wide", 1, for_a_day),
        ("gang", "wide", 3, together),
        ("later", "other", 1, Scheduling::default()),
    ] {
        cluster.submit(Submit { pool: Some(pool.into()), scheduling, ..run(name, count, Need::WholeNode) });
        cluster.advance(Millis::seconds(1));
    }

    let state = cluster.core.state();
    assert_eq!(state.nodes().count(), 1);
    let (later, _) = state.find_run("default", "later").unwrap();
    let advice = forecast::explain(Fork::of(&cluster.core), later);
    let reasons = Vec::from_iter(advice.reasons.iter().map(ToString::to_string));
    let expected = "the free quota of its VMs is kept for run gang, which is next in pool wide";
    assert!(reasons.iter().any(|reason| reason == expected), "{reasons:?}");
}
