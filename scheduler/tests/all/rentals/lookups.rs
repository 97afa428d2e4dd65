//! VMs that a listing does not show, or that their cloud ends before they join.

use super::*;
use tidegate_scheduler::policy::Scarcity;
use tidegate_scheduler::rental::VmEnd;

/// A pool with the zones `a` and `b`, in a cloud whose VMs never join.
struct Sky {
    cluster: ManualCluster,
    reconciler: Reconciler,
    /// The state in which the cloud shows each new VM in zone `a`, or `None` if it forgets it at once.
    fate_in_a: Option<(VmState, Option<VmEnd>)>,
    is_a_down: bool,
    is_listing_throttled: bool,
    vms: Vec<ListedVm>,
}

fn failure<T>(kind: FailureKind) -> Result<T, CallFailure> {
    Err(CallFailure { kind, message: "no".into() })
}

impl Sky {
    fn new(fate_in_a: Option<(VmState, Option<VmEnd>)>) -> Sky {
        let mut cluster = with_account(SpendingLimits::default());
        apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
        submit(&mut cluster, "train", 1, Need::WholeNode);
        let pacing = Pacing { denial: Millis::seconds(30), ..Pacing::every(Millis::seconds(5)) };
        let reconciler = Reconciler::new(pacing);
        Sky { cluster, reconciler, fate_in_a, is_a_down: false, is_listing_throttled: false, vms: Vec::new() }
    }

    fn show(&self, vm: &ListedVm) -> Option<ListedVm> {
        let (state, end) = if vm.zone == "a" { self.fate_in_a.clone()? } else { (VmState::Live, None) };
        Some(ListedVm { state, end, ..vm.clone() })
    }

    fn answer(&mut self, call: CloudCall) -> CloudAnswer {
        match call {
            CloudCall::List { .. } if self.is_a_down => CloudAnswer::Listed(failure(FailureKind::Uncertain)),
            CloudCall::List { .. } if self.is_listing_throttled => {
                CloudAnswer::Listed(failure(FailureKind::Throttled { wait: Millis(0) }))
            }
            CloudCall::List { .. } => {
                CloudAnswer::Listed(Ok(self.vms.iter().filter_map(|vm| self.show(vm)).collect()))
            }
            CloudCall::Create { node, zone } if self.is_a_down && zone == "a" => {
                CloudAnswer::Created { node, result: failure(FailureKind::Uncertain) }
            }
            CloudCall::Create { node, zone } => {
                let id = format!("i-{}", node.0);
                let vm = ListedVm {
                    id,
                    node,
                    state: VmState::Live,
                    zone,
                    address: String::new(),
                    notice: None,
                    end: None,
                    unbilled_for: None,
                };
                self.vms.push(vm.clone());
                CloudAnswer::Created { node, result: Ok(vm) }
            }
            CloudCall::Describe { vm: id } => {
                let found = self.vms.iter().find(|vm| vm.id == id).and_then(|vm| self.show(vm));
                CloudAnswer::Described { vm: id, result: Ok(found) }
            }
            // The policy of the guide refuses to terminate an instance that has no tags any more.
            CloudCall::Delete { vm } => CloudAnswer::Deleted { vm, result: failure(FailureKind::Refused) },
            CloudCall::ReadBootLog { node, .. } => CloudAnswer::BootLog { node, result: Ok(String::new()) },
        }
    }

    /// Plays the cloud, and returns the zones of all VMs so far.
    fn play(&mut self, seconds: u64) -> String {
        let pool = RentingPool {
            zones: vec!["a".into(), "b".into()],
            boot_timeout: Millis::NEVER,
            is_one_zone: false,
        };
        let pools = [(PoolId(1), pool)].into();
        for _ in 0..seconds {
            let now = self.cluster.core.cluster_now();
            let step = self.reconciler.step(now, self.cluster.core.state(), &pools);
            for call in step.calls {
                let response = self.answer(call);
                self.reconciler.answer(now, response);
            }
            for (node, event) in step.events {
                provider_reports(&mut self.cluster, node.0, event);
            }
            wait(&mut self.cluster, 1);
        }
        self.vms.iter().map(|vm| vm.zone.as_str()).collect()
    }
}

