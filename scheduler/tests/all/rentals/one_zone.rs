//! Pools whose VMs must share a zone.

use super::*;

/// A cluster that wants two VMs from a cloud with the zones `a` and `b`.
struct TwoVms {
    cluster: ManualCluster,
    reconciler: Reconciler,
    is_one_zone: bool,
    now: Millis,
}

impl TwoVms {
    fn new(is_one_zone: bool) -> TwoVms {
        let mut cluster = with_account(SpendingLimits::default());
        apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
        submit_gang(&mut cluster, 2);
        let reconciler = Reconciler::new(Pacing::every(Millis::seconds(5)));
        let mut two = TwoVms { cluster, reconciler, is_one_zone, now: Millis(0) };
        two.step();
        two
    }

    /// Returns the requests for VMs, and the reasons of nodes that have failed.
    fn step(&mut self) -> Vec<String> {
        let zones = vec!["a".into(), "b".into()];
        let pool = RentingPool { zones, boot_timeout: Millis::NEVER, is_one_zone: self.is_one_zone };
        let step = self.reconciler.step(self.now, self.cluster.core.state(), &[(PoolId(1), pool)].into());
        let requests = step.calls.into_iter().filter_map(|call| match call {
            CloudCall::Create { node, zone } => Some(format!("{node} in {zone}")),
            _ => None,
        });
        let failures = step.events.into_iter().filter_map(|(node, event)| match event {
            ProviderEvent::Refused { reason, .. } | ProviderEvent::Failed { reason } => {
                Some(format!("{node}: {reason}"))
            }
            _ => None,
        });
        requests.chain(failures).collect()
    }

    fn list(&mut self, vms: Vec<ListedVm>) -> Vec<String> {
        self.reconciler.answer(self.now, CloudAnswer::Listed(Ok(vms)));
        self.step()
    }

    fn run_out(&mut self, node: u64) {
        let result = Err(CallFailure { kind: FailureKind::StockOut, message: "none left".into() });
        self.reconciler.answer(self.now, CloudAnswer::Created { node: NodeId(node), result });
    }
}

pub(super) fn live_vm(node: u64, zone: &str) -> ListedVm {
    ListedVm {
        id: format!("i-{node}"),
        node: NodeId(node),
        state: VmState::Live,
        zone: zone.into(),
        address: String::new(),
        notice: None,
        end: None,
        unbilled_for: None,
    }
}

#[test]
fn a_stock_out_does_not_split_a_single_zone_pool() {
    let refusal = "n2: the pool's fast network needs all its VMs in one zone, and";
    for (is_one_zone, expected) in [(false, "n2 in b"), (true, refusal)] {
        let mut two = TwoVms::new(is_one_zone);
        assert_eq!(two.list(Vec::new()), ["n1 in a", "n2 in a"]);
        let result = Ok(live_vm(1, "a"));
        two.reconciler.answer(two.now, CloudAnswer::Created { node: NodeId(1), result });
        two.run_out(2);
        let next = two.step();
        assert!(next.len() == 1 && next[0].starts_with(expected), "{next:?}");
    }
}

#[test]
fn a_refused_node_waits_for_the_other_requests_of_its_pool() {
    let mut two = TwoVms::new(true);
    two.list(Vec::new());
    two.run_out(2);
    assert!(two.step().is_empty());
    two.run_out(1);
    assert_eq!(two.step(), ["n1 in b", "n2 in b"]);
}

#[test]
fn an_empty_pool_prefers_a_zone_without_a_recent_stock_out() {
    let mut two = TwoVms::new(true);
    two.list(Vec::new());
    two.run_out(1);
    two.run_out(2);
    // The back-off of zone `a` has expired by then.
    two.now = Millis::seconds(600);
    assert_eq!(two.step(), ["n1 in b", "n2 in b"]);
}

#[test]
fn a_new_leader_adopts_the_zone_of_existing_vms() {
    assert_eq!(TwoVms::new(true).list(vec![live_vm(2, "b")]), ["n1 in b"]);
    assert_eq!(
        TwoVms::new(true).list(vec![live_vm(1, "b"), live_vm(2, "a")]),
        ["n2: VM i-2 is in zone a, but the pool's fast network is in b"]
    );
}
