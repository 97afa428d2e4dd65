//! Packing brings as many GPUs into use as was published for it, on the published cluster and trace.

#[path = "../../examples/fgd/study.rs"]
mod study;

use std::path::PathBuf;
use study::{Fill, JUDGED_AT, PodPolicy, Pods, PolicyResult, PublishedResults, TraceCluster, order_is_kept};

/// The published lists, if they are available next to the repository.
fn lists() -> Option<PathBuf> {
    tidegate_skip::find_shared_folder("fgd", "data/openb")
}

#[test]
fn packing_is_as_good_as_published() {
    let Some(lists) = lists() else { return };
    let cluster = TraceCluster::open(&lists.join("openb_node_list_gpu_node.csv")).expect("the nodes");
    let list = lists.join("openb_pod_list_default.csv.gz");
    let pods = Pods::open(&list, &cluster).expect("the pods");
    let expected = PublishedResults::open(&lists.join("fgd_expected.csv"), &list, None).expect("the table");
    assert_eq!((cluster.nodes.len(), pods.shapes.len()), (1213, 8152));
    assert_eq!(expected.workload, "default");
    let looks = expected.arrived();
    assert!(looks.contains(&JUDGED_AT), "{looks:?}");
    let outcomes = PodPolicy::ALL.map(|policy| {
        let fills = vec![Fill::simulate(&cluster, &pods, policy, 1, &looks)];
        PolicyResult { policy, fills }
    });
    for outcome in &outcomes {
        let policy = outcome.policy;
        let ours = outcome.mean(JUDGED_AT);
        println!("{policy}: {ours:.2} %, {:.0} placements per second", outcome.rate());
        match expected.at(policy, JUDGED_AT) {
            Some(published) => {
                let same = outcome.is_as_published(&expected);
                assert_eq!(
                    same,
                    Some(true),
                    "{policy}: {ours:.2} % instead of the published {published:.2} %"
                );
            }
            None => assert!(
                ours > 94.5,
                "the scheduler's own rule must pack as well as FGD, and reaches only {ours:.2} %"
            ),
        }
    }
    assert!(order_is_kept(&outcomes));
}