#[test]
fn the_reason_for_an_end_tells_evictions_shortages_and_failed_boots_apart() {
    for (fate, zones, evictions, has_failed_boots) in [
        (Some((VmState::Gone, Some(VmEnd::Evicted))), "ab", 1, false),
        (None, "ab", 1, false),
        (Some((VmState::Gone, Some(VmEnd::Shortage("none left".into())))), "ab", 0, false),
        (Some((VmState::Gone, None)), "ab", 0, true),
    ] {
        let mut sky = Sky::new(fate.clone());
        assert_eq!(sky.play(60), zones, "{fate:?}");
        let state = sky.cluster.core.state();
        assert_eq!(state.pool(PoolId(1)).unwrap().evictions, evictions, "{fate:?}");
        assert_eq!(state.rentals().pool(PoolId(1)).unwrap().failed_boots > 0, has_failed_boots, "{fate:?}");
        assert!(state.node(NodeId(1)).is_none(), "{fate:?}");
        assert_eq!(sky.reconciler.problem(), None);
    }
}

#[test]
fn a_quota_that_ends_an_accepted_vm_is_no_failed_boot() {
    let mut sky = Sky::new(Some((VmState::Gone, Some(VmEnd::Quota("too many volumes".into())))));
    sky.play(60);
    let state = sky.cluster.core.state();
    let (_, shortage) = state.scarce().of(state.pool(PoolId(1)).unwrap()).unwrap();
    assert!(shortage.reason.ends_with("too many volumes"), "{shortage:?}");
    assert_eq!(state.rentals().pool(PoolId(1)).unwrap().failed_boots, 0);
}

#[test]
fn throttled_listings_delay_a_vm_but_fail_no_boot() {
    let mut sky = Sky::new(Some((VmState::Live, None)));
    sky.is_listing_throttled = true;
    // A new leader must list before it creates, so the run is told why it waits.
    assert_eq!(sky.play(40), "");
    let state = sky.cluster.core.state();
    let pool = state.pool(PoolId(1)).unwrap();
    assert!(state.scarce().of(pool).is_some());
    assert_eq!(pool.boot_failures, 0);

    sky.is_listing_throttled = false;
    assert_eq!(sky.play(120), "a");

    let mut sky = Sky::new(Some((VmState::Live, None)));
    assert_eq!(sky.play(5), "a");
    sky.is_listing_throttled = true;
    sky.play(10);
    submit(&mut sky.cluster, "second", 1, Need::WholeNode);
    assert_eq!(sky.play(120), "ab");
    assert_eq!(sky.cluster.core.state().pool(PoolId(1)).unwrap().boot_failures, 0);
}

#[test]
fn a_new_vm_that_the_cloud_still_denies_is_kept() {
    let mut sky = Sky::new(None);
    sky.play(25);
    sky.fate_in_a = Some((VmState::Live, None));
    assert_eq!(sky.play(60), "a");
    assert!(sky.cluster.core.state().node(NodeId(1)).unwrap().is_coming());
}

#[test]
fn a_disrupted_zone_stops_no_other_and_its_node_can_be_forgotten() {
    let mut sky = Sky::new(None);
    sky.is_a_down = true;
    assert_eq!(sky.play(60), "b");
    let forget = |sky: &mut Sky, node| {
        let token =
            sky.cluster.send(ClientCommand::Rental(Box::new(RentalCommand::Forget { node: NodeId(node) })));
        sky.cluster.sync_all();
        sky.cluster.replies[&token].is_ok()
    };
    assert_eq!([2, 1].map(|node| forget(&mut sky, node)), [false, true]);
    assert_eq!(sky.cluster.core.state().rentals().account("sky").unwrap().meter.vms, 1);
}

#[test]
fn a_quota_holds_back_the_pools_that_share_it() {
    for (scarce, expected) in [
        (Scarcity::Family, [false, false]),
        (Scarcity::Tier, [true, false]),
        (Scarcity::Region, [true, true]),
    ] {
        let mut cluster = with_account(SpendingLimits::default());
        apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
        submit(&mut cluster, "train", 1, Need::WholeNode);
        provider_reports(&mut cluster, 1, ProviderEvent::Refused { scarce, reason: "quota".into() });

        let state = cluster.core.state();
        let is_held_back = |tier| {
            let mut other = state.pool(PoolId(1)).unwrap().clone();
            other.settings.size.family = "other".into();
            other.settings.tier = tier;
            state.scarce().of(&other).is_some()
        };
        assert_eq!([Tier::LowPriority, Tier::Dedicated].map(is_held_back), expected, "{scarce:?}");
    }
}
