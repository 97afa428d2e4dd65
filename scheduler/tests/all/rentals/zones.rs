//! The choice among the zones of a pool.

use super::one_zone::live_vm;
use super::*;

/// Returns the zones of the VMs that a step requests.
fn request_zones(reconciler: &mut Reconciler, cluster: &ManualCluster) -> Vec<String> {
    let zones = vec!["a".into(), "b".into()];
    let pool = RentingPool { zones, boot_timeout: Millis::seconds(20), is_one_zone: false };
    let step = reconciler.step(cluster.core.cluster_now(), cluster.core.state(), &[(PoolId(1), pool)].into());
    let find_zone = |call| match call {
        CloudCall::Create { zone, .. } => Some(zone),
        _ => None,
    };
    step.calls.into_iter().filter_map(find_zone).collect()
}

fn start_reconciler(cluster: &ManualCluster, vms: Vec<ListedVm>) -> Reconciler {
    let mut reconciler = Reconciler::new(Pacing::every(Millis::seconds(5)));
    request_zones(&mut reconciler, cluster);
    reconciler.answer(cluster.core.cluster_now(), CloudAnswer::Listed(Ok(vms)));
    reconciler
}

#[test]
fn spot_vms_spread_over_zones_unless_they_are_for_a_gang() {
    for (is_gang, expected) in [(false, ["a", "a", "b"]), (true, ["b"; 3])] {
        let mut cluster = with_account(SpendingLimits::default());
        apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
        if is_gang {
            submit_gang(&mut cluster, 4);
        } else {
            submit(&mut cluster, "array", 4, Need::WholeNode);
        }
        let mut reconciler = start_reconciler(&cluster, vec![live_vm(1, "b")]);
        assert_eq!(request_zones(&mut reconciler, &cluster), expected);
    }
}

#[test]
fn a_zone_is_avoided_after_a_vm_has_not_booted_in_it() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    let mut reconciler = start_reconciler(&cluster, vec![live_vm(1, "a")]);
    wait(&mut cluster, 21);
    assert!(request_zones(&mut reconciler, &cluster).is_empty());

    provider_reports(&mut cluster, 1, ProviderEvent::Failed { reason: "it did not join".into() });
    provider_reports(&mut cluster, 1, ProviderEvent::Gone);
    wait(&mut cluster, 5);
    assert_eq!(request_zones(&mut reconciler, &cluster), ["b"]);
}
